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
/// How long tenants wait for an absent generator without which their counters would start at 0: a pause or a restart
/// of a minute, and the time to join again.
pub const RETURN_TIME: Duration = Duration::from_secs(70);
/// How long a home's spool must have had undelivered samples to be a backlog, for which candidates wait [`RETURN_TIME`].
pub const BACKLOG_TIME: Duration = Duration::from_secs(10);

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
/// How long a copy is kept if its home sends no other one: three of the longest collection intervals. A home
/// renews it after a third of this time.
pub(crate) const COPY_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How long a generator remembers its decision on increments. Their sender repeats them for at most half as long,
/// also across restarts.
pub(crate) const RECEIPT_LIFETIME: Duration = Duration::from_secs(48 * 60 * 60);

/// The largest lead of another clock that counts, in milliseconds. A node that is further off writes nothing.
pub const MAX_CLOCK_LEAD_MS: i64 = 30_000;
/// The change of that lead from which it is stored again, in milliseconds.
pub(crate) const CLOCK_LEAD_STEP_MS: u64 = 100;

/// The lowest term of a log, as a multiple of its number. So terms rise even if no generator remembers the last one.
pub(crate) const TERMS_PER_EPOCH: u64 = 1 << 20;
/// The number of earlier homes in the ancestry of a state.
pub(crate) const MAX_ANCESTORS: usize = 32;
/// The number of ended terms whose counts a generator keeps for a tenant.
pub(crate) const MAX_TENURES: usize = 4;
/// The number of waiting increments from which a helper relays no others.
pub(crate) const MAX_RELAYED: usize = 32;
