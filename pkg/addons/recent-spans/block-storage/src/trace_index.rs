//! The index of trace ids: partitioned Bloom filters, one for each block.
//!
//! An index has [`ROWS`] rows of equal length. A trace id belongs to one row, which has that partition of the filters
//! of all blocks. So a lookup reads one range, and indexes are merged by joining their rows.
//!
//! Format: `docs/internals/block-format.md`. Reasons: `docs/internals/adr/0048-index-of-trace-ids.md`.

use std::collections::HashSet;

use encoding::{Fields, put_bytes};
use scheduler::Stopped;
use telemetry::Expected as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::BlockKey;

/// The number of rows of an index.
pub(crate) const ROWS: usize = 256;

/// The size of a filter for each trace, and the number of bits that a trace sets. A lookup tests thousands of
/// filters, so only a few in a million may match by chance.
const BYTES_PER_TRACE: usize = 4;
const PROBES: usize = 12;

/// The additional bytes of each partition. The traces of a small block are spread unevenly over the rows.
const SPARE_BYTES: usize = 8;

/// The hashes of a trace id.
pub(crate) struct TraceHash {
    pub(crate) row: usize,
    probes: [u32; PROBES],
}

/// The Bloom filter of a block.
pub(crate) struct Filter {
    block: BlockKey,
    bits: Vec<u8>,
}

/// The part of a filter in one row.
pub(crate) struct Partition<'a> {
    pub(crate) block: BlockKey,
    bits: &'a [u8],
}

impl TraceHash {
    pub(crate) fn of(id: &[u8; 16]) -> Self {
        let hash = |seed: usize| xxh3_64_with_seed(id, seed as u64) as u32;
        Self {
            row: hash(0) as usize % ROWS,
            // Double hashing would cause many more false matches in partitions of a few bytes.
            probes: std::array::from_fn(|probe| hash(probe + 1)),
        }
    }

    /// Returns the byte and the mask of each bit in a partition of this length.
    fn bits(&self, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        self.probes.iter().map(move |probe| {
            // Multiplying and shifting maps the 32-bit hash to the range without a division.
            let bit = (u64::from(*probe) * bytes as u64 * 8) >> 32;
            (bit as usize / 8, 1 << (bit % 8))
        })
    }
}

impl Filter {
    pub(crate) fn new(block: BlockKey, ids: &[[u8; 16]]) -> Result<Self, Stopped> {
        let width = (ids.len() * BYTES_PER_TRACE).div_ceil(ROWS) + SPARE_BYTES;
        scheduler::reserve(width * ROWS)?;
        let mut bits = vec![0; width * ROWS];
        for hash in ids.iter().map(TraceHash::of) {
            scheduler::checkpoint()?;
            for (byte, mask) in hash.bits(width) {
                if let Some(byte) = bits.get_mut(hash.row * width + byte).expected() {
                    *byte |= mask;
                }
            }
        }
        Ok(Self { block, bits })
    }

    /// Returns a filter that matches every trace, for a block whose ids are unknown.
    pub(crate) fn full(block: BlockKey) -> Self {
        Self {
            block,
            bits: vec![u8::MAX; ROWS],
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bits.len()
    }

    pub(crate) fn partition(&self, row: usize) -> Partition<'_> {
        let bits = self.bits.chunks(self.bits.len() / ROWS).nth(row);
        Partition {
            block: self.block,
            bits: bits.expected().unwrap_or_default(),
        }
    }
}

impl Partition<'_> {
    /// Returns whether the block may have a trace that belongs to this row.
    pub(crate) fn may_have(&self, hash: &TraceHash) -> bool {
        hash.bits(self.bits.len())
            .all(|(byte, mask)| self.bits.get(byte).is_none_or(|byte| byte & mask != 0))
    }
}

/// Encodes a row. It has each block once, also if two generators have indexed it.
pub(crate) fn encode_row<'a>(
    row: usize,
    partitions: impl Iterator<Item = Partition<'a>>,
) -> Vec<u8> {
    let (mut bytes, mut known) = (Vec::new(), HashSet::new());
    for partition in partitions.filter(|partition| known.insert(partition.block)) {
        bytes.extend(partition.block.0.to_le_bytes());
        put_bytes(&mut bytes, partition.bits);
    }
    bytes.extend(checksum(row, &bytes));
    bytes
}

/// Returns a row without its checksum; `None` if it is damaged.
pub(crate) fn verify_row(row: usize, bytes: &[u8]) -> Option<&[u8]> {
    let (content, expected) = bytes.split_last_chunk()?;
    (checksum(row, content) == *expected).then_some(content)
}

/// Returns the partitions in a verified row.
pub(crate) fn partitions(content: &[u8]) -> impl Iterator<Item = Partition<'_>> {
    let mut fields = Fields::new(content);
    std::iter::from_fn(move || {
        Some(Partition {
            block: BlockKey(fields.u64().ok()?),
            bits: fields.bytes().ok()?,
        })
    })
}

fn checksum(row: usize, content: &[u8]) -> [u8; 8] {
    // With its number as the seed, an intact row at the wrong position counts as damaged, too.
    xxh3_64_with_seed(content, row as u64).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use model::TenantId;

    use super::*;
    use crate::object_name::BlockName;

    fn filter(block: BlockKey, ids: Range<u128>) -> Filter {
        Filter::new(block, &Vec::from_iter(ids.map(u128::to_be_bytes))).unwrap()
    }

    #[test]
    fn a_filter_matches_all_its_traces_and_hardly_any_others() {
        for traces in [1, 300, 10_000] {
            let filter = filter(BlockKey(1), 0..traces);
            let matches = |id: &u128| {
                let hash = TraceHash::of(&id.to_be_bytes());
                filter.partition(hash.row).may_have(&hash)
            };
            assert!((0..traces).all(|id| matches(&id)));
            assert!((traces..traces + 50_000).filter(matches).count() <= 1);
        }
    }

    #[test]
    fn a_changed_cut_or_misplaced_row_is_rejected() {
        let filter = filter(BlockKey(1), 0..100);
        let row = encode_row(7, [filter.partition(7), filter.partition(7)].into_iter());
        assert_eq!(partitions(verify_row(7, &row).unwrap()).count(), 1);
        assert_eq!(verify_row(8, &row), None);
        for position in 0..row.len() {
            let mut changed = row.clone();
            changed[position] ^= 1;
            assert_eq!(verify_row(7, &changed), None);
            assert_eq!(verify_row(7, &row[..position]), None);
        }
    }

    #[test]
    fn version_1_stays_the_same_and_finds_its_traces() {
        let object =
            "00000000000000ff-72h-0000000007-1699999200000-1699999260000-50-900/spans.parquet";
        let name = BlockName::of_object(&object.into()).unwrap();
        let filter = filter(name.key(&TenantId::parse("acme").unwrap()), 0..50);
        let rows = (0..ROWS).flat_map(|row| encode_row(row, [filter.partition(row)].into_iter()));
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "trace-index");
        format.check(1, &Vec::from_iter(rows)).unwrap();
        let (_, kept) = format.kept().unwrap().remove(0);
        // With one block, all rows have the same length.
        let rows = kept.chunks(kept.len() / ROWS).enumerate();
        let rows = Vec::from_iter(rows.map(|(row, bytes)| verify_row(row, bytes).unwrap()));
        let found = (0..1_000_u128).filter(|id| {
            let hash = TraceHash::of(&id.to_be_bytes());
            partitions(rows[hash.row]).any(|it| it.block == filter.block && it.may_have(&hash))
        });
        assert_eq!(Vec::from_iter(found), Vec::from_iter(0..50));
    }
}
