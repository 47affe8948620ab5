//! Sorting and pagination of the list of tenants.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::tenants::TenantsResponse;
use model::TenantId;

/// The sort order. Tenants with the same key are sorted by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub(super) enum Sort {
    /// By name.
    #[strum(to_string = "name", serialize = "")]
    Name,
    /// By active series, highest first.
    Series,
    /// By spans per second, highest first.
    Rate,
    /// By remote-write delay, longest first.
    Lag,
    /// By spans that were discarded before any processor, most first.
    Discards,
}

/// The position of a tenant in the list: its sort key, the highest first, and its id.
type Position = (Reverse<u64>, String);

impl Sort {
    /// The accepted values, for error messages.
    pub(super) const ACCEPTED: &str = "sort must be one of name, series, rate, lag, discards";

    /// Combines the sort keys of a tenant on two nodes.
    pub(super) fn merge_keys(self, one: u64, other: u64) -> u64 {
        match self {
            Self::Lag => one.max(other),
            Self::Name | Self::Series | Self::Rate | Self::Discards => one.saturating_add(other),
        }
    }
}

/// Parses the position after which a page begins. The tenant at this position may no longer exist.
pub(super) fn parse_position(text: &str) -> Option<Position> {
    let (key, tenant) = text.split_once(':')?;
    Some((Reverse(key.parse().ok()?), tenant.to_owned()))
}

/// Selects a page of tenants by their sort keys. Returns the response without their status, and their ids.
pub(super) fn select_page(
    keys: BTreeMap<TenantId, u64>,
    after: Option<&Position>,
    limit: usize,
) -> (TenantsResponse, Vec<String>) {
    let positions = keys.iter().map(|(id, key)| (Reverse(*key), id.to_string()));
    // `None` is less than any `Some`, so the first page starts with the first tenant.
    let mut page: Vec<Position> = positions.filter(|it| Some(it) > after).collect();
    page.sort_unstable();
    let has_more = page.len() > limit;
    page.truncate(limit);
    let next = page.last().filter(|_| has_more);
    let response = TenantsResponse {
        total: keys.len() as u64,
        next: next.map(|(Reverse(key), tenant)| format!("{key}:{tenant}")),
        ..TenantsResponse::default()
    };
    (response, page.into_iter().map(|(_, id)| id).collect())
}
