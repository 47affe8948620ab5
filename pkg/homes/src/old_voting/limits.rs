//! The limits that only the old voting has.

use std::time::Duration;

/// The delay of a proposal for each generator that may make the same one and has a lower id.
pub(super) const PROPOSAL_DELAY: Duration = Duration::from_millis(300);
/// The longest time for one phase of a proposal. Voters write to their disks, which may be slow.
pub(crate) const MAX_PROPOSAL_TIME: Duration = Duration::from_secs(8);
/// The time for which a voter must be out of reach before it loses its seat, if three voters remain.
pub(super) const SEAT_TIME: Duration = Duration::from_secs(10);
/// The time for which one of only three voters must be out of reach before it loses its seat.
pub(super) const VOTER_ABSENCE: Duration = Duration::from_secs(10 * 60);
/// The longest duration of an epoch. Votes can only be deleted when their epoch is old.
pub(super) const EPOCH_DURATION: Duration = Duration::from_secs(60 * 60);
/// The step of the bound for sample times, in milliseconds. Each one is a write to disk, and a crash can leave as much
/// of a gap unfilled.
pub(super) const SAMPLE_BOUND_STEP_MS: i64 = 2_000;
/// The number of voters in a cluster of at least as many generators. Any two may fail, or one of three zones.
pub(super) const MAX_VOTERS: usize = 5;
/// The number of voters below which absent ones keep their seats.
pub(super) const MIN_VOTERS: usize = 3;
/// The number of earlier epochs in a roster.
pub(super) const MAX_EPOCHS: usize = 24;
