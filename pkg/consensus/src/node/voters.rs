//! The leader's reconciliation loop for the voters: it adds learners, promotes them, and hands over the leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::type_config::TypeConfigExt as _;
use openraft::{ChangeMembers, RaftMetrics};

use super::Replica;
use crate::config::{SEAT_TIME, TICK, VOTER_ABSENCE};
use crate::gossip::{LogIdentity, Member, Standing};
use crate::host::Host;
use crate::log::Shared;
use crate::raft_types::{Instant, LogId, Types};
use crate::seats::{self, Candidate};
use crate::wire::Peer;

/// How well a replica keeps up. Heartbeats alone would not show a disk that hangs.
struct Progress<H: Host> {
    /// The last time at which it had answered and flushed its goal, or at which the leader first saw it.
    since: Instant<H>,
    /// The last committed entry at that time.
    goal: Option<LogId>,
    has_caught_up: bool,
}

#[derive(Debug)]
enum Step {
    Change(ChangeMembers<u64, Peer>),
    HandOver(u64),
}

/// Reconciles the voters whenever the replica leads. It never returns.
pub(super) async fn maintain<H: Host>(shared: &Shared, replica: &Replica<H>) {
    let mut progress = BTreeMap::new();
    loop {
        Types::<H>::sleep(TICK).await;
        if !replica.is_leader() {
            progress.clear();
            continue;
        }
        let metrics = replica.metrics();
        observe(&mut progress, &metrics, replica.patience());
        let members = shared.discovery.lock().members.clone();
        let candidates = candidates(&members, replica.network.log, &progress, &metrics);
        let Some(step) = next_step(&candidates, &progress, &metrics) else {
            continue;
        };
        tracing::debug!(?step, "changing the voters or the leader of the log");
        let running = async {
            match step {
                // Removed voters stay as learners at first, so that they learn of their removal.
                Step::Change(change) => {
                    replica.raft.change_membership(change, true).await.map(drop)
                }
                Step::HandOver(to) => Ok(replica.raft.trigger().transfer_leader(to).await?),
            }
        };
        if let Some(Err(error)) = Types::<H>::cancellable_by(running, replica.next_election()).await
        {
            tracing::debug!(%error, "the change has failed, and will be retried");
        }
    }
}

fn observe<H: Host>(
    progress: &mut BTreeMap<u64, Progress<H>>,
    metrics: &RaftMetrics<Types<H>>,
    patience: Duration,
) {
    let start = |has_caught_up| Progress {
        since: Types::<H>::now(),
        goal: metrics.local_committed,
        has_caught_up,
    };
    progress.retain(|id, _| metrics.membership_config.get_node(id).is_some());
    for (id, _) in metrics.membership_config.nodes() {
        let progress = progress.entry(*id).or_insert_with(|| start(false));
        let answered = metrics.heartbeat.as_ref().and_then(|it| *it.get(id)?);
        let answers =
            *id == metrics.id || answered.is_some_and(|at| at.into_inner().elapsed() < patience);
        if answers && matched(metrics, *id) >= progress.goal {
            *progress = start(true);
        }
    }
}

/// Returns the present voters and learners, and the nodes that gossip offers.
fn candidates<H: Host>(
    members: &[Member],
    log: LogIdentity,
    progress: &BTreeMap<u64, Progress<H>>,
    metrics: &RaftMetrics<Types<H>>,
) -> Vec<Candidate> {
    let offer =
        |it: &Member| Candidate::offered_by(it).filter(|_| it.announcement.log == Some(log));
    let membership = &metrics.membership_config;
    let known = membership.nodes().map(|(id, peer)| {
        let member = members.iter().find(|it| it.name == peer.name);
        let has_seat = membership.voter_ids().any(|it| it == *id);
        let silence = progress
            .get(id)
            .map(|it| it.since.elapsed())
            .unwrap_or_default();
        let is_replaced =
            member.and_then(offer).is_some_and(|it| it.id != *id) && !is_current(progress, *id);
        let standing = match member.map_or(Standing::Absent, |it| it.standing) {
            Standing::Gone => Standing::Gone,
            _ if is_replaced || silence >= VOTER_ABSENCE => Standing::Gone,
            Standing::Absent if !has_seat => Standing::Gone,
            _ if silence >= SEAT_TIME => Standing::Absent,
            Standing::Leaving => Standing::Leaving,
            // A voter that answers keeps its seat, even if its gossip does not arrive.
            Standing::Present | Standing::Absent => Standing::Present,
        };
        Candidate {
            id: *id,
            peer: member
                .and_then(offer)
                .map_or_else(|| peer.clone(), |it| it.peer),
            has_seat,
            standing,
        }
    });
    let offered = members
        .iter()
        .filter_map(offer)
        .filter(|it| membership.get_node(&it.id).is_none());
    known.chain(offered).collect()
}

fn next_step<H: Host>(
    candidates: &[Candidate],
    progress: &BTreeMap<u64, Progress<H>>,
    metrics: &RaftMetrics<Types<H>>,
) -> Option<Step> {
    let membership = &metrics.membership_config;
    if membership.log_id() != metrics.committed_membership_config.log_id() {
        return None;
    }
    if let [_, next] = membership.get_joint_config().as_slice() {
        // An earlier leader has left this change half done.
        return Some(Step::Change(ChangeMembers::ReplaceAllVoters(next.clone())));
    }
    let voters = seats::assign(candidates);
    let chosen = || candidates.iter().filter(|it| voters.contains(&it.id));
    let is_known = |it: &Candidate| membership.get_node(&it.id).is_some();

    // A witness must be able to win an election, because it may have entries that the surviving generator lacks.
    let fit = || {
        chosen().filter(|it| it.has_seat && it.standing == Standing::Present && !it.peer.is_witness)
    };
    let is_ready =
        |id: &u64| is_current(progress, *id) && matched(metrics, *id) >= metrics.local_committed;
    if !fit().any(|it| it.id == metrics.id)
        && let Some(successor) = fit().map(|it| it.id).find(is_ready)
    {
        return Some(Step::HandOver(successor));
    }

    let learners: BTreeMap<_, _> = chosen()
        .filter(|it| !is_known(it))
        .map(|it| (it.id, it.peer.clone()))
        .collect();
    if !learners.is_empty() {
        return Some(Step::Change(ChangeMembers::AddNodes(learners)));
    }

    // A change cannot be undone before it is committed, and that needs a majority of the new voters.
    let can_commit = chosen().all(|it| it.has_seat || is_current(progress, it.id))
        && 2 * chosen().filter(|it| is_current(progress, it.id)).count() > voters.len();
    if can_commit && voters != membership.voter_ids().collect() {
        return Some(Step::Change(ChangeMembers::ReplaceAllVoters(voters)));
    }

    // A learner that gossips but does not keep up stays, because it would otherwise be chosen again at once.
    let spare = candidates.iter().filter(|it| {
        is_known(it) && !it.has_seat && !voters.contains(&it.id) && it.standing != Standing::Absent
    });
    let spare: BTreeSet<_> = spare.map(|it| it.id).collect();
    (!spare.is_empty()).then_some(Step::Change(ChangeMembers::RemoveNodes(spare)))
}

fn is_current<H: Host>(progress: &BTreeMap<u64, Progress<H>>, id: u64) -> bool {
    progress
        .get(&id)
        .is_some_and(|it| it.has_caught_up && it.since.elapsed() < TICK)
}

/// Returns the last entry that a replica has flushed.
fn matched<H: Host>(metrics: &RaftMetrics<Types<H>>, id: u64) -> Option<LogId> {
    *metrics.replication.as_ref()?.get(&id)?
}
