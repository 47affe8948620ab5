//! Tracks the shares of one attempt of a client, and records them in the [`PushHistory`](crate::PushHistory).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::PushOutcome;
use otlp::split::SplitPlan;
use prost::encoding::{decode_varint, encode_varint};
use telemetry::Expected as _;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use super::PushContext;
use crate::generator_client::to_message;
use crate::push_history::{Progress, PushKey, PushRecord, ShareRecord, Urgency};

/// The shares of one attempt, with their outcomes so far.
///
/// Dropping it before [`finish`](Self::finish) records them. So if the client disconnects, all shares in flight are in
/// doubt.
pub(super) struct ProgressGuard<'a> {
    context: &'a PushContext<'a>,
    /// `None` if equal pushes are not duplicates, and after the last record.
    key: Option<PushKey>,
    /// The origin and the version of the next record.
    origin: u16,
    version: u32,
    /// `None` for the shares that no generator has.
    shares: Vec<Option<SentShare>>,
}

/// A share that a generator has applied, or may have.
pub(super) struct SentShare {
    pub(super) request: Bytes,
    pub(super) spans: u64,
    pub(super) generator: Arc<str>,
    pub(super) incarnation: u64,
    /// The time from its first call until the start of this attempt.
    pub(super) earlier_age: Duration,
    /// `None` while it is in doubt.
    pub(super) outcome: Option<PushOutcome>,
}

impl<'a> ProgressGuard<'a> {
    pub(super) fn new(
        context: &'a PushContext<'a>,
        key: Option<PushKey>,
        origin: u16,
        version: u32,
    ) -> Self {
        Self {
            context,
            key,
            origin,
            version,
            shares: Vec::new(),
        }
    }

    /// Adds a share, and returns its index. One that is in doubt is about to be sent.
    pub(super) fn add(&mut self, share: SentShare) -> usize {
        self.shares.push(Some(share));
        self.shares.len() - 1
    }

    /// Notes how the delivery of a share ended; `None` if no generator has it.
    pub(super) fn update(&mut self, index: usize, outcome: Option<PushOutcome>) {
        if let Some(share) = self.shares.get_mut(index).expected() {
            let applied = share.take().filter(|_| outcome.is_some());
            *share = applied.map(|share| SentShare { outcome, ..share });
        }
    }

    /// Records the push as incomplete. Returns `false` if there is nothing to record.
    pub(super) fn save(&mut self) -> bool {
        // An attempt that ends before it has split the request must not replace an earlier record.
        let has_news = self.sent().next().is_some() || self.version > 0 && !self.shares.is_empty();
        if self.key.is_none() || !has_news {
            return false;
        }
        let elapsed = Instant::now() - self.context.started_at;
        let shares = self.sent().map(|share| ShareRecord {
            generator: share.generator.to_string(),
            incarnation: share.incarnation,
            age_ms: u32::try_from((share.earlier_age + elapsed).as_millis()).unwrap_or(u32::MAX),
            outcome: share.outcome.clone().map(to_message),
        });
        let progress = Progress {
            tenant: self.context.push.tenant.to_string(),
            shares: shares.collect(),
            share_of_spans: self.share_of_spans(),
            ..Progress::default()
        };
        self.record(Some(progress), Urgency::AtOnce);
        true
    }

    /// Ends the attempt, with its response if generators have applied all spans. Returns whether a retry depends on
    /// the record.
    pub(super) fn finish(mut self, response: Option<&PushOutcome>) -> bool {
        let is_needed = response.is_none() && self.save();
        if let Some(response) = response {
            let is_plain = response.rejected_spans == 0 && response.message.is_empty();
            let progress = (!is_plain).then(|| Progress {
                tenant: self.context.push.tenant.to_string(),
                response: Some(to_message(response.clone())),
                ..Progress::default()
            });
            let urgency = match self.version {
                0 => Urgency::Routine,
                _ => Urgency::AtOnce,
            };
            self.record(progress, urgency);
        }
        self.key = None;
        is_needed
    }

    fn record(&mut self, progress: Option<Progress>, urgency: Urgency) {
        let Some(key) = self.key else { return };
        let mut record = PushRecord::new(key, self.version);
        record.origin = self.origin.into();
        record.progress = progress.map(Box::new);
        for share in self.sent() {
            record.spans = record.spans.saturating_add(share.spans as u32);
            // A sum, because the order of shares differs between attempts.
            let hash = xxh3_64_with_seed(share.generator.as_bytes(), share.spans);
            record.route = record.route.wrapping_add(hash as u32);
        }
        self.version = self.version.saturating_add(1);
        let context = self.context;
        (context.dependencies.history).record(record, urgency, &context.metrics);
    }

    fn sent(&self) -> impl Iterator<Item = &SentShare> {
        self.shares.iter().flatten()
    }

    /// Returns [`Progress::share_of_spans`].
    fn share_of_spans(&self) -> Vec<u8> {
        let request = &self.context.push.request;
        match self.sent().next() {
            None => return Vec::new(),
            Some(share) if share.request == request => return vec![1],
            Some(_) => {}
        }
        // All spans of a trace are in one share.
        let mut share_of_trace = HashMap::new();
        for (share, number) in self.sent().zip(1..) {
            for_each_trace_id(&share.request, |id| {
                share_of_trace.insert(xxh3_128(id), number);
            });
        }
        let mut numbers = Vec::new();
        for_each_trace_id(request, |id| {
            let number = share_of_trace.get(&xxh3_128(id));
            encode_varint(number.copied().unwrap_or(0), &mut numbers);
        });
        numbers.shrink_to_fit();
        numbers
    }
}

impl Drop for ProgressGuard<'_> {
    fn drop(&mut self) {
        self.save();
    }
}

/// Decodes [`Progress::share_of_spans`], without an end.
pub(super) fn share_numbers(progress: &Progress) -> impl Iterator<Item = u16> {
    let (mut rest, mut last) = (progress.share_of_spans.as_slice(), 0);
    std::iter::repeat_with(move || {
        if !rest.is_empty() {
            let number = decode_varint(&mut rest).ok();
            let number = number.filter(|number| *number <= progress.shares.len() as u64);
            last = number.and_then(|it| u16::try_from(it).ok()).unwrap_or(0);
        }
        last
    })
}

fn for_each_trace_id(request: &Bytes, mut visit: impl FnMut(&[u8])) {
    let read = SplitPlan::new(request, |trace_id| {
        visit(trace_id);
        None
    });
    // The request has been split before.
    let _ = read.ok().expected();
}
