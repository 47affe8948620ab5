//! Settings, and all limits of time and memory. No time decides whether a sample may be written, only how soon.

use std::time::Duration;

use crate::gossip::Role;

/// The largest call between nodes, in bytes: a snapshot of a full table.
pub const MAX_CALL_BYTES: usize = 2 * MAX_TABLE_BYTES;
/// The size from which a proposal takes no further command, in bytes: about a thousand commands.
pub(crate) const BATCH_BYTES: usize = 64 << 10;
/// The size from which an append takes no further entry, and the largest proposal that a leader takes, in bytes.
pub(crate) const APPEND_BYTES: usize = 512 << 10;
/// The disk space without which a generator does not vote, in bytes.
pub(crate) const REQUIRED_BYTES: u64 = 1 << 20;
/// The size from which the table takes no new tenant, in bytes. It decides outcomes, so all replicas need the same.
pub(crate) const MAX_TABLE_BYTES: usize = 64 << 20;
/// The number of voters in a cluster of at least as many generators. Any two may fail, or one of three zones.
pub(crate) const MAX_VOTERS: usize = 5;
/// The number of voters below which absent ones keep their seats.
pub(crate) const MIN_VOTERS: usize = 3;

/// The time between heartbeats, and between pings. They cross zones even in an idle cluster.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);
/// The time between attempts of a proposal, and between reviews of voters and log size.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// The silence after which a voter suspects its leader, if round trips are fast.
pub(crate) const SILENCE: Duration = Duration::from_secs(2);
/// The time for which a leader takes proposals without an answer of most voters. It must cover two round trips.
pub(crate) const LEASE: Duration = Duration::from_secs(8);
/// The time between a generator's proposals for each node of the cluster, up to a tick. It bounds the leader's calls.
pub(crate) const PACE: Duration = Duration::from_millis(1);
/// The time between proposals, and between their attempts, while the proposer or the leader is short of CPU.
pub(crate) const SLOW_PACE: Duration = Duration::from_secs(1);
/// The number of hours for which the table keeps an unused record. All replicas need the same.
pub(crate) const RECORD_HOURS: u64 = 24;
/// The timeout of calls and proposals. It is long because they wait for disks, and no failover waits for it.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause between two elections, as a multiple of the time that the flush of a vote has taken.
pub(crate) const FLUSHES_PER_ELECTION: u32 = 4;
/// The time for which a voter must be silent or behind before it loses its seat, if three voters remain.
pub(crate) const SEAT_TIME: Duration = Duration::from_secs(10);
/// The same time for one of the last three voters.
pub(crate) const VOTER_ABSENCE: Duration = Duration::from_secs(10 * 60);
/// The pause before a log that has failed is opened again.
pub(crate) const REOPEN_PAUSE: Duration = Duration::from_secs(2);

/// The settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's id in the ring.
    pub name: String,
    /// Its role, which decides whether its log is on disk.
    pub role: Role,
    /// The limit of the entries while the table is smaller, in bytes. Compaction starts at half of it.
    pub log_bytes: usize,
}

impl Config {
    /// Returns the default settings.
    pub fn new(name: String, role: Role) -> Self {
        Self {
            name,
            role,
            log_bytes: 128 << 10,
        }
    }
}

/// Returns the disk space to allocate for a table of this size, in bytes.
///
/// Two snapshots and the entries take up to four times the table, and redb grows by doubling. The constant part lets a
/// small cluster gain tenants while its disks are full.
pub(crate) fn reserved_bytes(table_bytes: usize) -> u64 {
    (4 + ((8 * table_bytes as u64) >> 20)) << 20
}

/// Returns the settings of openraft.
pub(crate) fn raft_config() -> openraft::Config {
    let (tick, lease) = (TICK.as_millis() as u64, LEASE.as_millis() as u64);
    openraft::Config {
        heartbeat_interval: HEARTBEAT_INTERVAL.as_millis() as u64,
        election_timeout_min: 2 * tick,
        election_timeout_max: lease,
        install_snapshot_timeout: CALL_TIMEOUT.as_millis() as u64,
        // The failure detector starts elections, with pre-votes.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // openraft's policies count entries, whose sizes differ too much. `Replica::compact` counts bytes.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::from(u32::MAX),
        api_channel_size: Some(64),
        ..openraft::Config::default()
    }
}
