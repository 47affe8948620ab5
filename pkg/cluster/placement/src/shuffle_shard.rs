//! Shuffle sharding: each tenant uses only some of the generators.
//!
//! Each tenant has its own order of the generators. It uses the first ones, and the very first is its home. If
//! a generator joins or leaves, at most one other one leaves or joins the shard, and no token moves between two
//! generators that stay.

mod candidates;

use std::sync::Arc;

use model::{TenantId, Token};
use xxhash_rust::xxh3::xxh3_64;

use crate::member::Member;
use crate::placement::{MemberIndex, Placement};

pub(crate) use candidates::Candidates;
use candidates::{Chosen, Preference};

/// The settings of a tenant that decide which generators it uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardSettings<'a> {
    /// The number of generators; 0 means all. `None` for as few as its load requires.
    pub size: Option<u64>,
    /// The id of the generator that comes first in its order. Empty if the cluster chooses.
    pub home: &'a str,
}

/// The generators of a tenant, and which of them owns a token.
#[derive(Clone, Debug)]
pub struct Shard {
    placement: Arc<Placement>,
    preference: Preference,
    size: usize,
    /// Members of the placement that are excluded.
    without: Vec<MemberIndex>,
    chosen: Chosen,
    takes_any_span: bool,
}

impl Shard {
    /// Returns the shard of a tenant with `size` generators; all generators if `size` is 0 or there
    /// are no more. They are distributed evenly among the zones, as far as these have enough.
    ///
    /// A generator that does not have all its tokens yet is an addition to the `size` others. It
    /// takes over their spans step by step, and counts only when it has all its tokens. Tenants with one
    /// generator move to it as a whole, some in each step.
    pub fn new(placement: Arc<Placement>, tenant: &TenantId, size: usize) -> Self {
        Self::with_first(placement, tenant, size, None)
    }

    /// Returns the shard of a tenant by its settings. Where these say nothing, the placement's
    /// [assignment](Placement::assignments) applies, and without one the tenant has one generator.
    pub fn of(placement: Arc<Placement>, tenant: &TenantId, settings: ShardSettings<'_>) -> Self {
        let assigned = placement.assignments().get(tenant.as_str());
        let takes_any_span = assigned.is_some_and(|it| it.takes_any_span);
        let size = match settings.size {
            Some(size) => usize::try_from(size).unwrap_or(usize::MAX),
            None => assigned.map_or(1, |assigned| assigned.size),
        };
        let first = match settings.home {
            "" => assigned.and_then(|assigned| assigned.home.as_ref()),
            _ => None,
        };
        let first = placement.index_of(first.map_or(settings.home, |choice| &choice.generator));
        Self {
            takes_any_span,
            ..Self::with_first(placement, tenant, size, first)
        }
    }

    fn with_first(
        placement: Arc<Placement>,
        tenant: &TenantId,
        size: usize,
        first: Option<MemberIndex>,
    ) -> Self {
        let tenant = xxh3_64(tenant.as_str().as_bytes());
        let preference = Preference { tenant, first };
        Self {
            chosen: placement.candidates().choose(preference, size, &[]),
            placement,
            preference,
            size,
            without: Vec::new(),
            takes_any_span: false,
        }
    }

    /// Returns the shard that the tenant will have when these members have left the ring as well.
    #[must_use]
    pub fn without(&self, excluded: &[MemberIndex]) -> Self {
        let mut without = self.without.clone();
        without.extend_from_slice(excluded);
        let candidates = self.placement.candidates();
        Self {
            chosen: candidates.choose(self.preference, self.size, &without),
            without,
            ..self.clone()
        }
    }

    /// Returns the placement of the shard.
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Returns the generators of the shard.
    pub fn members(&self) -> impl Iterator<Item = MemberIndex> + '_ {
        let all = self.placement.candidates().all();
        all.filter(|index| self.chosen.has(*index))
    }

    /// Returns whether the spans of a trace may go to different generators.
    pub fn takes_any_span(&self) -> bool {
        self.takes_any_span
    }

    /// Returns the generator that owns all tokens, if there is one.
    pub fn only_member(&self) -> Option<MemberIndex> {
        let mut members = self.members();
        members.next().filter(|_| members.next().is_none())
    }

    /// Returns all generators that can be the tenant's home, in its order. The first one should be the
    /// home, and the second should keep a copy of its state.
    pub fn homes(&self) -> Vec<MemberIndex> {
        // `without` does not apply: a generator that one push avoids is still the tenant's home.
        self.placement.candidates().order(self.preference, &[])
    }

    /// Returns the generator that should be the tenant's home.
    pub fn home(&self) -> Option<&Member> {
        self.placement.member(*self.homes().first()?)
    }

    /// Returns the owner of a token for this tenant; `None` if no generator accepts spans.
    #[inline]
    pub fn owner(&self, token: Token) -> Option<MemberIndex> {
        match &self.chosen {
            Chosen::All => self.placement.owner(token),
            Chosen::None => None,
            Chosen::One(only) => Some(*only),
            Chosen::Some(chosen) => {
                let mut from = self.placement.from(token);
                from.find(|index| chosen.has(*index))
            }
        }
    }

    /// Returns the owner of a token if the members `without` are excluded; `None` if none is left.
    /// For many tokens, use the shard that [`without`](Self::without) returns.
    pub fn next_owner(&self, token: Token, without: &[MemberIndex]) -> Option<MemberIndex> {
        self.without(without).owner(token)
    }
}

#[cfg(test)]
mod tests;
