//! Finds the cluster's log, its leader and its voters in gossip and in the node's own replica. It has no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::config::{Config, SEAT_TIME, SILENCE};
use crate::gossip::{Announcement, Founding, LogIdentity, Member, Role, Standing};
use crate::seats::{self, Candidate};
use crate::status::{Seat, Status};
use crate::wire::{Identity, LogId, Membership, Peer, Seats, Voters};

#[derive(Default)]
pub(crate) struct Discovery {
    name: String,
    is_witness: bool,
    /// Whether the file has been read once.
    is_loaded: bool,
    /// The random number of the last plan.
    nonce: u64,
    pub(crate) members: Arc<[Member]>,
    pub(crate) status: Arc<Status>,
    /// The newest known voters of the log.
    pub(crate) seats: Option<Seats>,
    /// The node's Raft id, while its file is open.
    replica: Option<u64>,
    /// The time since the log had a leader, or was read from the file.
    leaderless: Duration,
}

/// What the node's replica knows.
pub(crate) struct Report {
    pub(crate) log: LogIdentity,
    /// The term and name of a leader with which it is in contact.
    pub(crate) leader: Option<(u64, String)>,
    pub(crate) seats: Option<Seats>,
    pub(crate) lag: BTreeMap<u64, u64>,
    pub(crate) log_bytes: usize,
}

impl Discovery {
    pub(crate) fn new(config: &Config, nonce: u64) -> Self {
        Self {
            name: config.name.clone(),
            is_witness: config.role == Role::Witness,
            nonce,
            ..Self::default()
        }
    }

    /// Takes note of the contents of the file.
    pub(crate) fn opened(&mut self, identity: &Identity, seats: Option<Seats>) {
        let is_replaced = |stored| self.status.log.is_some_and(|it| it.replaces(stored));
        if !self.is_loaded && !identity.log.is_none_or(is_replaced) {
            self.follow(identity.log, seats);
            self.leaderless = Duration::ZERO;
        }
        (self.replica, self.is_loaded) = (Some(identity.replica), true);
        Arc::make_mut(&mut self.status).failure = None;
    }

    pub(crate) fn failed(&mut self, reason: String) {
        self.replica = None;
        Arc::make_mut(&mut self.status).failure = Some(reason);
    }

    pub(crate) fn plan(&mut self, now_ms: i64) -> Option<Founding> {
        let generators = || self.members.iter().filter(|it| it.is_present_generator());
        let ready = generators().filter(|it| it.announcement.replica.is_some());
        if 2 * ready.count() <= generators().count() {
            return None;
        }
        let candidates: Vec<_> = self
            .members
            .iter()
            .filter_map(Candidate::offered_by)
            .collect();
        let ids = seats::assign(&candidates);
        let chosen = candidates.into_iter().filter(|it| ids.contains(&it.id));
        let membership = Membership {
            peers: chosen.map(|it| (it.id, it.peer)).collect(),
            voters: vec![Voters {
                ids: ids.into_iter().collect(),
            }],
        };
        let known = self
            .members
            .iter()
            .filter(|it| it.role == Role::Generator)
            .filter_map(|it| it.announcement.log);
        let own = self.status.log;
        let related = known.filter(|it| own.is_none_or(|own| own.lineage() == it.lineage()));
        let last = related.chain(own).max_by_key(|it| it.rank());
        // Two plans with different voters must not have the same identity.
        self.nonce = self.nonce.wrapping_add(1);
        let log = LogIdentity {
            generation: last.map_or(0, |it| it.generation.saturating_add(1)),
            founded_ms: now_ms,
            nonce: last.map_or(self.nonce, |it| {
                (it.lineage() << 32) + self.nonce % (1 << 32)
            }),
        };
        Some(Founding { log, membership })
    }

    /// Returns whether the log has changed.
    pub(crate) fn adopt(&mut self, founding: &Founding) -> bool {
        let is_later = Some(founding.log.generation) > self.status.log.map(|it| it.generation);
        if is_later {
            let seats = Seats {
                entry: LogId::default(),
                membership: founding.membership.clone(),
            };
            self.follow(Some(founding.log), Some(seats));
        }
        is_later
    }

