//! All limits of time and memory. No time decides whether a sample may be written, only how soon.

use std::time::Duration;

/// The time between two heartbeats to a generator, unless there is news.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);
/// The longest time for which a voter does not call a generator that has no seat.
pub(crate) const RESTING_TIME: Duration = Duration::from_secs(4);
/// The longest time for which a generator without a seat and without news does not review its links.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_secs(2);
/// The time without an answer after which a generator is out of reach.
pub(crate) const SILENCE: Duration = Duration::from_secs(2);
/// The time after a start or a regained quorum in which the remaining generators answer.
pub(crate) const SETTLING: Duration = Duration::from_millis(600);
/// The delay of a proposal for each generator that may make the same one and has a lower id.
pub(crate) const PROPOSAL_DELAY: Duration = Duration::from_millis(300);
/// The longest time for one phase of a proposal. Voters write to their disks, which may be slow.
pub(crate) const MAX_PROPOSAL_TIME: Duration = Duration::from_secs(8);
/// The time for which a voter must be out of reach before it loses its seat, if three voters remain.
pub(crate) const SEAT_TIME: Duration = Duration::from_secs(10);
/// The time for which one of only three voters must be out of reach before it loses its seat.
pub(crate) const VOTER_ABSENCE: Duration = Duration::from_secs(10 * 60);
/// How long tenants wait for an absent generator without which their counters would start at 0: a pause or a restart
/// of a minute, and the time to join again.
pub const RETURN_TIME: Duration = Duration::from_secs(70);
/// How long a home's spool must have had undelivered samples to be a backlog, for which voters wait [`RETURN_TIME`].
pub const BACKLOG_TIME: Duration = Duration::from_secs(10);
/// How long a generator must lack a quorum before it writes fallback series. Restarts and changes of voters take less.
pub const FALLBACK_DELAY: Duration = Duration::from_secs(30);
/// The longest duration of an epoch. Votes can only be deleted when their epoch is old.
pub(crate) const EPOCH_DURATION: Duration = Duration::from_secs(60 * 60);

/// The timeout of a call with a copy.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of a claim. Its answers have whole states.
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of all other calls.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a failed request is repeated.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The pause after a generator has refused to give or take a tenant.
pub(crate) const REFUSAL_PAUSE: Duration = Duration::from_secs(5);
/// How long a generator with a quorum waits for further answers, and a collection for an agreed move.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);
/// How long it waits for a reachable generator without which counters would start at 0: two lost claims. The
/// time for their states is added.
pub(crate) const STATE_PATIENCE: Duration = Duration::from_secs(25);
/// The time between two increments of a helper.
pub(crate) const INCREMENTS_INTERVAL: Duration = Duration::from_secs(1);
/// How long counts wait for a home before their helper tries to become it.
pub(crate) const HOMELESS_TIME: Duration = Duration::from_secs(3);
/// How long increments wait for the answer of a generator that may have them.
pub(crate) const DOUBT_TIME: Duration = Duration::from_secs(60 * 60);
/// How long a copy is kept if its home sends no other one: three of the longest collection intervals.
pub(crate) const COPY_LIFETIME: Duration = Duration::from_secs(15 * 60);

/// The largest lead of another clock that counts, in milliseconds. A node that is further off writes nothing.
pub const MAX_CLOCK_LEAD_MS: i64 = 30_000;
/// The change of that lead from which it is stored again, in milliseconds.
pub(crate) const CLOCK_LEAD_STEP_MS: u64 = 100;
/// The step of the bound for sample times, in milliseconds. Each one is a write to disk, and a crash can leave as much
/// of a gap unfilled.
pub(crate) const SAMPLE_BOUND_STEP_MS: i64 = 2_000;

/// The number of voters in a cluster of at least as many generators. Any two may fail, or one of three zones.
pub(crate) const MAX_VOTERS: usize = 5;
/// The number of voters below which absent ones keep their seats.
pub(crate) const MIN_VOTERS: usize = 3;
/// The number of earlier epochs in a roster.
pub(crate) const MAX_EPOCHS: usize = 24;
/// The number of earlier homes in the ancestry of a state.
pub(crate) const MAX_ANCESTORS: usize = 32;
/// The number of ended terms whose counts a generator keeps for a tenant.
pub(crate) const MAX_TENURES: usize = 4;
/// The number of waiting increments from which a helper relays no others.
pub(crate) const MAX_RELAYED: usize = 32;
