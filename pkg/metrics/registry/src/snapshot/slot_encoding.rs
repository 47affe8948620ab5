//! Encodes the slots of a snapshot: labels, values and exemplars.

use encoding::{Fields, put_bytes, put_number, put_signed, put_varint};
use model::{Exemplar, LabelSet};

use crate::binary_format::RestoreError;
use crate::exemplars::SAMPLED;
use crate::limits::Limiter;
use crate::native_histogram::{Histogram, NO_PAGES};
use crate::schema::{NativeColumn, Schema, cells_at};
use crate::slots::{Slot, SlotState};
use crate::table::{END_SOON_MS, Table};

/// Marks an overflow slot without further labels.
const OVERFLOW: u8 = 1;
/// Marks an overflow slot with further labels. Versions of spanmill that do not know this flag read it
/// as an ordinary label set.
const SERVICE_OVERFLOW: u8 = 2;
/// Marks an overflow slot without histograms. Once they have ended, they are saved as empty, so that a version
/// of spanmill that does not know this flag does not report all their observations at once.
const NO_HISTOGRAMS: u8 = 4;
/// Marks a slot whose status label says "failure". Version 0.1.0 ignores it.
const FAILURE: u8 = 8;
/// Marks an overflow slot that scrapes do not show yet. Versions up to 0.2.0 ignore it.
const DEFERRED: u8 = 16;

const COLLECTED: u8 = 1;
const RESTART: u8 = 2;

/// An upper limit for the keys of native histogram buckets. The largest one is that of infinity in
/// the finest schema, 2^18 + 1.
const MAX_KEY: i64 = 1 << 19;

/// How to encode the times of slots.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    /// The time of the snapshot. Times are written relative to it.
    pub(super) saved_ms: i64,
    /// The part of the time since the snapshot that does not count as idle.
    pub(super) pause_ms: i64,
}

impl Times {
    fn put(self, out: &mut Vec<u8>, time_ms: i64) {
        // The difference wraps, because `END_SOON_MS` is `i64::MIN`.
        put_signed(out, time_ms.wrapping_sub(self.saved_ms));
    }

    fn read(self, fields: &mut Fields<'_>) -> Result<i64, RestoreError> {
        Ok(fields.signed()?.wrapping_add(self.saved_ms))
    }
}

/// Appends a slot.
pub(super) fn put_slot(out: &mut Vec<u8>, schema: &Schema, slot: Slot<'_>, times: Times) {
    let (head, labels) = (slot.head, slot.labels());
    let kind = match (head.is_overflow, labels.iter().count()) {
        (false, _) => 0,
        (true, 1) => OVERFLOW,
        (true, _) => SERVICE_OVERFLOW,
    };
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    out.push(
        kind | flag(head.omits_histograms, NO_HISTOGRAMS)
            | flag(head.is_failure, FAILURE)
            | flag(head.is_deferred, DEFERRED),
    );
    out.push(head.collected);
    times.put(out, head.started_ms);
    times.put(out, head.updated_ms);
    put_bytes(out, labels.as_bytes());
    for column in schema.columns() {
        for part in column.parts() {
            let is_hidden = head.omits(column) && !slot.is_collected(column, part);
            for cell in cells_at(slot.row(), &column.cells_of(part)) {
                put_number(out, if is_hidden { 0.0 } else { *cell });
            }
        }
    }
    for native in schema.natives() {
        let (state, buckets) = slot.native(native);
        let buckets = buckets.filter(|_| !head.omits_histograms || state.is_collected);
        out.push(
            if state.is_collected { COLLECTED } else { 0 }
                | if state.is_restart { RESTART } else { 0 },
        );
        out.push(state.halvings);
        put_signed(out, state.restarted_ms);
        put_varint(out, buckets.clone().count() as u64);
        let mut before = 0;
        for (key, weight) in buckets {
            put_signed(out, i64::from(key) - before);
            put_number(out, weight);
            before = i64::from(key);
        }
    }
    put_varint(out, slot.exemplars().count() as u64);
    for entry in slot.exemplars() {
        put_varint(out, u64::from(entry.cell));
        out.push(entry.received_by);
        out.push(u8::from(entry.sequence & SAMPLED != 0));
        out.extend_from_slice(&entry.exemplar.trace_id);
        put_number(out, entry.exemplar.value);
        times.put(out, entry.exemplar.timestamp_ms);
    }
}

/// Reads a slot into its table.
pub(super) fn read_slot(
    fields: &mut Fields<'_>,
    table: &mut Table,
    limiter: &mut Limiter,
    times: Times,
) -> Result<(), RestoreError> {
    let flags = fields.byte()?;
    let is_overflow = flags & (OVERFLOW | SERVICE_OVERFLOW) != 0;
    let collected = fields.byte()?;
    let started_ms = times.read(fields)?;
    let updated_ms = times.read(fields)?;
    let labels = LabelSet::from_canonical(fields.bytes()?);
    let number = table.readmit(labels, is_overflow, flags & NO_HISTOGRAMS != 0, limiter);
    if let Some(number) = number.filter(|_| flags & DEFERRED != 0) {
        table.set_deferred(number, true, limiter);
    }
    let slot = number.and_then(|number| table.slots.get_mut(number));
    let slot = slot.ok_or(RestoreError::damaged("a label set occurs twice"))?;
    slot.head.state = SlotState::Active;
    slot.head.is_failure = flags & FAILURE != 0;
    slot.head.collected = collected;
    slot.head.started_ms = started_ms;
    slot.head.updated_ms = updated_ms;
    // The two lowest values are no times: they mark a slot that is ending.
    if updated_ms > END_SOON_MS + 1 {
        slot.head.updated_ms = updated_ms.saturating_add(times.pause_ms);
    }
    for cell in slot.row {
        *cell = fields.number()?;
    }
    for native in table.schema.natives() {
        let (state, buckets) = read_native(fields, native)?;
        slot.natives
            .restore(slot.number, native.place, state, &buckets);
    }
    for _ in 0..fields.varint()? {
        let cell = fields.small()?;
        let received_by = fields.byte()?;
        // New exemplars have higher sequence numbers than all restored ones, whose number is
        // therefore 0. Only the flag for sampled traces is restored.
        let sequence = if fields.byte()? != 0 { SAMPLED } else { 0 };
        let exemplar = Exemplar {
            trace_id: fields.array()?,
            value: fields.number()?,
            timestamp_ms: times.read(fields)?,
        };
        slot.exemplars.push(
            &mut slot.head.exemplars,
            cell,
            exemplar,
            sequence,
            received_by,
        );
    }
    Ok(())
}

fn read_native(
    fields: &mut Fields<'_>,
    native: &NativeColumn,
) -> Result<(Histogram, Vec<(i32, f64)>), RestoreError> {
    let flags = fields.byte()?;
    let state = Histogram {
        pages: NO_PAGES,
        is_collected: flags & COLLECTED != 0,
        is_restart: flags & RESTART != 0,
        halvings: fields.byte()?,
        restarted_ms: fields.signed()?,
    };
    if state.halvings > native.buckets.max_halvings() {
        return Err(RestoreError::damaged("a native histogram is too coarse"));
    }
    let mut buckets = Vec::new();
    let mut key = 0_i64;
    for _ in 0..fields.varint()? {
        key = key.saturating_add(fields.signed()?);
        if !(-MAX_KEY..MAX_KEY).contains(&key) {
            return Err(RestoreError::damaged(
                "the key of a native bucket is out of range",
            ));
        }
        buckets.push((key as i32, fields.number()?));
    }
    Ok((state, buckets))
}
