//! Runs the replicas of the log in step with the cluster, under the same faults, and passes their answers on.

use consensus::simulation::Traffic as LogTraffic;
use consensus::{Answer, Config, Log, Outcome, Record, Role};
use homes::Version;
use model::TenantId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::cluster::{Cluster, GENERATORS, NODES};
use super::network::Traffic;
use super::{Bug, trace};

/// The delay of each message of the log: about the average of the other calls.
const DELAY_MS: u64 = 25;
/// The limit of the log in bytes. It is so small that most runs compact it, and send snapshots.
const LOG_BYTES: usize = 4 << 10;

/// How the generators of a run agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Log,
    /// They start on the old voting, and an operator asks for the log at any time.
    Switch,
    OldVoting,
}

impl Protocol {
    pub(super) fn of(seed: u64) -> Self {
        match xxh3_64_with_seed(b"protocol", seed) % 10 {
            0 => Self::OldVoting,
            1 | 2 => Self::Switch,
            _ => Self::Log,
        }
    }

    /// Returns the one that `SPANMILL_SIMULATION_PROTOCOL` selects for all runs.
    pub(super) fn selected() -> Option<Self> {
        match &*std::env::var("SPANMILL_SIMULATION_PROTOCOL").ok()? {
            "log" => Some(Self::Log),
            "switch" => Some(Self::Switch),
            "old" => Some(Self::OldVoting),
            other => panic!("the protocol must be log, switch or old, not {other}"),
        }
    }
}

impl Cluster {
    pub(super) fn start_replica(&mut self, number: usize) -> Option<Log> {
        let role = match GENERATORS.contains(&number) {
            true => Role::Generator,
            false => Role::Witness,
        };
        let mut config = Config::new(self.nodes[number].id.clone(), role);
        if self.cpus.is_empty() {
            config.log_bytes = LOG_BYTES;
        }
        (self.options.protocol != Protocol::OldVoting).then(|| self.replicas.start(config))
    }

    /// Runs the replicas up to the present time.
    pub(super) fn advance_replicas(&mut self) {
        trace::enter(self.now_ms, None);
        self.copy_faults();
        self.replicas.advance_to(self.now_ms);
        for number in GENERATORS {
            let Some(homes) = self.nodes[number].running().and_then(|it| it.homes.clone()) else {
                continue;
            };
            trace::enter(self.now_ms, Some(number));
            self.charge_replica(number);
            homes.handle_log_answers(self.now(), |tenant, answer| {
                tracing::trace!(%tenant, ?answer, "log");
                self.charge_command(number);
                if let Some(answer) = answer {
                    self.note_claim(tenant, answer);
                    answer
                        .record
                        .iter_mut()
                        .for_each(|it| self.spoil_record(it));
                }
            });
        }
    }

    fn copy_faults(&mut self) {
        for node in &mut self.nodes {
            let faults = (node.process.as_ref().map(|_| node.is_frozen), node.disk);
            if node.replica_faults.replace(faults) != Some(faults) {
                self.replicas.set_disk(&node.id, node.disk);
                match faults.0 {
                    Some(is_frozen) => self.replicas.set_paused(&node.id, is_frozen),
                    None => self.replicas.crash(&node.id),
                }
            }
        }
        let connecting = self
            .connected_ms
            .iter()
            .filter(|(_, at)| **at > self.now_ms);
        let connecting = connecting.map(|((from, to), _)| (Traffic::Requests, *from, *to));
        let cuts = Vec::from_iter(self.cuts.iter().copied().chain(connecting));
        if cuts != self.replica_cuts {
            let id = |number: usize| self.nodes[number].id.clone();
            let named = cuts.iter().filter_map(|(traffic, from, to)| match traffic {
                Traffic::Gossip => None,
                Traffic::Requests => Some((LogTraffic::Requests, id(*from), id(*to))),
                Traffic::Answers => Some((LogTraffic::Answers, id(*from), id(*to))),
            });
            self.replicas.set_cuts(named);
            self.replica_cuts = cuts;
        }
        // A replica has a thread of its own, but each call waits once in the queue of its receiver.
        let backlog_ms = GENERATORS.map(|it| self.backlog_ms(it)).fold(0, u64::max);
        // A call has two messages.
        self.replicas.set_network(
            DELAY_MS + self.delay_ms + backlog_ms / 2,
            self.loss_percent / 2,
        );
    }

    /// Returns the voters, as the first running generator knows them.
    pub(super) fn voters(&self) -> Vec<usize> {
        let process = GENERATORS
            .into_iter()
            .find_map(|it| self.nodes[it].running());
        let voter = &process.unwrap().voter;
        let ids = match voter.log().filter(|_| voter.is_on_log()) {
            Some(log) => log.status().voters().map(|it| it.name.clone()).collect(),
            None => voter.view().voters.clone(),
        };
        Vec::from_iter((0..NODES).filter(|it| ids.contains(&self.nodes[*it].id)))
    }

    /// Returns a node that takes itself for the leader of the log.
    pub(super) fn leader(&self) -> Option<usize> {
        (0..NODES).find(|number| {
            let process = self.nodes[*number].running();
            process.is_some_and(|it| it.voter.log_report().leader_term.is_some())
        })
    }

    fn note_claim(&mut self, tenant: &TenantId, answer: &Answer) {
        if let (Outcome::Accepted, Some(record)) = (answer.outcome(), &answer.record) {
            self.claims.insert(tenant.clone(), record.clone());
            self.note_lost_state(tenant);
        }
    }

    /// Notes if a candidate needs a state that neither its writer nor the holder of its copy still has. On the log,
    /// faults of less than a minute have no other way to reset counters.
    pub(super) fn note_lost_state(&mut self, tenant: &TenantId) {
        let Some(confirmed) = self.claims.get(tenant).and_then(|it| it.confirmed.as_ref()) else {
            return;
        };
        let version = Version {
            term: confirmed.term,
            number: confirmed.collection.number,
        };
        let (mut is_needed, mut has_survived) = (false, false);
        for node in &self.nodes {
            let homes = node.process.as_ref().and_then(|it| it.homes.as_ref());
            let Some(entry) = homes.and_then(|it| it.state.entries.get(tenant)) else {
                continue;
            };
            let machine = &entry.lock().machine;
            let mut sources = confirmed
                .collection
                .holder
                .iter()
                .chain([&confirmed.writer]);
            let newest = machine.newest_state().map(|it| it.mark.version);
            is_needed |= machine.is_claiming();
            has_survived |=
                sources.any(|id| *id == node.id) && (machine.is_home() || newest >= Some(version));
        }
        self.has_lost_a_state |= is_needed && !has_survived;
    }

    /// Returns whether crashes explain a reset. The old voting also needs the memory of most voters.
    pub(super) fn may_have_lost_a_state(&self) -> bool {
        self.has_lost_a_state || self.options.protocol != Protocol::Log
    }

    fn spoil_record(&self, record: &mut Record) {
        match (self.options.bug, &mut record.confirmed) {
            (Some(Bug::TrustsTheTimeInTheBody), _) => record.last_sample_ms = 0,
            (Some(Bug::IgnoresDeletions), _) => record.first_term = 0,
            (Some(Bug::IgnoresReservations), Some(it)) => {
                it.collection.reserved_ms = it.collection.reserved_ms.min(1);
            }
            _ => {}
        }
    }
}