    /// Updates the status.
    pub(crate) fn review(&mut self, elapsed: Duration, report: Option<Report>) {
        self.leaderless += elapsed;
        let members = self.members.clone();
        let is_news = |it: &Announcement| it.seats.is_some() || it.log != self.status.log;
        let others: Vec<_> = members
            .iter()
            .filter(|it| is_news(&it.announcement) && it.name != self.name)
            .collect();
        self.choose_log(&others);
        let log = self.status.log;
        let report = report.as_ref().filter(|it| Some(it.log) == log);
        let others = || others.iter().filter(|it| it.announcement.log == log);

        let own = report.and_then(|it| {
            it.leader
                .as_ref()
                .map(|(term, name)| (*term, name, &it.seats))
        });
        let announced =
            others().filter_map(|it| Some((it.leader_term()?, &it.name, &it.announcement.seats)));
        let leader = announced.chain(own).max_by_key(|it| it.0);
        // The newest entry may have been overwritten, so the word of a leader goes first.
        let seats = leader.and_then(|it| it.2.as_ref()).or_else(|| {
            let all = others()
                .map(|it| &it.announcement.seats)
                .chain(report.map(|it| &it.seats));
            all.chain([&self.seats]).flatten().max_by_key(|it| it.entry)
        });
        if seats != self.seats.as_ref() {
            self.seats = seats.cloned();
        }
        if leader.is_some() {
            self.leaderless = Duration::ZERO;
        }
        self.status = Arc::new(Status {
            log,
            leader: leader.map(|it| it.1.clone()),
            term: leader.map_or(self.status.term, |it| it.0),
            seats: self.list_seats(report),
            is_lost: leader.is_none() && self.is_lost(),
            log_bytes: report.map_or(0, |it| it.log_bytes),
            failure: self.status.failure.clone(),
        });
    }

    pub(crate) fn announcement(&self) -> Announcement {
        // While there is a leader, a change of the voters does not change the gossip of hundreds of other nodes.
        let tells_seats =
            self.leaderless >= SEAT_TIME || self.status.seats.iter().any(|it| it.name == self.name);
        Announcement {
            log: self.status.log,
            replica: self.replica,
            leader_term: self.leads().then_some(self.status.term),
            seats: self.seats.as_ref().filter(|_| tells_seats).cloned(),
        }
    }

    pub(crate) fn has_handed_over(&self) -> bool {
        let (Some(own), Some(Seats { membership, .. })) = (self.replica, &self.seats) else {
            return true;
        };
        let mut candidates: Vec<_> = self
            .members
            .iter()
            .filter_map(Candidate::offered_by)
            .collect();
        let has_successor = candidates
            .iter()
            .any(|it| it.id != own && it.standing == Standing::Present && !it.peer.is_witness);
        if !has_successor || self.leaderless > SILENCE || !membership.peers.contains_key(&own) {
            return true;
        }
        for (id, peer) in membership
            .peers
            .iter()
            .filter(|it| membership.is_voter(*it.0))
        {
            match candidates.iter_mut().find(|it| it.id == *id) {
                Some(candidate) => candidate.has_seat = true,
                None => candidates.push(Candidate {
                    id: *id,
                    peer: peer.clone(),
                    has_seat: true,
                    standing: Standing::Absent,
                }),
            }
        }
        let loses_seat = membership.is_voter(own) && !seats::assign(&candidates).contains(&own);
        self.status.leader.is_some() && !self.leads() && !loses_seat
    }

