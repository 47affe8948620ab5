//! The counts that a crash would lose, and their image for the disk of a running generator.

use super::{Role, Saved, Step, Tenant, Tenure};
use crate::host::Snapshot;
use crate::limits::MAX_TENURES;
use crate::messages::Version;
use crate::view::View;

/// The states and increments that other generators may get. While it stays equal, an [image](Tenant::image) can be
/// restored without counting anything twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exposure {
    /// The newest state of each term, and the number of its last shared one.
    states: Vec<(Option<Version>, u64)>,
    increments: Vec<(u64, u64)>,
}

impl Exposure {
    /// Returns whether both have the same states, whatever their increments are.
    pub fn has_same_states(&self, other: &Self) -> bool {
        self.states == other.states
    }
}

impl Tenant {
    /// Returns the number of spans in its states and increments that are in no sample, and that no home has taken.
    pub fn unwritten_spans(&self, view: &View) -> u64 {
        // Increments can wait an hour for a generator that has failed, while all later ones reach its successor.
        let increments = self.outgoing.all().filter(|(_, to)| {
            !view.own.has_quorum || to.is_none_or(|to| view.peers.contains_key(to))
        });
        let in_states = self.all_tenures().map(Tenure::unwritten_spans);
        in_states.chain(increments.map(|(it, _)| it.spans)).sum()
    }

    /// Returns its present exposure.
    pub fn exposure(&self) -> Exposure {
        let newest = |tenure: &Tenure| tenure.states.last().map(|state| state.mark.version);
        let ids = self.outgoing.all().map(|(it, _)| it.id);
        Exposure {
            states: self
                .all_tenures()
                .map(|it| (newest(it), it.shared))
                .collect(),
            increments: ids.filter(|id| *id != (0, 0)).collect(),
        }
    }

    /// Returns what a stop would save now, and changes nothing. `live` has the series of a home, or the new counts
    /// of a helper.
    pub fn image(&self, live: Option<Snapshot>) -> Saved {
        let mut tenures: Vec<_> = self.all_tenures().cloned().collect();
        let mut outgoing = self.outgoing.clone();
        match (live, &self.role, tenures.last_mut()) {
            (Some(live), Role::Home(home), Some(tenure)) => tenure.add(live, home.proven_epoch),
            (Some(live), ..) => outgoing.add(live.body, live.spans),
            (None, ..) => {}
        }
        tenures.drain(..tenures.len().saturating_sub(MAX_TENURES));
        Saved {
            tenures,
            counts: outgoing.into_counts(),
        }
    }

    /// Returns its ended terms, and then the present one.
    fn all_tenures(&self) -> impl Iterator<Item = &Tenure> {
        let current = match &self.role {
            Role::Home(home) => Some(&home.tenure),
            _ => None,
        };
        self.tenures.iter().chain(current)
    }
}

impl Step<'_> {
    /// Returns whether this generator is the home, or reaches the one that it takes for the home.
    pub fn knows_home(&self) -> bool {
        self.tenant.is_home() || self.usable_home().is_some()
    }
}
