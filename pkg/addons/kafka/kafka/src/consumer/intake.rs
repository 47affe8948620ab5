//! Decodes and validates records for the reader, and counts the skipped ones by reason.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::accounts::TenantState;
use distributor::Distributor;
use model::TenantId;
use otlp::WireError;
use streams::{Cursor, Now, Position, Reader, Record, StreamId};
use telemetry::LogThrottle;

use super::Dependencies;
use super::track::Waiting;
use crate::KafkaMetrics;
use crate::batch::{BatchError, BatchRecord};
use crate::record::{RecordDecoder, RecordError};

/// The time between two log lines for one reason.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The bytes that the buffer for decoding keeps after a large record.
const BUFFER_BYTES: usize = 2 << 20;

pub(super) struct Intake {
    pub(super) reader: Reader,
    decoder: RecordDecoder,
    distributor: Distributor,
    state_of: Arc<dyn Fn(&TenantId) -> TenantState + Send + Sync>,
    max_backlog_ms: i64,
    metrics: KafkaMetrics,
    buffer: Vec<u8>,
    /// The position of each tenant's last faulty record. Either cursor may decode a record first, and both may decode
    /// it, but its faults must count once.
    last_faults: BTreeMap<(StreamId, TenantId), Position>,
    logs: BTreeMap<&'static str, LogThrottle>,
    settings: Option<TenantSettings>,
}

/// The origin of some records, and the time at which they are read.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) topic: &'a str,
    pub(super) stream: StreamId,
    pub(super) cursor: Cursor,
    pub(super) epoch: i32,
    pub(super) now: Now,
}

/// The settings of the last tenant. They last for one round of the loop, because a record can have a single span.
struct TenantSettings {
    tenant: TenantId,
    round: Duration,
    state: TenantState,
    max_attribute_bytes: usize,
}

/// The reason for which records are not counted.
#[derive(Debug, thiserror::Error)]
pub(super) enum Skip {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(
        "the record has malformed spans ({0}); set traces.encoding to the format of the producer"
    )]
    Malformed(#[from] WireError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(
        "the record is older than max_backlog; unless reading was interrupted, check the producer's clock"
    )]
    TooOld,
    #[error("the tenant {0} is deleted; stop its producers")]
    DeletedTenant(TenantId),
    #[error("the tenant {0} is suspended")]
    SuspendedTenant(TenantId),
    #[error(
        "the broker has deleted records that were still needed; raise the retention of the topic"
    )]
    Retention,
}

impl Intake {
    pub(super) fn new(reader: Reader, decoder: RecordDecoder, process: &Dependencies) -> Self {
        let mut logs = BTreeMap::new();
        for reason in RecordError::REASONS.into_iter().chain(Skip::OWN_REASONS) {
            // `increase` misses the first step of a series that does not start at 0.
            process
                .metrics
                .skipped_records
                .get_or_create(&[("reason", reason)])
                .inc_by(0);
            logs.insert(reason, LogThrottle::new(LOG_INTERVAL));
        }
        // Tempo marks such records on purpose.
        logs.remove(RecordError::SkipMetrics.reason());
        Self {
            reader,
            decoder,
            distributor: process.distributor.clone(),
            state_of: Arc::clone(&process.state_of),
            max_backlog_ms: process.config.max_backlog.as_millis() as i64,
            metrics: process.metrics.clone(),
            buffer: Vec::new(),
            last_faults: BTreeMap::new(),
            logs,
            settings: None,
        }
    }

    /// Returns the oldest timestamp that is within `max_backlog`.
    pub(super) fn oldest_ms(&self, now: Now) -> i64 {
        now.unix_ms - self.max_backlog_ms
    }

    /// Moves the record's cursor past it, and queues its spans if its tenant needs them.
    pub(super) fn accept(&mut self, source: Source<'_>, fetched: &BatchRecord<'_>) {
        let Source { topic, now, .. } = source;
        let mut record = source.record(fetched.offset, fetched.timestamp_ms.unwrap_or(now.unix_ms));
        let tenant = self
            .decoder
            .tenant(topic, Some(fetched.key), fetched.headers());
        if record.timestamp_ms < self.oldest_ms(now) {
            // Its time must not become that of the stream.
            record.timestamp_ms = 0;
        }
        if !self.reader.read(&record, tenant.as_ref().ok(), now) {
            return;
        }
        let is_main = record.cursor == Cursor::Main;
        if is_main {
            &self.metrics.records
        } else {
            &self.metrics.repeated_records
        }
        .inc();
        let skip = match tenant {
            Ok(tenant) if self.reader.wants(&record, &tenant) => {
                self.add_once(&record, tenant, fetched.value, now)
            }
            Ok(_) => None,
            // Both cursors can pass this record, but it must count once.
            Err(error) => is_main.then(|| error.into()),
        };
        if let Some(skip) = skip {
            self.skip(
                topic,
                record.stream,
                record.position.offset..record.position.next().offset,
                &skip,
            );
        }
    }

    /// Moves the cursor past the rest of a batch.
    pub(super) fn skip_batch(&mut self, source: Source<'_>, waiting: &Waiting, error: BatchError) {
        let (start, batch) = (waiting.next.offset, &waiting.batch);
        let last = source.record(batch.offsets.end - 1, 0);
        if self.reader.read(&last, None, source.now) && source.cursor == Cursor::Main {
            let records = (batch.offsets.end - start).min(batch.records.into());
            self.metrics.records.inc_by(records.unsigned_abs());
            self.skip(
                source.topic,
                source.stream,
                start..start + records,
                &error.into(),
            );
        }
    }

