//! Derives the tokens of a node from its seed.

use model::Token;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The number of tokens of a generator.
pub const TOKENS: u16 = 512;

/// The number of ring positions of each token.
///
/// The share of a node is the sum of the arcs before its positions. With 512 positions, the
/// standard deviation is 4.4 % of the mean, and in one of 25 clusters with 64 nodes, a node has
/// more than 1.15 times the mean. With 2048 positions it is 2.2 %, and no node has. Stratified
/// positions would not help: with many nodes, an arc is as random within a stratum as on the whole
/// ring.
pub const POSITIONS_PER_TOKEN: usize = 4;

/// Returns the ring positions of the first `count` tokens of a node, [`TOKENS`] at most. They
/// depend only on the seed. With a larger count, the first ones stay the same.
///
/// Nodes of different versions have to agree on them, so this must never change.
pub fn derive(token_seed: u64, count: u16) -> impl Iterator<Item = Token> {
    (0..count.min(TOKENS)).flat_map(move |index| {
        let hash = xxh3_128_with_seed(&index.to_le_bytes(), token_seed);
        (0..POSITIONS_PER_TOKEN).map(move |position| Token((hash >> (32 * position)) as u32))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all versions derive these, to agree on the owners.
    #[test]
    fn derived_tokens_never_change() {
        let first: Vec<u32> = derive(7, 2).map(|token| token.0).collect();
        assert_eq!(
            first,
            [
                1_774_275_016,
                413_322_409,
                1_585_931_199,
                798_852_058,
                2_950_421_358,
                2_565_186_983,
                4_237_100_702,
                402_942_447
            ]
        );
    }

    #[test]
    fn fewer_tokens_are_the_first_of_more() {
        let all: Vec<Token> = derive(7, TOKENS).collect();
        assert_eq!(all.len(), usize::from(TOKENS) * POSITIONS_PER_TOKEN);
        let few: Vec<Token> = derive(7, 100).collect();
        assert_eq!(few, all[..100 * POSITIONS_PER_TOKEN]);
        assert_eq!(derive(7, u16::MAX).count(), all.len());
    }
}
