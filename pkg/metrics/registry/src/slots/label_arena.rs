//! Stores the labels of all slots of a table in a few large blocks.

use telemetry::Expected;

/// The size of a block in bytes. A longer label set gets a block of its own.
const BLOCK: usize = 64 * 1024;

/// The position of a label set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LabelRef {
    block: u32,
    start: u32,
    length: u32,
}

/// Stores label sets without a separate allocation for each.
#[derive(Debug, Default)]
pub(crate) struct LabelArena {
    blocks: Vec<Vec<u8>>,
    live: usize,
    dead: usize,
}

impl LabelArena {
    pub(crate) fn get(&self, at: LabelRef) -> &[u8] {
        let start = at.start as usize;
        self.blocks
            .get(at.block as usize)
            .and_then(|block| block.get(start..start + at.length as usize))
            .expected()
            .unwrap_or_default()
    }

    pub(crate) fn add(&mut self, labels: &[u8]) -> LabelRef {
        let start = match self.blocks.last_mut() {
            Some(block) if block.len() + labels.len() <= BLOCK => {
                block.extend_from_slice(labels);
                block.len() - labels.len()
            }
            _ => {
                // Blocks grow as they fill, so a small tenant does not take 64 KiB.
                self.blocks.push(labels.to_vec());
                0
            }
        };
        self.live += labels.len();
        LabelRef {
            block: self.blocks.len() as u32 - 1,
            start: start as u32,
            length: labels.len() as u32,
        }
    }

    pub(crate) fn remove(&mut self, at: LabelRef) {
        self.live -= at.length as usize;
        self.dead += at.length as usize;
    }

    /// Returns whether more than half of the bytes belong to removed label sets.
    pub(crate) fn wants_compaction(&self) -> bool {
        self.dead > self.live + BLOCK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_sets_of_any_length_come_back() {
        let mut arena = LabelArena::default();
        let sets = [
            vec![1; 10],
            vec![2; BLOCK + 1],
            vec![],
            vec![3; BLOCK],
            vec![4; 9],
        ];
        let places: Vec<_> = sets.iter().map(|set| arena.add(set)).collect();
        for (set, place) in sets.iter().zip(places) {
            assert_eq!(arena.get(place), set);
        }
    }
}
