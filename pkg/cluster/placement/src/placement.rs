//! Finds the member that owns a token.
//!
//! Each generator has many pseudo-random positions on a ring of 2³² tokens. The first position from
//! a token on decides its owner. A generator that joins or leaves therefore moves only its own
//! share of the tokens (consistent hashing).

mod token_table;

use std::sync::Arc;

use model::Token;

use crate::member::Member;
use crate::node_report::Assignments;
use crate::shuffle_shard::Candidates;
use token_table::TokenTable;

/// The index of a member in [`Placement::members`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberIndex(pub u16);

/// The owner of each token. It is immutable, and equal for equal members.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// Sorted by id.
    members: Vec<Member>,
    /// Everything that depends only on the ids, zones and tokens of the members with tokens.
    owners: Arc<Owners>,
    assignments: Arc<Assignments>,
}

#[derive(Debug, Default)]
struct Owners {
    table: TokenTable,
    candidates: Candidates,
}

impl Placement {
    /// Creates the placement for a list of members in any order. Members that own no tokens
    /// ([`Member::owns_tokens`]) are listed, and get none.
    ///
    /// Members after the first 65,536 are ignored.
    pub fn new(members: Vec<Member>) -> Self {
        Self::default().with(members)
    }

    /// Creates the placement for another list of members. If no token moves, it reuses the tables
    /// of this placement, and costs only a comparison.
    pub fn with(&self, mut members: Vec<Member>) -> Self {
        // Indexes and ties on the ring follow this order, so it must be the same on every node.
        members.sort_by(|a, b| a.id.cmp(&b.id));
        let owners = if has_same_owners(&self.members, &members) {
            self.owners.clone()
        } else {
            Arc::new(Owners {
                table: TokenTable::of(&members),
                candidates: Candidates::of(&members),
            })
        };
        Self {
            members,
            owners,
            assignments: Arc::clone(&self.assignments),
        }
    }

    /// Creates the placement with other sizes and homes of large tenants.
    #[must_use]
    pub fn with_assignments(&self, assignments: Assignments) -> Self {
        Self {
            assignments: Arc::new(assignments),
            ..self.clone()
        }
    }

    /// Returns the sizes and homes of large tenants.
    pub fn assignments(&self) -> &Assignments {
        &self.assignments
    }

    /// Returns the index of the member with an id.
    pub fn index_of(&self, id: &str) -> Option<MemberIndex> {
        let found = self.members.binary_search_by(|member| (*member.id).cmp(id));
        Some(MemberIndex(u16::try_from(found.ok()?).ok()?))
    }

    /// Returns all members, sorted by id.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns a member; `None` if the index is not from this placement.
    pub fn member(&self, index: MemberIndex) -> Option<&Member> {
        self.members.get(usize::from(index.0))
    }

    /// Returns the owners of the ring positions from a token on, with repetitions. The first is the
    /// owner of the token. The others are its fallback owners, in order. Of several members at the
    /// same position, the first by id comes first.
    pub fn from(&self, token: Token) -> impl Iterator<Item = MemberIndex> + '_ {
        self.owners.table.from(token)
    }

    /// Returns the owner of a token; `None` if no member has tokens.
    #[inline]
    pub fn owner(&self, token: Token) -> Option<MemberIndex> {
        self.owners.table.owner(token)
    }

    /// Returns the members that a tenant's shard can consist of.
    pub(crate) fn candidates(&self) -> &Candidates {
        &self.owners.candidates
    }
}

/// Whether two lists of members, both sorted by id, give the same tokens to the same indexes.
fn has_same_owners(some: &[Member], others: &[Member]) -> bool {
    let tokens = |member: &Member| {
        member
            .owns_tokens()
            .then_some((member.token_seed, member.tokens))
    };
    some.len() == others.len()
        && some.iter().zip(others).all(|(a, b)| {
            a.id == b.id && tokens(a) == tokens(b) && (a.zone == b.zone || !a.owns_tokens())
        })
}

#[cfg(test)]
mod tests;