    pub(super) fn skip(&self, topic: &str, stream: StreamId, offsets: Range<i64>, error: &Skip) {
        if offsets.is_empty() {
            return;
        }
        let (reason, records) = (error.reason(), offsets.end.abs_diff(offsets.start));
        self.metrics
            .skipped_records
            .get_or_create(&[("reason", reason)])
            .inc_by(records);
        if let Some(suppressed) = self.logs.get(reason).and_then(LogThrottle::admit) {
            let (partition, offset) = (stream.partition, offsets.start);
            tracing::warn!(topic, partition, offset, records, reason, %error, suppressed, "skipped records from Kafka");
        }
    }

    /// Accounts for a message that does not have the expected offset. Gaps within the log are normal.
    pub(super) fn note_jump(
        &self,
        topic: &str,
        stream: StreamId,
        cursor: Cursor,
        jump: Range<i64>,
        log_start: Option<i64>,
    ) {
        let mut lost = jump.start..jump.end.min(log_start.unwrap_or(0));
        if cursor == Cursor::Repeat && !lost.is_empty() {
            // The main cursor counts those that it has not read.
            lost.end = lost.end.min(
                self.reader
                    .status(stream)
                    .map_or(0, |status| status.read.offset),
            );
        }
        if !lost.is_empty() {
            self.skip(topic, stream, lost, &Skip::Retention);
        } else if jump.end < jump.start && cursor == Cursor::Main {
            self.metrics.truncations.inc();
            let (partition, from, to) = (stream.partition, jump.start, jump.end);
            tracing::warn!(
                topic,
                partition,
                from,
                to,
                "going back in a partition, probably after an unclean leader election"
            );
        }
    }

    /// Forgets deleted tenants, and faults that no cursor will see again.
    pub(super) fn prune(&mut self) {
        self.reader
            .retain_tenants(|tenant| (self.state_of)(tenant) != TenantState::Deleted);
        let mut commits = BTreeMap::new();
        self.last_faults.retain(|(stream, _), position| {
            let commit = commits
                .entry(*stream)
                .or_insert_with(|| self.reader.status(*stream).map(|status| status.commit));
            commit.is_some_and(|commit| *position >= commit)
        });
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES);
    }

    /// Queues a record. Returns the reason for skipping it, unless that is already counted.
    fn add_once(
        &mut self,
        record: &Record,
        tenant: TenantId,
        value: &[u8],
        now: Now,
    ) -> Option<Skip> {
        let key = (record.stream, tenant);
        let is_first_reading = self
            .last_faults
            .get(&key)
            .is_none_or(|last| record.position > *last);
        let added = self.add(record, &key.1, value, is_first_reading, now);
        if is_first_reading && !matches!(added, Ok(true)) {
            self.last_faults.insert(key, record.position);
        }
        added.err().filter(|_| is_first_reading)
    }

    /// Queues the valid spans of a record. Returns whether it has no faults.
    fn add(
        &mut self,
        record: &Record,
        tenant: &TenantId,
        value: &[u8],
        is_first_reading: bool,
        now: Now,
    ) -> Result<bool, Skip> {
        // `accept` has cleared the timestamp of a record that is older than `max_backlog`.
        if record.timestamp_ms == 0 {
            return Err(Skip::TooOld);
        }
        self.settings
            .take_if(|last| last.round != now.elapsed || last.tenant != *tenant);
        let settings = self.settings.get_or_insert_with(|| TenantSettings {
            tenant: tenant.clone(),
            round: now.elapsed,
            state: (self.state_of)(tenant),
            max_attribute_bytes: self.distributor.max_attribute_bytes(tenant),
        });
        match settings.state {
            TenantState::Active => {}
            TenantState::Suspended => return Err(Skip::SuspendedTenant(tenant.clone())),
            TenantState::Deleted => return Err(Skip::DeletedTenant(tenant.clone())),
        }
        self.buffer.clear();
        self.decoder.append(Some(value), &mut self.buffer)?;
        let (request, spans) = self.distributor.check_record(
            tenant,
            &self.buffer,
            settings.max_attribute_bytes,
            is_first_reading,
        )?;
        if spans > 0 {
            self.reader.add(record, tenant, &request, spans);
        }
        Ok(spans > 0 && matches!(request, Cow::Borrowed(_)))
    }
}

impl Source<'_> {
    fn record(self, offset: i64, timestamp_ms: i64) -> Record {
        let Self {
            stream,
            cursor,
            epoch,
            ..
        } = self;
        Record {
            stream,
            cursor,
            position: Position { epoch, offset },
            timestamp_ms,
        }
    }
}

impl Skip {
    const OWN_REASONS: [&str; 4] = ["too_old", "deleted_tenant", "suspended_tenant", "retention"];

    fn reason(&self) -> &'static str {
        match self {
            Self::Record(error) => error.reason(),
            Self::Malformed(_) | Self::Batch(BatchError::Unreadable) => "invalid",
            Self::Batch(BatchError::TooLarge(_)) => "too_large",
            Self::TooOld => "too_old",
            Self::DeletedTenant(_) => "deleted_tenant",
            Self::SuspendedTenant(_) => "suspended_tenant",
            Self::Retention => "retention",
        }
    }
}
