//! Orders the generators for a tenant, and chooses the first ones.
//!
//! The tenant ranks all generators by a hash of its own (rendezvous hashing). Its order consists of rounds, each with
//! the best remaining generator of every zone.

use std::ops::Range;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::member::Member;
use crate::placement::MemberIndex;
use crate::tokens::TOKENS;

/// The members that own tokens, by zone.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    /// Sorted by zone.
    all: Vec<Candidate>,
    /// The range of each zone in `all`.
    zones: Vec<Range<usize>>,
    /// The number of all members, also of those without tokens.
    members: usize,
}

#[derive(Debug)]
struct Candidate {
    index: MemberIndex,
    /// The hash of the member's id.
    id: u64,
    /// The number of its tokens.
    tokens: u16,
}

/// The inputs that order the generators of a tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Preference {
    /// The hash of the tenant's id.
    pub(crate) tenant: u64,
    /// The member that comes first, whatever its rank is.
    pub(crate) first: Option<MemberIndex>,
}

/// The chosen members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Chosen {
    /// All members with tokens.
    All,
    /// No member.
    None,
    /// This member.
    One(MemberIndex),
    /// These members.
    Some(MemberSet),
}

/// A bit set of members, by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberSet(Box<[u64]>);

impl Chosen {
    /// Whether a member with tokens was chosen.
    pub(crate) fn has(&self, index: MemberIndex) -> bool {
        match self {
            Self::All => true,
            Self::None => false,
            Self::One(only) => *only == index,
            Self::Some(set) => set.has(index),
        }
    }
}

impl MemberSet {
    fn of(members: usize) -> Self {
        Self(vec![0; members.div_ceil(64)].into())
    }

    fn insert(&mut self, index: MemberIndex) {
        if let Some(word) = self.0.get_mut(usize::from(index.0 / 64)) {
            *word |= 1 << (index.0 % 64);
        }
    }

    /// Whether the set has a member.
    #[inline]
    pub(crate) fn has(&self, index: MemberIndex) -> bool {
        let word = self.0.get(usize::from(index.0 / 64));
        word.is_some_and(|word| word >> (index.0 % 64) & 1 == 1)
    }
}

impl Candidates {
    /// Returns the candidates among members that are sorted by id.
    pub(crate) fn of(members: &[Member]) -> Self {
        let owning = |(_, member): &(u16, &Member)| member.owns_tokens() && member.tokens > 0;
        let mut owners: Vec<_> = (0_u16..=u16::MAX).zip(members).filter(owning).collect();
        owners.sort_by_key(|(_, member)| &member.zone);
        let mut zones = Vec::new();
        let mut start = 0;
        for zone in owners.chunk_by(|(_, a), (_, b)| a.zone == b.zone) {
            let end = start + zone.len();
            zones.push(start..end);
            start = end;
        }
        let all = owners.into_iter().map(|(index, member)| Candidate {
            index: MemberIndex(index),
            id: xxh3_64(member.id.as_bytes()),
            tokens: member.tokens,
        });
        Self {
            all: all.collect(),
            zones,
            members: members.len(),
        }
    }

    /// Returns all candidates.
    pub(crate) fn all(&self) -> impl Iterator<Item = MemberIndex> + '_ {
        self.all.iter().map(|candidate| candidate.index)
    }

    /// Chooses `size` candidates except those in `without`; all if `size` is 0 or there are no
    /// more.
    pub(crate) fn choose(
        &self,
        preference: Preference,
        size: usize,
        without: &[MemberIndex],
    ) -> Chosen {
        if without.is_empty() && (size == 0 || size >= self.all.len()) {
            return Chosen::All;
        }
        if size == 1 {
            let order = self.order(preference, without);
            return order
                .first()
                .map_or(Chosen::None, |only| Chosen::One(*only));
        }
        let ranked = self.ranked(preference, without);
        if ranked.is_empty() {
            return Chosen::None;
        }
        let mut set = MemberSet::of(self.members);
        let mut full = 0;
        for candidate in ranked {
            set.insert(candidate.index);
            // Candidates that do not have all their tokens yet are added, but do not count.
            full += usize::from(candidate.is_full());
            if size != 0 && full == size {
                break;
            }
        }
        Chosen::Some(set)
    }

    /// Returns the order in which candidates get a tenant as a whole. A candidate with a quarter of its
    /// tokens has its place for a quarter of the tenants, and comes last for the others.
    pub(crate) fn order(
        &self,
        preference: Preference,
        without: &[MemberIndex],
    ) -> Vec<MemberIndex> {
        let mut ranked = self.ranked(preference, without);
        // The sort must be stable, so that both groups keep their ranks.
        ranked.sort_by_key(|candidate| !candidate.is_ready_for(preference.tenant));
        ranked.iter().map(|candidate| candidate.index).collect()
    }

    /// Returns the candidates by rank. In each round, a zone gives its next candidates, up to one with all tokens.
    fn ranked(&self, preference: Preference, without: &[MemberIndex]) -> Vec<&Candidate> {
        let rank = |hash: u64| xxh3_64_with_seed(&hash.to_le_bytes(), preference.tenant);
        let mut ranked = Vec::with_capacity(self.all.len());
        for zone in &self.zones {
            let start = ranked.len();
            let members = self.all.get(zone.clone()).unwrap_or_default();
            let left = members.iter().filter(|one| !without.contains(&one.index));
            ranked.extend(left.map(|one| (0, (rank(one.id), one.index), one)));
            let own = ranked.get_mut(start..).unwrap_or_default();
            own.sort_unstable_by_key(|(_, rank, _)| *rank);
            let mut full = 0;
            for (round, _, one) in own {
                *round = full;
                full += usize::from(one.is_full());
            }
        }
        ranked.sort_unstable_by_key(|(round, rank, one)| {
            (Some(one.index) != preference.first, *round, *rank)
        });
        ranked.into_iter().map(|(_, _, one)| one).collect()
    }
}

impl Candidate {
    fn is_full(&self) -> bool {
        self.tokens >= TOKENS
    }

    /// Whether it has enough tokens to get this tenant as a whole.
    fn is_ready_for(&self, tenant: u64) -> bool {
        // Another hash than the rank, which is low for exactly the tenants that this candidate gets.
        let step = || xxh3_64_with_seed(&tenant.to_le_bytes(), self.id) % u64::from(TOKENS);
        self.is_full() || step() < u64::from(self.tokens)
    }
}
