//! The record of a push, as protobuf messages between distributors.

use std::time::Duration;

use model::{Push, PushOutcome, hash_request};
use prost::Message;
use proto::cluster;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::SettledParts;
use crate::generator_client::from_message;

/// 96 bits of a hash over a push's bytes and its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PushKey([u32; 3]);

/// The message of a call. The response is empty.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PushRecords {
    /// Oldest first.
    #[prost(message, repeated, tag = "1")]
    pub(super) records: Vec<PushRecord>,
}

/// The state of a push during or after an attempt of its client.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PushRecord {
    #[prost(fixed64, tag = "1")]
    key_low: u64,
    #[prost(fixed32, tag = "2")]
    key_high: u32,
    /// The spans that generators have applied, or may have.
    #[prost(uint32, tag = "3")]
    pub(crate) spans: u32,
    /// A hash of these generators and their numbers of spans; 0 if there are none.
    #[prost(fixed32, tag = "4")]
    pub(crate) route: u32,
    /// One more than the version of the record that this one continues; 0 for the first.
    #[prost(uint32, tag = "5")]
    pub(crate) version: u32,
    /// The age when it is sent, in seconds. It is no time, because the clocks of nodes differ.
    #[prost(uint32, tag = "6")]
    pub(super) age_seconds: u32,
    /// `None` if the push is complete, and its response has only the number of spans.
    #[prost(message, optional, boxed, tag = "7")]
    pub(crate) progress: Option<Box<Progress>>,
    /// A hash of the first attempt that this record continues, in 16 bits. Versions compare only within one origin.
    #[prost(uint32, tag = "8")]
    pub(crate) origin: u32,
}

/// The shares of an incomplete push, or the response to a complete one.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Progress {
    #[prost(string, tag = "1")]
    pub(crate) tenant: String,
    /// The shares that generators have applied, or may have.
    #[prost(message, repeated, tag = "2")]
    pub(crate) shares: Vec<ShareRecord>,
    /// A varint for each span of the request, in order: the number of its share from 1 on, or 0 if it is in none. The
    /// last one also stands for all further spans.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) share_of_spans: Vec<u8>,
    #[prost(message, optional, tag = "4")]
    pub(crate) response: Option<cluster::PushOutcome>,
    /// Only for a request with several tenants, which has no shares.
    #[prost(message, optional, tag = "5")]
    pub(crate) settled_parts: Option<SettledParts>,
}

/// A share that was sent to a generator.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ShareRecord {
    #[prost(string, tag = "1")]
    pub(crate) generator: String,
    #[prost(uint64, tag = "2")]
    pub(crate) incarnation: u64,
    /// The time from its first call until the record was made, in milliseconds.
    #[prost(uint32, tag = "3")]
    pub(crate) age_ms: u32,
    /// `None` while the share is in doubt.
    #[prost(message, optional, tag = "4")]
    pub(crate) outcome: Option<cluster::PushOutcome>,
}

impl PushKey {
    pub(crate) fn of(push: &Push) -> Self {
        // A push without metrics must not hide a later one that wants them.
        let seed = xxh3_64(push.tenant.as_str().as_bytes()) ^ u64::from(push.skip_metrics);
        Self::hash(&push.request, seed)
    }

    /// Returns the key of a request with several tenants. `context` has everything else that decides about its parts.
    pub(crate) fn of_shared<'a>(
        request: &[u8],
        skip_metrics: bool,
        context: impl Iterator<Item = &'a str>,
    ) -> Self {
        let add = |seed, text: &str| xxh3_64_with_seed(text.as_bytes(), seed);
        Self::hash(request, context.fold(u64::from(skip_metrics), add))
    }

    fn hash(request: &[u8], seed: u64) -> Self {
        let hash = hash_request(request, seed);
        Self([hash as u32, (hash >> 32) as u32, (hash >> 64) as u32])
    }
}

impl PushRecord {
    /// Makes the record of a complete push without spans.
    pub(crate) fn new(PushKey([low, middle, key_high]): PushKey, version: u32) -> Self {
        Self {
            key_low: u64::from(low) | u64::from(middle) << 32,
            key_high,
            version,
            ..Self::default()
        }
    }

    pub(super) fn key(&self) -> PushKey {
        PushKey([
            self.key_low as u32,
            (self.key_low >> 32) as u32,
            self.key_high,
        ])
    }

    pub(super) fn age(&self) -> Duration {
        Duration::from_secs(self.age_seconds.into())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.progress
            .as_ref()
            .is_none_or(|it| it.response.is_some())
    }
}

impl Progress {
    pub(super) fn response(&self) -> Option<PushOutcome> {
        self.response.clone().map(from_message)
    }

    /// Estimates its memory in bytes, with the entries of the tables that refer to it.
    pub(super) fn memory_bytes(&self) -> usize {
        3 * size_of::<Self>() + size_of_val(self.shares.as_slice()) + self.encoded_len()
    }
}
