//! The snapshot format of waiting half-edges. A planned stop saves them for the next start, and
//! edge transfer sends them to another generator.
//!
//! A change of this format needs a new version: see docs/internals/formats.md.

use std::io::{self, BufRead, Write};

use encoding::{Fields, put_bytes, put_number, put_signed, put_varint};
use model::{LabelSet, LabelSetBuf};
use registry::KeyHasher;
use registry::binary_format::{BlockReader, BlockWriter, RestoreError};
use telemetry::Expected as _;

use crate::service_graphs::pair::edge_updates::EdgeUpdates;
use crate::service_graphs::read::half_edge::{HalfEdge, Role};
use crate::service_graphs::rules::EdgeRules;
use crate::service_graphs::store::edge_store::EdgeStore;
use crate::service_graphs::store::pending_span::PendingSpan;
use crate::service_graphs::{CONSUMED_BY, DATABASE as DATABASE_NAME, PEER, QUEUE};

/// The kind of the snapshot, in its first record.
const KIND: &[u8] = b"edges";
/// The most half-edges that are restored at once, if they arrived at the same time.
const BATCH: usize = 4_096;

const HALF: u8 = 1;
/// The last record, with the number of half-edges.
const END: u8 = 2;

const MESSAGING: u8 = 1;
const DATABASE: u8 = 2;
const FAILED: u8 = 4;
const FILTERED: u8 = 8;
const NAMELESS_DATABASE: u8 = 16;
const SAMPLED: u8 = 32;
/// The ledger has not counted the span yet.
const IN_LEDGER: u8 = 64;
/// The span is no call if it stays alone. The first and second 0.1.0 ignore it.
const REDUNDANT: u8 = 128;

impl EdgeStore {
    /// Writes all waiting half-edges in the order of arrival, and returns their number.
    ///
    /// # Errors
    ///
    /// Errors of `out`.
    pub fn save(&self, saved_ms: i64, out: impl Write) -> io::Result<u64> {
        let mut writer = HalfWriter::new(saved_ms, out)?;
        for place in self.places() {
            // `put` only fills a buffer, so no shard is locked while `out` is written.
            self.with(place, |pending| writer.put(pending));
            writer.write_if_full()?;
        }
        writer.finish()
    }

    /// Restores saved half-edges. The time between the stop and the start
    /// does not count as waiting time. `settle` receives the edges that are complete at once
    /// because the settings have changed.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] if the snapshot is damaged. The store is then empty.
    pub fn restore(
        &self,
        input: impl BufRead,
        rules: &EdgeRules,
        now_ms: i64,
        mut settle: impl FnMut(&EdgeUpdates),
    ) -> Result<(), RestoreError> {
        let restored = read(input, now_ms, |batch| {
            // The spans belong to the ledger of the process that received them.
            batch.leave_ledger();
            settle(&batch.offer(self, rules));
        });
        if restored.is_err() {
            self.clear();
        }
        restored
    }
}

/// Reads half-edges in batches with the same arrival.
pub(crate) fn read(
    input: impl BufRead,
    now_ms: i64,
    mut take: impl FnMut(&mut Batch),
) -> Result<(), RestoreError> {
    let mut reader = BlockReader::new(input)?;
    let mut records = Vec::new();
    reader.next_block(&mut records)?;
    let mut fields = Fields::new(&records);
    if fields.bytes()? != KIND {
        return Err(RestoreError::damaged("it contains no half-edges"));
    }
    let end_ms = fields.signed()?.max(now_ms);
    let mut halves = 0;
    let mut batch = Batch::default();
    while reader.next_block(&mut records)? {
        let mut fields = Fields::new(&records);
        while !fields.is_empty() {
            match fields.byte()? {
                HALF => {
                    let (half, text, waited_ms) = read_half(&mut fields)?;
                    let since_ms = end_ms.saturating_sub(waited_ms).min(now_ms);
                    if batch.since_ms != since_ms || batch.halves.len() == BATCH {
                        take(&mut batch);
                        batch.clear();
                    }
                    batch.push(half, text, since_ms);
                    halves += 1;
                }
                END if fields.varint()? == halves && fields.is_empty() => {
                    take(&mut batch);
                    return Ok(());
                }
                _ => return Err(RestoreError::damaged("it has an unknown record")),
            }
        }
    }
    Err(RestoreError::damaged("it is truncated"))
}

/// Writes half-edges one after the other.
#[derive(Debug)]
pub(crate) struct HalfWriter<W> {
    records: BlockWriter<W>,
    saved_ms: i64,
    halves: u64,
}

impl<W: Write> HalfWriter<W> {
    /// Starts a snapshot. `saved_ms` is the time at which waiting is interrupted.
    pub(crate) fn new(saved_ms: i64, out: W) -> io::Result<Self> {
        let mut records = BlockWriter::new(out)?;
        put_bytes(&mut records.records, KIND);
        put_signed(&mut records.records, saved_ms);
        records.write()?;
        Ok(Self {
            records,
            saved_ms,
            halves: 0,
        })
    }

    /// Appends a half-edge to the buffer. [`write_if_full`](Self::write_if_full) writes it.
    pub(crate) fn put(&mut self, pending: &PendingSpan) {
        self.records.records.push(HALF);
        put_pending(&mut self.records.records, pending, self.saved_ms);
        self.halves += 1;
    }

    /// Writes the buffer if it is full.
    pub(crate) fn write_if_full(&mut self) -> io::Result<()> {
        self.records.write_if_full()
    }

