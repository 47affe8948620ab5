//! The interface from the state machine of a tenant to its generator: the series, the spool and the network.

use std::time::Duration;

use bytes::Bytes;

use crate::messages::{Increments, Request, Ticket};

/// The series of one tenant on one generator.
pub trait Host {
    /// Returns whether the generator stops, or the tenant is being deleted.
    fn is_closed(&self) -> bool;

    /// Returns whether the settings give the tenant no processor.
    fn lacks_processors(&self) -> bool;

    /// Returns whether an old copy must stay, because it says which input the next home must not count again.
    fn needs_copy(&self, _body: &Bytes) -> bool {
        false
    }

    /// Returns whether another home may write now. Destinations reject older samples after newer ones.
    fn is_delivered(&self) -> bool;

    /// Returns whether the tenant may move now. A generator can limit how many of its tenants move at once.
    fn admits_move(&self) -> bool {
        true
    }

    /// Returns how long the tenant's state may take to reach another generator, as far as its size is known. Zero
    /// for a small state.
    fn transfer_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Reserves memory until the end of the step, or of the claim or round that it begins. Returns whether there is room.
    fn reserve(&mut self, _need: Need<'_>) -> bool {
        true
    }

    /// Returns whether a generator, which may be this one, has just lacked memory for the tenant.
    fn is_full(&self, _generator: &str) -> bool {
        false
    }

    /// Returns the time in milliseconds since the Unix epoch.
    fn now_ms(&self) -> i64;

    /// Returns a number that is higher than all before in this incarnation.
    fn next_number(&mut self) -> u64;

    /// Queues a request. Its answer or its failure must reach [`Step::answered`](crate::Step::answered).
    fn send(&mut self, to: &str, request: Request, ticket: Ticket);

    /// Prepares for samples with times in the past, if spans wait for a home, or if the `newest` state shows that
    /// they may. Returns whether it did.
    fn expect_backlog(&mut self, _newest: Option<&Bytes>) -> bool {
        false
    }

    /// Raises the generator's [`SampleBounds`](crate::SampleBounds) on disk before it votes for a mark.
    fn raise_sample_bound(&mut self, _sample_ms: i64) {}

    /// Continues a state, or starts at 0, and adds the helper's new counts. All samples follow `after_ms`.
    /// Returns whether the state was continued; `None` if nothing has changed.
    fn become_home(&mut self, state: Option<&Bytes>, after_ms: i64) -> Option<bool>;

    /// Drops held samples, and counts further spans as increments. Returns the final state, if the series exist.
    fn become_helper(&mut self) -> Option<Snapshot>;

    /// Holds the samples of a collection, and the scrapes that wait. Returns whether there are any.
    fn hold(&mut self, collection: Option<Collection>) -> bool;

    /// Returns the state of a home. Its values are at least those of the held samples.
    fn snapshot(&mut self) -> Snapshot;

    /// Passes the held samples to destinations and scrapes. `has_copy` says whether a crash now would keep them.
    fn write(&mut self, has_copy: bool);

    /// Returns whether a helper has counts that were not taken yet.
    fn has_counts(&self) -> bool;

    /// Returns whether these should not wait for their interval.
    fn has_urgent_counts(&self) -> bool;

    /// Removes and returns the counts of a helper, with the number of their spans.
    fn take_counts(&mut self) -> Option<(Bytes, u64)>;

    /// Adds counts from a generator to the series of a home.
    fn add_counts(&mut self, source: &str, increments: &Increments);

    /// Returns the counts of some `spans` that the later of two states has in addition, if there are any.
    fn counts_between(&mut self, earlier: &Bytes, later: &Bytes, spans: u64) -> Option<Bytes>;

    /// Counts and logs an event.
    fn report(&mut self, event: Event<'_>);
}

/// A use of memory.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// The tenant, at the size that the probe has found.
    Takeover {
        /// The newest state on this generator.
        stored: Option<&'a Bytes>,
        /// Whether this generator was the home before.
        is_own: bool,
        /// Whether another generator is the home now.
        has_home: bool,
    },
    /// The series of the state that a claim has found.
    Restore(&'a Bytes),
    /// A collection with its state, or the final state of a home.
    Round,
    /// The comparison of this final state with an earlier one.
    Difference(&'a Bytes),
    /// The state of another home.
    Copy {
        /// The new copy.
        body: &'a Bytes,
        /// The bytes of the present one.
        replaced: usize,
    },
    /// The counts of a helper.
    Increments(&'a Bytes),
}

/// The kind of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Collection {
    /// A sample of each series.
    Regular,
    /// The last samples, and the end of each series.
    End,
}

/// The series of a home at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The series.
    pub body: Bytes,
    /// The number of spans since the previous snapshot.
    pub spans: u64,
    /// The time of the newest sample, in milliseconds since the Unix epoch.
    pub last_sample_ms: i64,
    /// See [`Mark::reserved_ms`](crate::Mark::reserved_ms).
    pub reserved_ms: u64,
}

/// Something that an operator may want to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// The role has changed.
    Transition {
        /// The name of the transition.
        name: &'static str,
        /// The highest known term.
        term: u64,
        /// The generator that caused it, if there is one.
        peer: Option<&'a str>,
    },
    /// The tenant had series, but the new home cannot show that a state is the newest.
    StartedInDoubt,
    /// Samples were written although no other generator took their copy.
    WrittenWithoutCopy,
    /// This number of spans may be in no series, and will not be sent again.
    PossiblyLost(u64),
}
