//! Bloom filters of a node's tenants, as text for gossip. Look-ups read the text in place.

use std::sync::Arc;

use model::TenantId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A character is this one plus six bits of a filter.
const ZERO: u8 = b'0';
const BITS_PER_CHAR: u64 = 6;

/// The filter with all bits set, which contains every tenant.
const FULL: &str = "o";

/// The field after the filters, from a node with object storage for spans.
const BUCKET: &str = "bucket";

/// With 30 bits for each tenant and 8 hashes, one look-up in 100,000 is a false positive.
const CHARS_PER_TENANT: usize = 5;
const HASHES: u64 = 8;

/// The shortest filter with tenants, in characters. Shorter ones have more false positives.
const MIN_CHARS: usize = 32;

/// The longest filter of series, in characters. Above 1,228 tenants its false positives rise, up to 9 %.
const MAX_SERIES_CHARS: usize = 6 << 10;

/// A kind of data that a node has of a tenant. The number is the position of its filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataKind {
    /// Recent spans on disk, or gaps in them.
    Spans = 0,
    /// An instance or a spool.
    Series = 1,
    /// The counters of a distributor.
    Requests = 2,
}

/// The filters of this node.
#[derive(Debug, Default)]
pub(super) struct Announcement {
    spans: String,
    series: String,
    requests: String,
}

impl Announcement {
    /// Replaces the tenants of one kind.
    pub(super) fn set<'a>(
        &mut self,
        kind: DataKind,
        tenants: impl ExactSizeIterator<Item = &'a TenantId>,
    ) {
        // Each change goes to all nodes, and a value must fit one message of gossip.
        match kind {
            DataKind::Spans => self.spans = filter(tenants, 12 << 10),
            DataKind::Series => self.series = filter(tenants, MAX_SERIES_CHARS),
            DataKind::Requests => self.requests = filter(tenants, 2 << 10),
        }
    }

    /// Returns the text for gossip.
    pub(super) fn encode(&self, has_bucket: bool) -> Arc<str> {
        let mut fields: Vec<&str> = vec![&self.spans, &self.series, &self.requests];
        fields.extend(has_bucket.then_some(BUCKET));
        fields.join(",").into()
    }
}

/// Returns whether an announcement says that its node has object storage for spans.
pub(super) fn has_bucket(announcement: &str) -> bool {
    announcement.split(',').nth(3) == Some(BUCKET)
}

/// Returns `false` only if an announcement rules out that its node has such data of a tenant.
pub(super) fn may_have(announcement: &str, kind: DataKind, tenant: &TenantId) -> bool {
    match announcement.split(',').nth(kind as usize) {
        None => true,
        Some("") => announcement.is_empty(),
        Some(filter) => contains(filter, tenant),
    }
}

/// A node's filter of the tenants with series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesFilter<'a>(&'a str);

impl<'a> SeriesFilter<'a> {
    /// Returns `None` if an announcement has no such tenants.
    pub(crate) fn of(announcement: &'a str) -> Option<Self> {
        let filter = announcement.split(',').nth(DataKind::Series as usize)?;
        (!filter.is_empty()).then_some(Self(filter))
    }

    /// Returns whether the filter has too many false positives to show that a tenant exists.
    pub(crate) fn is_crowded(self) -> bool {
        self.is_full() || self.0.len() >= MAX_SERIES_CHARS
    }

    /// Returns whether the filter contains every tenant.
    pub(crate) fn is_full(self) -> bool {
        self.0 == FULL
    }

    /// Returns `false` only if the node has not announced the tenant.
    pub(crate) fn contains(self, tenant: &TenantId) -> bool {
        contains(self.0, tenant)
    }
}

/// Returns whether a filter, which must not be empty, has all bits of a tenant. Unreadable bits count as set.
fn contains(filter: &str, tenant: &TenantId) -> bool {
    bits(tenant, filter.len()).all(|(index, bit)| {
        let value = filter
            .as_bytes()
            .get(index)
            .map(|byte| byte.wrapping_sub(ZERO));
        value.is_none_or(|value| value >> BITS_PER_CHAR != 0 || value & bit != 0)
    })
}

