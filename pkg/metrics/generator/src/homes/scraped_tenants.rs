//! Tells all generators which tenants are scraped. A scraper reads only the home, so it would never get the counts of
//! fallback series, and any generator can get a tenant's spans once the cluster is split.

use std::collections::HashMap;
use std::time::Duration;

use homes::Ticket;
use model::TenantId;
use parking_lot::Mutex;
use proto::cluster::HomeRequest;
use proto::cluster::home_request::Kind;

use super::Homes;
use super::fallback::allows_fallback;
use crate::tenants::instance::SCRAPER_PATIENCE_MS;

/// The least time between two notices about a tenant, in milliseconds.
const NOTICE_INTERVAL_MS: u64 = 30_000;

/// The time of the last notice about each tenant, in milliseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct ScrapedTenants(Mutex<HashMap<TenantId, i64>>);

impl Homes {
    /// Notes the request of a scraper, and tells the other generators now and then. Does not block.
    pub(crate) fn announce_scraper(&self, tenant: &TenantId) {
        let noted_ms = self.state.scraped.0.lock().get(tenant).copied();
        if noted_ms.is_some_and(|it| it.abs_diff(self.wall_ms()) < NOTICE_INTERVAL_MS) {
            return;
        }
        self.note_scraped(tenant);
        if !allows_fallback(&self.tenants.config_of(tenant)) {
            return;
        }
        let notice = HomeRequest {
            tenant: tenant.to_string(),
            kind: Some(Kind::Scraped(true)),
            ..HomeRequest::default()
        };
        for peer in self.state.voter.view().peers.keys() {
            let outbox = &self.state.outbox;
            outbox.add(peer, tenant, notice.clone(), Ticket::None, 0);
        }
    }

    /// Notes that a tenant is scraped.
    pub(super) fn note_scraped(&self, tenant: &TenantId) {
        let (now_ms, has_quorum) = (self.wall_ms(), self.has_quorum());
        let scraped = &mut *self.state.scraped.0.lock();
        // Without a quorum, old notices still count.
        if has_quorum && scraped.len() == scraped.capacity() {
            scraped.retain(|_, noted_ms| is_expected(*noted_ms, now_ms));
        }
        scraped.insert(tenant.clone(), now_ms);
    }

    /// Returns whether a scraper of the tenant was still expected this long ago, or has come since.
    pub(super) fn was_scraped(&self, tenant: &TenantId, ago: Duration) -> bool {
        let noted_ms = self.state.scraped.0.lock().get(tenant).copied();
        noted_ms.is_some_and(|it| is_expected(it, self.wall_ms() - ago.as_millis() as i64))
    }

    /// Forgets the tenants whose scrapers were no longer expected this long ago.
    pub(super) fn forget_scrapers_that_left(&self, ago: Duration) {
        let at_ms = self.wall_ms() - ago.as_millis() as i64;
        let scraped = &mut *self.state.scraped.0.lock();
        scraped.retain(|_, noted_ms| is_expected(*noted_ms, at_ms));
    }

    /// Renews all notices after an outage, because the quorum can be lost again before the next ones arrive.
    pub(super) fn renew_scrapers(&self) {
        // A later time would hold back this generator's own next notice.
        let renewed_ms = self.wall_ms() - NOTICE_INTERVAL_MS as i64;
        for noted_ms in self.state.scraped.0.lock().values_mut() {
            *noted_ms = renewed_ms;
        }
    }

    fn wall_ms(&self) -> i64 {
        self.tenants.dependencies.clock.unix_millis()
    }
}

fn is_expected(noted_ms: i64, at_ms: i64) -> bool {
    noted_ms.saturating_add_unsigned(SCRAPER_PATIENCE_MS) >= at_ms
}
