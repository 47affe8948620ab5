//! The rules for saved states of 0.1.0, and for generators of 0.2.0 that still remember a member of 0.1.0.
//!
//! The second 0.1.0 has no roster, so its states have the epoch 0, and its increments are for any home. A generator of
//! 0.2.0 sends the same while its ring lists a generator of that release, which a dead one is for ten minutes.
//! docs/internals/formats.md#mixed-clusters describes the effects.

use crate::limits::RETURN_TIME;
use crate::messages::Increments;
use crate::roster::Roster;
use crate::view::{Awaited, View};

/// The [`Increments::for_memory`] of increments that any home may take.
const ANY_HOME: u64 = 0;

/// Returns whether a state or a request was made without a roster, as is also the state of a single process. Such a
/// state continues without a proof.
pub(crate) fn lacks_epoch(epoch: u64) -> bool {
    epoch == 0
}

impl View {
    /// Returns whether this generator votes on a request without an epoch. That of 0.2.0 comes from a peer. A stray
    /// generator of 0.1.0 is no peer, so it cannot take a tenant.
    pub(crate) fn votes_without_epoch(&self, sender: &str, epoch: u64) -> bool {
        lacks_epoch(epoch) && self.peers.contains_key(sender)
    }

    /// Returns whether a generator may have restored a state of which no voter knows: that of the second 0.1.0 or of
    /// a single process. That is so in the first minute of a new roster.
    pub(crate) fn may_have_states_without_votes(&self, now_ms: i64) -> bool {
        let end_ms = |roster: &Roster| roster.origin + RETURN_TIME.as_millis() as u64;
        let is_new = |roster| now_ms.unsigned_abs() < end_ms(roster);
        matches!(self.awaited, Awaited::AllBut(_)) && self.roster.as_deref().is_some_and(is_new)
    }
}

impl Increments {
    /// Returns whether any home may take them. Its state says whether it has them already.
    pub fn is_for_any_home(&self) -> bool {
        self.for_memory == ANY_HOME
    }

    /// Returns whether a state may have them already. Receipts protect increments for one generator, and those without
    /// an id have never left their helper.
    pub fn may_be_repeated(&self) -> bool {
        self.is_for_any_home() && self.id != (0, 0)
    }
}