fn filter<'a>(tenants: impl ExactSizeIterator<Item = &'a TenantId>, max_chars: usize) -> String {
    let length = match tenants.len() {
        0 => 0,
        count if count > max_chars => return FULL.to_owned(),
        count => (count * CHARS_PER_TENANT).clamp(MIN_CHARS, max_chars),
    };
    let mut values = vec![0; length];
    for (index, bit) in tenants.flat_map(|tenant| bits(tenant, length)) {
        if let Some(value) = values.get_mut(index) {
            *value |= bit;
        }
    }
    values
        .into_iter()
        .map(|value: u8| char::from(ZERO + value))
        .collect()
}

/// Returns the bits of a tenant in a filter of `length` characters, each as an index and a mask.
fn bits(tenant: &TenantId, length: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..HASHES).map(move |seed| {
        let bit =
            xxh3_64_with_seed(tenant.as_str().as_bytes(), seed) % (length as u64 * BITS_PER_CHAR);
        ((bit / BITS_PER_CHAR) as usize, 1 << (bit % BITS_PER_CHAR))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenants(count: usize) -> Vec<TenantId> {
        (0..count)
            .map(|number| TenantId::parse(&format!("tenant-{number}")).unwrap())
            .collect()
    }

    fn with_spans(tenants: &[TenantId]) -> Arc<str> {
        let mut announcement = Announcement::default();
        announcement.set(DataKind::Spans, tenants.iter());
        announcement.encode(false)
    }

    #[test]
    fn text_for_other_versions_does_not_change() {
        assert_eq!(
            &*with_spans(&tenants(2)),
            r"0P00P0@800260000000000800RP50P<0,,"
        );
        assert_eq!(&*Announcement::default().encode(true), ",,,bucket");
        assert!(has_bucket(",,,bucket") && !has_bucket(",,"));
    }

    #[test]
    fn only_a_filter_with_few_false_positives_shows_that_a_tenant_exists() {
        for (count, is_crowded) in [(1, false), (1_228, false), (1_229, true), (7_000, true)] {
            let (all, mut announcement) = (tenants(count), Announcement::default());
            announcement.set(DataKind::Series, all.iter());
            let text = announcement.encode(false);
            let filter = SeriesFilter::of(&text).unwrap();
            assert_eq!(filter.is_crowded(), is_crowded, "{count}");
            assert!(all.iter().all(|tenant| filter.contains(tenant)), "{count}");
        }
        assert!(SeriesFilter::of("").or(SeriesFilter::of("0,,0")).is_none());
    }

    #[test]
    fn filter_has_all_its_tenants_and_few_others() {
        let all = tenants(100_000);
        for (name, count, bytes, max_others) in [
            ("empty", 0, 2, 0),
            ("one of 300 generators", 333, 1_667, 5),
            ("largest size", 5_000, 12_290, 150),
            ("full", 20_000, 3, 80_000),
        ] {
            let (own, others) = all.split_at(count);
            let text = with_spans(own);
            let has = |tenant: &TenantId| may_have(&text, DataKind::Spans, tenant);
            assert_eq!(text.len(), bytes, "{name}");
            assert!(own.iter().all(has), "{name}");
            let found = others.iter().filter(|tenant| has(tenant)).count();
            assert!(found <= max_others, "{name}: {found}");
            assert!(!may_have(&text, DataKind::Series, &all[0]), "{name}");
        }
    }

    #[test]
    fn missing_or_unreadable_filter_rules_out_nothing() {
        for (text, kind) in [
            ("", DataKind::Spans),
            ("0", DataKind::Series),
            ("é !,,", DataKind::Spans),
        ] {
            assert!(may_have(text, kind, &tenants(1)[0]), "{text}");
        }
    }
}
