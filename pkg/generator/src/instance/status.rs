//! Reports the status of an instance for the web pages.

use std::sync::atomic::Ordering;

use super::{Instance, limits};
use crate::receive_rate::Rate;
use crate::tenant_overview::{TenantLoad, TenantOverview};

impl Instance {
    /// Returns the details of the tenant.
    pub(crate) fn overview(&self) -> TenantOverview {
        let received = self.metrics.received();
        let collected_ms = self.collected_ms.load(Ordering::Relaxed);
        let series = self.series();
        TenantOverview {
            is_helper: series.is_none(),
            registry: series.as_ref().map(|it| it.stats()).unwrap_or_default(),
            limits: limits(&self.config()),
            labels: series.map(|it| it.label_stats()).unwrap_or_default(),
            spans: received.spans,
            bytes: received.bytes,
            rate: self.rate(),
            spans_overflowed: self.metrics.spans_overflowed(),
            waiting_spans: self.edges.waiting_spans(),
            discards: self.metrics.discards(),
            collected_ms: (collected_ms > 0).then_some(collected_ms),
        }
    }

    /// Returns the numbers by which tenants are sorted.
    pub(crate) fn load(&self) -> TenantLoad {
        TenantLoad {
            active_series: self.series().map_or(0, |it| it.active().series),
            waiting_spans: self.edges.waiting_spans(),
            spans_per_second: self.rate().spans,
            discarded: self.metrics.discarded_before_processors(),
        }
    }

    fn rate(&self) -> Rate {
        let now_ms = self.clock.unix_millis();
        self.rates.rate(now_ms, self.metrics.received())
    }
}
