//! A table of the owners of all token ranges.

use std::mem;

use model::Token;

use super::MemberIndex;
use crate::member::Member;
use crate::tokens;

/// The ring is divided into 2^18 token ranges. The owner of the first token of a range owns all of
/// it. So a look-up takes two memory accesses and no search, whatever the number of members is.
/// Each of 64 generators has some 4,096 ranges, so this rounding changes its share by half a
/// percent.
///
/// Nodes of different versions have to agree on it, so it must never change.
pub(super) const RANGE_BITS: u32 = 18;

/// The ring positions of all members, and the first position for each token range.
#[derive(Debug, Default)]
pub(super) struct TokenTable {
    /// The owner of each position, in the order of the ring. Of several members at the same
    /// position, the first by id comes first.
    owners: Vec<MemberIndex>,
    /// For each range, the index in `owners` of the first position that is not before it. Empty if
    /// there are no positions.
    first: Vec<u32>,
}

impl TokenTable {
    /// Creates the table for members that are sorted by id.
    pub(super) fn of(members: &[Member]) -> Self {
        // Each position in one number: the token in the upper bits, the member's index in the lower
        // 16.
        let mut positions = Vec::new();
        for (index, member) in (0..=u16::MAX).zip(members) {
            if member.owns_tokens() {
                let own = tokens::derive(member.token_seed, member.tokens);
                positions.extend(own.map(|token| u64::from(token.0) << 16 | u64::from(index)));
            }
        }
        if positions.is_empty() {
            return Self::default();
        }
        // A bucket sort: there are more ranges than positions, so sorting within a range is cheap.
        // First count the positions of each range.
        let range_of = |position: u64| range((position >> 16) as u32);
        let mut first = vec![0_u32; 1 << RANGE_BITS];
        for position in &positions {
            if let Some(count) = first.get_mut(range_of(*position)) {
                *count += 1;
            }
        }
        // Then replace each count by the number of positions before the range.
        let mut before = 0;
        for first in &mut first {
            before += mem::replace(first, before);
        }
        let mut sorted = vec![0; positions.len()];
        for position in positions {
            let next = first.get_mut(range_of(position));
            let next = next.map(|next| mem::replace(next, *next + 1));
            if let Some(free) = next.and_then(|next| sorted.get_mut(next as usize)) {
                *free = position;
            }
        }
        for in_range in sorted.chunk_by_mut(|a, b| range_of(*a) == range_of(*b)) {
            in_range.sort_unstable();
        }
        // Placing the positions has advanced each entry to the first position of the next range. So
        // shift the entries by one. After the last position comes the first one of the ring.
        first.rotate_right(1);
        let all = sorted.len() as u32;
        for first in first.iter_mut().filter(|first| **first == all) {
            *first = 0;
        }
        let owners = sorted.iter().map(|position| MemberIndex(*position as u16));
        Self {
            owners: owners.collect(),
            first,
        }
    }

    /// Returns the owners of the positions from a token on, once around the ring.
    pub(super) fn from(&self, token: Token) -> impl Iterator<Item = MemberIndex> + '_ {
        let first = self.first(token).unwrap_or_default();
        let (before, after) = self.owners.split_at_checked(first).unwrap_or_default();
        after.iter().chain(before).copied()
    }

    /// Returns the owner of the first position from a token on.
    #[inline]
    pub(super) fn owner(&self, token: Token) -> Option<MemberIndex> {
        self.owners.get(self.first(token)?).copied()
    }

    #[inline]
    fn first(&self, token: Token) -> Option<usize> {
        let first = self.first.get(range(token.0))?;
        Some(*first as usize)
    }
}

/// Returns the index of the range of a token.
#[inline]
fn range(token: u32) -> usize {
    (token >> (u32::BITS - RANGE_BITS)) as usize
}