    /// Writes the end of the snapshot, and returns the number of half-edges.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        self.records.records.push(END);
        put_varint(&mut self.records.records, self.halves);
        self.records.finish()?;
        Ok(self.halves)
    }
}

/// Half-edges that arrived at the same time.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    since_ms: i64,
    halves: Vec<HalfEdge>,
    /// The encoded labels of each half-edge.
    texts: Vec<Vec<u8>>,
}

impl Batch {
    fn push(&mut self, half: HalfEdge, text: &[u8], since_ms: i64) {
        let source = self.halves.len() as u32;
        self.since_ms = since_ms;
        self.halves.push(HalfEdge { source, ..half });
        self.texts.push(text.to_vec());
    }

    fn clear(&mut self) {
        self.halves.clear();
        self.texts.clear();
    }

    fn leave_ledger(&mut self) {
        for half in &mut self.halves {
            half.is_already_counted = true;
        }
    }

    /// Returns the number of spans among them that the ledger has not counted yet.
    pub(crate) fn spans(&self) -> u64 {
        self.halves.iter().map(HalfEdge::spans).sum()
    }

    /// Adds the half-edges to a store, and returns the edges that they complete.
    pub(crate) fn offer(&self, store: &EdgeStore, rules: &EdgeRules) -> EdgeUpdates {
        store.offer(
            &mut self.halves.clone(),
            rules,
            self.since_ms,
            |half, labels| {
                let text = self.texts.get(half.source as usize);
                let text = text.expected().map_or(&[][..], Vec::as_slice);
                for (name, value) in LabelSet::from_canonical(text) {
                    labels.push(name, value);
                }
                Ok(())
            },
        )
    }
}

fn put_pending(out: &mut Vec<u8>, pending: &PendingSpan, saved_ms: i64) {
    let half = pending.half();
    put_signed(out, saved_ms.wrapping_sub(pending.since_ms()));
    out.extend_from_slice(&half.trace_id);
    // The span id of the client, by which the two sides are matched.
    out.extend_from_slice(match half.role {
        Role::Client | Role::Internal => &half.span_id,
        Role::Server => &half.parent_span_id,
    });
    out.push(match half.role {
        Role::Client => 0,
        Role::Server => 1,
        Role::Internal => 2,
    });
    if half.role == Role::Internal {
        out.extend_from_slice(&half.parent_span_id);
        return;
    }
    let flags = [
        (half.is_messaging, MESSAGING),
        (half.is_database, DATABASE),
        (half.is_failed, FAILED),
        (half.is_filtered, FILTERED),
        (half.is_nameless_database, NAMELESS_DATABASE),
        (half.is_sampled, SAMPLED),
        (pending.spans() > 0, IN_LEDGER),
        (pending.is_redundant(), REDUNDANT),
    ];
    out.push(flags.iter().fold(0, |flags, (is_set, flag)| {
        flags | if *is_set { *flag } else { 0 }
    }));
    put_varint(out, half.duration_ns);
    put_varint(out, half.boundary_ns);
    put_number(out, half.weight);
    let labels = pending.labels.as_ref();
    let text = labels.map_or(&[][..], |labels| labels.text());
    if !pending.is_kept_client() {
        return put_bytes(out, text);
    }
    // The first 0.1.0 takes this for a span that still waits for its counterpart. It is
    // written without peer names, so that it does not become an edge to a virtual node there.
    let mut kept = LabelSetBuf::new();
    for (name, value) in LabelSet::from_canonical(text) {
        if ![PEER, DATABASE_NAME, CONSUMED_BY].contains(&name) {
            kept.push(name, value);
        }
    }
    kept.push(CONSUMED_BY, &pending.called().to_string());
    put_bytes(out, kept.finish().as_bytes());
}

/// Reads a half-edge, its labels, and the time that it had waited, in milliseconds.
fn read_half<'a>(fields: &mut Fields<'a>) -> Result<(HalfEdge, &'a [u8], i64), RestoreError> {
    let waited_ms = fields.signed()?;
    let trace_id = fields.array()?;
    let span_id = fields.array()?;
    let role = match fields.byte()? {
        0 => Role::Client,
        1 => Role::Server,
        2 => Role::Internal,
        _ => return Err(RestoreError::damaged("a half-edge has an unknown role")),
    };
    let (span_id, parent_span_id) = match role {
        Role::Client | Role::Internal => (span_id, [0; 8]),
        Role::Server => ([0; 8], span_id),
    };
    let mut half = HalfEdge {
        trace_id,
        span_id,
        parent_span_id,
        role,
        is_already_counted: true,
        weight: 1.0,
        ..HalfEdge::default()
    };
    if role == Role::Internal {
        half.parent_span_id = fields.array()?;
        return Ok((half, &[], waited_ms));
    }
    let flags = fields.byte()?;
    let has = |flag| flags & flag != 0;
    half.is_messaging = has(MESSAGING);
    half.is_database = has(DATABASE);
    half.is_failed = has(FAILED);
    half.is_filtered = has(FILTERED);
    half.is_nameless_database = has(NAMELESS_DATABASE);
    half.is_sampled = has(SAMPLED);
    half.is_already_counted = !has(IN_LEDGER);
    half.is_redundant = has(REDUNDANT);
    half.duration_ns = fields.varint()?;
    half.boundary_ns = fields.varint()?;
    half.weight = fields.number()?;
    let text = fields.bytes()?;
    half.has_queue = LabelSet::from_canonical(text).get(QUEUE).is_some();
    // The key is not the same as for a received span, which has a hash of its raw values. Both
    // lead to the same series.
    half.labels = KeyHasher::new().key(text);
    Ok((half, text, waited_ms))
}
