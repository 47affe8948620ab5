//! Deduplicates forwarded requests: remembers which endpoints have accepted which requests, so that
//! a client's retry goes only to the others.
//!
//! Only this process knows it. After a restart, or through another distributor, a retry goes to all
//! endpoints.

use std::time::Duration;

use model::TenantId;
use rand::Rng as _;
use server::recent_requests::RecentRequests;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128_with_secret;

/// The default size of a secret for XXH3.
const SECRET_BYTES: usize = 192;

/// The time for which a request is remembered, at least. It is that of a generator with the default slack. The Collector
/// retries for five minutes.
const PERIOD: Duration = Duration::from_secs(600);

/// The number of requests in each of the two generations, which take about 32 MiB together.
const MAX_REQUESTS: usize = 250_000;

/// The hash of a tenant and its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RequestKey(u128);

/// Recent requests, each with one bit per endpoint.
///
/// The bit is set once a required endpoint has accepted the request, or once it is in the queue of
/// an optional one.
#[derive(Debug)]
pub(super) struct DeliveredRequests(RecentRequests<RequestKey, u64>);

/// Hashes requests with a random secret, so that clients cannot construct collisions.
#[derive(Debug)]
pub(super) struct RequestHasher([u8; SECRET_BYTES]);

impl RequestHasher {
    pub(super) fn new() -> Self {
        let mut secret = [0; SECRET_BYTES];
        rand::rng().fill_bytes(&mut secret);
        Self(secret)
    }

    pub(super) fn key(&self, tenant: &TenantId, request: &[u8]) -> RequestKey {
        let mut bytes = xxh3_128_with_secret(request, &self.0)
            .to_ne_bytes()
            .to_vec();
        bytes.extend_from_slice(tenant.as_str().as_bytes());
        RequestKey(xxh3_128_with_secret(&bytes, &self.0))
    }
}

impl DeliveredRequests {
    pub(super) fn new(now: Instant) -> Self {
        Self(RecentRequests::new(PERIOD, MAX_REQUESTS, now))
    }

    /// Returns the bits of the endpoints that have a request.
    pub(super) fn endpoints(&mut self, key: RequestKey, now: Instant) -> u64 {
        self.0.rotate_if_due(now);
        // After a rotation, both generations can have the request, each with different endpoints.
        self.0.values(key).fold(0, |all, bits| all | bits)
    }

    /// Records that an endpoint has a request.
    pub(super) fn record(&mut self, key: RequestKey, bit: u64, now: Instant) {
        *self.0.entry(key, now) |= bit;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_remembered_for_ten_minutes_at_least() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let hasher = RequestHasher::new();
        let (a, b) = (TenantId::parse("a").unwrap(), TenantId::parse("b").unwrap());
        let key = hasher.key(&a, b"x");
        assert_eq!(key, hasher.key(&a, b"x"));
        assert_ne!(key, hasher.key(&b, b"x"));
        assert_ne!(key, hasher.key(&a, b"y"));
        let mut delivered = DeliveredRequests::new(start);
        delivered.record(key, 1, after(599));
        delivered.record(key, 4, after(601));
        assert_eq!(delivered.endpoints(key, after(1_199)), 5);
        assert_eq!(delivered.endpoints(key, after(1_202)), 4);
        assert_eq!(delivered.endpoints(key, after(2_500)), 0);
    }
}