    /// Follows the best of the logs that meet and are not replaced: the working one with most voters, or else the one of
    /// the highest rank.
    fn choose_log(&mut self, others: &[&Member]) {
        // Only generators keep a log alive. If all are replaced, the distributors must not hold on to the old one.
        let running = others
            .iter()
            .filter(|it| it.standing != Standing::Absent && it.role == Role::Generator);
        let logs = running.filter_map(|it| {
            let size = count_voters(it.announcement.seats.as_ref());
            Some((it.announcement.log?, it.leader_term().map(|_| size)))
        });
        let is_kept = |log: &LogIdentity| {
            !self.is_witness || self.leaderless < SILENCE || logs.clone().any(|it| it.0 == *log)
        };
        // An election, a restart or slow disks must not hand the cluster to a stray node.
        let works = self.leaderless < SEAT_TIME || self.most_voters_run();
        let size = works.then(|| count_voters(self.seats.as_ref()));
        let own = self.status.log.filter(is_kept).map(|it| (it, size));
        let mut logs: Vec<_> = logs.chain(own).collect();
        logs.dedup();
        let best = logs
            .iter()
            .copied()
            .filter(|(log, _)| !logs.iter().any(|it| it.0.replaces(*log)))
            .max_by_key(|(log, size)| (*size, log.rank()));
        if let Some((log, _)) = best.filter(|it| Some(it.0) != self.status.log) {
            self.follow(Some(log), None);
        }
    }

    fn follow(&mut self, log: Option<LogIdentity>, seats: Option<Seats>) {
        (self.seats, self.leaderless) = (seats, SEAT_TIME);
        self.status = Arc::new(Status {
            log,
            seats: self.list_seats(None),
            failure: self.status.failure.clone(),
            ..Status::default()
        });
    }

    fn leads(&self) -> bool {
        self.status.leader.as_ref() == Some(&self.name)
    }

    fn list_seats(&self, report: Option<&Report>) -> Vec<Seat> {
        let Some(Seats { membership, .. }) = &self.seats else {
            return Vec::new();
        };
        let seats = membership.peers.iter().map(|(id, peer)| Seat {
            name: peer.name.clone(),
            is_voter: membership.is_voter(*id),
            is_witness: peer.is_witness,
            lag: report.and_then(|it| it.lag.get(id).copied()),
        });
        let mut seats: Vec<_> = seats.collect();
        // A node that has lost its log has two ids until the old one is removed.
        seats.sort_by(|a, b| (&a.name, b.is_voter).cmp(&(&b.name, a.is_voter)));
        seats.dedup_by(|a, b| a.name == b.name);
        seats
    }

    fn most_voters_run(&self) -> bool {
        let runs = |id: u64, _: &Peer, member: Option<&Member>| {
            member.is_some_and(|it| {
                it.standing != Standing::Absent
                    && it.announcement.log == self.status.log
                    && it.announcement.replica.is_none_or(|replica| replica == id)
            })
        };
        self.is_quorum(runs) == Some(true)
    }

    fn is_lost(&self) -> bool {
        let may_vote = |id: u64, peer: &Peer, member: Option<&Member>| {
            let seen = member.map(|it| (it.standing, it.announcement.replica));
            match seen {
                None | Some((Standing::Absent, _)) => !peer.is_witness,
                Some((_, Some(replica))) => replica == id,
                Some((standing, None)) => standing != Standing::Gone,
            }
        };
        self.is_quorum(may_vote) == Some(false)
    }

    /// Returns whether the voters for which `counts` holds could elect a leader; `None` if the voters are unknown.
    fn is_quorum(&self, counts: impl Fn(u64, &Peer, Option<&Member>) -> bool) -> Option<bool> {
        let membership = &self.seats.as_ref()?.membership;
        let votes = |id: &&u64| {
            membership.peers.get(id).is_some_and(|peer| {
                let member = self.members.iter().find(|it| it.name == peer.name);
                counts(**id, peer, member)
            })
        };
        let mut sets = membership.voters.iter();
        Some(sets.all(|it| 2 * it.ids.iter().filter(votes).count() > it.ids.len()))
    }
}

impl Member {
    fn is_present_generator(&self) -> bool {
        self.standing == Standing::Present && self.role == Role::Generator
    }

    fn leader_term(&self) -> Option<u64> {
        self.announcement
            .leader_term
            .filter(|_| self.standing != Standing::Absent)
    }
}

fn count_voters(seats: Option<&Seats>) -> usize {
    let voters = seats.and_then(|it| it.membership.voters.last());
    voters.map_or(0, |it| it.ids.len())
}
