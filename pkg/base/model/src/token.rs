//! Tokens: the positions of traces on the hash ring.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::request_hash::hash_request;
use crate::tenant::TenantId;

/// A position on the ring, in `0..=u32::MAX`.
///
/// A token does not identify a trace: with 32 bits, two traces often have the same one, so it must
/// not be used as a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u32);

/// The seed for the hashes of traces, the same on all nodes of a cluster. Clients that do not know
/// it cannot send traces that all go to the same generator.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClusterSeed(u64);

impl ClusterSeed {
    /// Derives the seed from a text: a secret, or the cluster's label if there is none.
    pub fn from_text(text: &str) -> Self {
        Self(xxh3_64_with_seed(text.as_bytes(), 0))
    }

    /// Returns the hash by which all generators of a cluster recognize the bytes of a push.
    pub fn hash_push(self, request: &[u8]) -> u128 {
        hash_request(request, self.0)
    }
}

/// Does not reveal the seed, which can be secret.
impl std::fmt::Debug for ClusterSeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterSeed(<secret>)")
    }
}

/// Computes the tokens of a tenant's traces.
///
/// All spans of a trace have the same token, so that one generator gets the whole trace. Service
/// graphs depend on that. The hash includes the tenant, so that equal trace ids of several tenants
/// do not all go to one generator.
#[derive(Clone, Copy, Debug)]
pub struct TraceTokens {
    tenant_seed: u64,
}

impl TraceTokens {
    /// Creates the hash of a tenant in a cluster.
    pub fn new(seed: ClusterSeed, tenant: &TenantId) -> Self {
        Self {
            tenant_seed: xxh3_64_with_seed(tenant.as_str().as_bytes(), seed.0),
        }
    }

    /// Returns the token of a trace: the upper half of the 64-bit hash of its id.
    pub fn of(&self, trace_id: &[u8]) -> Token {
        Token((xxh3_64_with_seed(trace_id, self.tenant_seed) >> 32) as u32)
    }
}
