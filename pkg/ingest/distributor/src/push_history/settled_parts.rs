//! The records of requests with several tenants: the parts that a retry must skip.
//!
//! One record covers a whole request, so that a thousand tenants do not need a thousand records.

use model::{PushOutcome, TenantId};
use prost::Message;
use proto::cluster;

use super::conflicts::Reporter;
use super::{EarlierAttempt, Progress, PushHistory, PushKey, PushRecord, Urgency};
use crate::generator_client::{from_message, to_message};

/// The parts of a request that were accepted, or discarded for good.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SettledParts {
    /// One bit for each part, in the order of their first resources, from the lowest bit of the first byte on.
    #[prost(bytes = "vec", tag = "1")]
    bits: Vec<u8>,
    /// The response for these parts.
    #[prost(message, optional, tag = "2")]
    outcome: Option<cluster::PushOutcome>,
}

impl SettledParts {
    pub(crate) fn contains(&self, part: usize) -> bool {
        let byte = self.bits.get(part / 8);
        byte.is_some_and(|byte| byte & 1 << (part % 8) != 0)
    }

    pub(crate) fn insert(&mut self, part: usize) {
        self.bits.resize(self.bits.len().max(part / 8 + 1), 0);
        if let Some(byte) = self.bits.get_mut(part / 8) {
            *byte |= 1 << (part % 8);
        }
    }

    pub(crate) fn outcome(&self) -> PushOutcome {
        self.outcome.clone().map(from_message).unwrap_or_default()
    }

    pub(crate) fn set_outcome(&mut self, outcome: PushOutcome) {
        self.outcome = Some(to_message(outcome));
    }
}

impl PushHistory {
    /// Returns the parts that earlier attempts of a request have settled, and the version of the next record.
    /// Cancel-safe.
    pub(crate) async fn settled_parts(&self, key: PushKey) -> (SettledParts, u32) {
        match self.find(key).await {
            Some(EarlierAttempt::Incomplete {
                progress, version, ..
            }) => (
                progress.settled_parts.clone().unwrap_or_default(),
                version.saturating_add(1),
            ),
            Some(EarlierAttempt::Complete(_)) | None => Default::default(),
        }
    }

    /// Records the settled parts of a request, for all distributors. The record counts towards the share of `client`.
    pub(crate) fn record_settled_parts(
        &self,
        key: PushKey,
        version: u32,
        client: &TenantId,
        parts: SettledParts,
    ) {
        let mut record = PushRecord::new(key, version);
        record.progress = Some(Box::new(Progress {
            tenant: client.to_string(),
            settled_parts: Some(parts),
            ..Progress::default()
        }));
        // Each part has its own record of its generators, which reports conflicts.
        self.add(record, Urgency::AtOnce, Reporter::new());
    }
}
