//! The reading side of a segment's dictionary: maps numbers to label sets, series and shapes. The
//! writing side is `dictionary.rs`.

use encoding::Fields;
use model::LabelSet;
use xxhash_rust::xxh3::xxh3_64;

use super::dictionary::{Definition, OwnedMetadata, kind_of};

/// The definitions of one segment that were read so far.
#[derive(Debug, Default)]
pub(crate) struct Definitions {
    /// The payloads of records with label sets, which are not copied.
    records: Vec<Box<[u8]>>,
    /// In blocks, which never move. A single growing vector would fragment the memory.
    label_sets: Vec<Vec<LabelSetPlace>>,
    series: Vec<Option<Definition>>,
    shapes: Vec<Option<Vec<u32>>>,
    /// The number of the next label set.
    next_label_set: usize,
    /// Whether every definition must be there, in order.
    is_complete: bool,
}

/// The place of a label set in `records`.
#[derive(Clone, Copy, Debug)]
struct LabelSetPlace {
    record: u32,
    start: u32,
    length: u32,
    hash: u32,
    /// The start time of its counters; [`NOT_STARTED`] if there is none.
    started_ms: i64,
}

/// The number of label sets in a block.
const BLOCK: usize = 256;

const NOT_STARTED: i64 = i64::MIN;

impl LabelSetPlace {
    /// The place of a label set that is not defined.
    const NONE: Self = Self {
        record: u32::MAX,
        start: 0,
        length: 0,
        hash: 0,
        started_ms: NOT_STARTED,
    };
}

/// A label set of a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DefinedLabelSet<'a> {
    pub(crate) labels: LabelSet<'a>,
    pub(crate) started_ms: Option<i64>,
    /// The hash of the labels, which selects the shard. It is the same in every segment and
    /// process.
    pub(crate) hash: u32,
}

impl Definitions {
    /// For input in which no definition is missing, such as a chunk of another node. Numbers must
    /// follow each other, so that malformed input cannot make this node allocate much memory.
    pub(crate) fn complete() -> Self {
        Self {
            is_complete: true,
            ..Self::default()
        }
    }

    /// Adds the definitions in the payload of a record. Returns `None` if it is malformed.
    /// Definitions before the error are kept.
    pub(crate) fn add(&mut self, payload: &[u8]) -> Option<()> {
        let mut fields = Fields::new(payload);
        let record = self.records.len() as u32;
        let mut is_needed = false;
        let range = self.numbers(&mut fields, self.next_label_set)?;
        self.next_label_set = self.next_label_set.max(range.end);
        for number in range {
            let started_ms = match fields.byte().ok()? {
                0 => NOT_STARTED,
                _ => fields.signed().ok()?,
            };
            let labels = fields.bytes().ok()?;
            let place = self.place(number)?;
            if place.record == u32::MAX {
                let end = payload.len() - fields.rest().len();
                *place = LabelSetPlace {
                    record,
                    start: (end - labels.len()) as u32,
                    length: labels.len() as u32,
                    hash: xxh3_64(labels) as u32,
                    started_ms,
                };
                is_needed = true;
            }
        }
        if is_needed {
            self.records.push(payload.into());
        }
        for number in self.numbers(&mut fields, self.series.len())? {
            let name = fields.text().ok()?;
            let has_le = fields.byte().ok()? != 0;
            let le = fields.text().ok()?;
            let metadata = match fields.byte().ok()? {
                0 => None,
                code => Some(OwnedMetadata {
                    kind: kind_of(code)?,
                    help: fields.text().ok()?.to_owned(),
                    unit: fields.text().ok()?.to_owned(),
                }),
            };
            if !is_known(&self.series, number) {
                let definition = Definition {
                    name: name.to_owned(),
                    le: has_le.then(|| le.to_owned()),
                    metadata,
                };
                set(&mut self.series, number, definition);
            }
        }
        for number in self.numbers(&mut fields, self.shapes.len())? {
            let length = fields.index().ok()?;
            // Each has at least one byte.
            if length > fields.rest().len() {
                return None;
            }
            let series = (0..length).map(|_| fields.small().ok());
            let shape = series.collect::<Option<Vec<_>>>()?;
            if !is_known(&self.shapes, number) {
                set(&mut self.shapes, number, shape);
            }
        }
        Some(())
    }

    /// Reads the range of numbers of the definitions that follow. `known` is how many there are of
    /// their kind.
    fn numbers(&self, fields: &mut Fields<'_>, known: usize) -> Option<std::ops::Range<usize>> {
        let first = fields.index().ok()?;
        let count = fields.index().ok()?;
        // Each definition has two bytes at least. Malformed input must not make this process
        // allocate more memory than its size justifies.
        let most = if self.is_complete { known } else { MAX_NUMBER };
        if count > fields.rest().len() || first > most {
            return None;
        }
        Some(first..first.checked_add(count)?)
    }

    /// Returns the place of a label set, and adds blocks as needed.
    fn place(&mut self, number: usize) -> Option<&mut LabelSetPlace> {
        while self.label_sets.len() <= number / BLOCK {
            self.label_sets.push(vec![LabelSetPlace::NONE; BLOCK]);
        }
        self.label_sets
            .get_mut(number / BLOCK)?
            .get_mut(number % BLOCK)
    }

    #[inline]
    pub(crate) fn label_set(&self, number: usize) -> Option<DefinedLabelSet<'_>> {
        let place = self.label_sets.get(number / BLOCK)?.get(number % BLOCK)?;
        let (start, length) = (place.start as usize, place.length as usize);
        let record = self.records.get(place.record as usize)?;
        let bytes = record.get(start..start + length)?;
        Some(DefinedLabelSet {
            labels: LabelSet::from_canonical(bytes),
            started_ms: (place.started_ms != NOT_STARTED).then_some(place.started_ms),
            hash: place.hash,
        })
    }

    #[inline]
    pub(crate) fn series(&self, number: u32) -> Option<&Definition> {
        self.series.get(number as usize)?.as_ref()
    }

    #[inline]
    pub(crate) fn shape(&self, number: usize) -> Option<&[u32]> {
        self.shapes.get(number)?.as_deref()
    }
}

/// More definitions than fit into any segment.
const MAX_NUMBER: usize = 1 << 20;

fn is_known<T>(all: &[Option<T>], number: usize) -> bool {
    all.get(number).is_some_and(Option::is_some)
}

fn set<T>(all: &mut Vec<Option<T>>, number: usize, definition: T) {
    if all.len() <= number {
        all.resize_with(number + 1, || None);
    }
    if let Some(place) = all.get_mut(number) {
        *place = Some(definition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use encoding::put_varint;

    /// Otherwise a few bytes could make the reader allocate memory for all numbers before theirs.
    #[test]
    fn where_nothing_is_missing_a_definition_follows_the_one_before() {
        let mut payload = Vec::new();
        for (first, count) in [(1 << 19, 1), (0, 0), (0, 0)] {
            put_varint(&mut payload, first);
            put_varint(&mut payload, count);
            if count > 0 {
                // Not started, and no labels.
                payload.extend([0, 0]);
            }
        }
        assert!(Definitions::default().add(&payload).is_some());
        assert!(Definitions::complete().add(&payload).is_none());
        let mut definitions = Definitions::complete();
        for (first, is_next) in [(0, true), (1, true), (BLOCK as u64, false)] {
            let mut payload = Vec::new();
            put_varint(&mut payload, first);
            payload.extend([1, 0, 0, 0, 0, 0, 0]);
            assert_eq!(definitions.add(&payload).is_some(), is_next, "{first}");
        }
    }
}
