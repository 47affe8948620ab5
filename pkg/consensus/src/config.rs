//! Settings, and all limits of time and memory. No time decides whether a sample may be written, only how soon.

use std::time::Duration;

use crate::host::Role;

/// The largest encoded proposal, in bytes: several thousand commands.
pub const MAX_PROPOSAL_BYTES: usize = 512 << 10;
/// The size from which the table takes no new tenant, in bytes. It decides outcomes, so all replicas need the same.
pub(crate) const MAX_TABLE_BYTES: usize = 64 << 20;
/// The number of voters in a cluster of at least as many generators. Any two may fail, or one of three zones.
pub(crate) const MAX_VOTERS: usize = 5;
/// The number of voters below which absent ones keep their seats.
pub(crate) const MIN_VOTERS: usize = 3;

/// The time between heartbeats, between attempts of a proposal, and between reviews of voters and log size.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// The leader's lease, after which an election starts. A slower round trip to most voters stops all commits.
pub(crate) const LEASE: Duration = Duration::from_secs(2);
/// The timeout of calls and proposals. It is long because they wait for disks, and no failover waits for it.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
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
    /// The size of the entries from which a leader delays proposals, in bytes. Compaction starts at half of it.
    pub log_bytes: usize,
    /// The disk space that a generator allocates before it votes, in bytes. The file grows beyond it if it must.
    pub reserved_bytes: u64,
}

impl Config {
    /// Returns settings whose reserved space is enough for 100,000 tenants.
    pub fn new(name: String, role: Role) -> Self {
        Self {
            name,
            role,
            log_bytes: 16 << 20,
            reserved_bytes: 128 << 20,
        }
    }
}

/// Returns the settings of openraft.
pub(crate) fn raft_config() -> openraft::Config {
    let (tick, lease) = (TICK.as_millis() as u64, LEASE.as_millis() as u64);
    openraft::Config {
        heartbeat_interval: tick,
        election_timeout_min: 2 * tick,
        election_timeout_max: lease,
        install_snapshot_timeout: CALL_TIMEOUT.as_millis() as u64,
        // Otherwise a voter that was cut off or removed would depose a working leader.
        enable_pre_vote: Some(true),
        // Otherwise the heartbeats of a leader that gets no answers would prevent every election.
        quorum_loss_probe_interval: Some(2 * lease),
        // openraft's policies count entries, whose sizes differ too much. `Node::compact` counts bytes.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::from(u32::MAX),
        api_channel_size: Some(64),
        ..openraft::Config::default()
    }
}
