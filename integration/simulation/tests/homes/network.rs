//! A model of calls between nodes: they take time, get lost, and carry planted bugs.

use std::time::{Duration, Instant};

use bytes::Bytes;
use generator::Call;
use generator::simulation_access::Homes;
use homes::limits::CALL_TIMEOUT;
use homes::{Failure, Heartbeat};
use placement::Member;
use prost::Message as _;
use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswer, HomeAnswers, HomeOutcome, HomeRequests, TenantState};
use registry::{Limits, Registry, Snapshot, SnapshotHeader};

use super::Bug;
use super::cluster::Cluster;
use super::cpu;

/// The kinds of traffic that can fail separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    Gossip,
    Requests,
    Answers,
}

/// A call on its way.
#[derive(Debug)]
pub(super) struct InFlight {
    /// The number and incarnation of the caller.
    from: (usize, u64),
    to: usize,
    exchange: Exchange,
    sent: Instant,
    /// When the request arrives; `None` once it has, or is lost.
    arrives_ms: Option<u64>,
    /// Whether the request has entered the queue of the receiver's CPU.
    is_queued: bool,
    /// When the caller has the result, or gives up.
    ends_ms: u64,
    is_refused: bool,
}

/// Increments from a helper's spill file that a home has accepted.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AcceptedSpill {
    pub(super) home: usize,
    pub(super) spans: u64,
    /// The tenant, and the helper with its incarnation and sequence number. A retry has the same ones.
    id: (String, String, u64, u64),
}

/// A request, and its answer once that is on its way.
#[derive(Debug)]
enum Exchange {
    Tenants(Box<Call>, Option<Bytes>),
    Records(Box<streams::Call>, Option<streams::Response>),
    Heartbeat(Box<(Heartbeat, Option<Heartbeat>)>),
}

impl Exchange {
    fn work_us(&self) -> u64 {
        match self {
            Self::Tenants(call, _) => cpu::work_us(call),
            Self::Records(..) | Self::Heartbeat(_) => cpu::CALL_US,
        }
    }
}

impl Cluster {
    pub(super) fn passes(&self, traffic: Traffic, from: usize, to: usize) -> bool {
        from == to || !self.cuts.contains(&(traffic, from, to))
    }

    pub(super) fn send_heartbeats(&mut self, from: usize, heartbeats: Vec<(Member, Heartbeat)>) {
        for (to, heartbeat) in heartbeats {
            self.send(
                from,
                &to,
                heartbeat.timeout(),
                Exchange::Heartbeat(Box::new((heartbeat, None))),
            );
        }
    }

    fn send(&mut self, from: usize, to: &Member, timeout: Duration, exchange: Exchange) {
        let to = to.token_seed as usize;
        let connected_ms = self.connected_ms.get(&(from, to)).filter(|_| from != to);
        let connected_ms = connected_ms.copied().unwrap_or(0);
        let leaves_ms = self.work(from, || exchange.work_us());
        let arrives_ms = Some(leaves_ms.max(connected_ms) + self.random(0..60));
        self.calls.push(InFlight {
            from: (from, self.nodes[from].running().unwrap().member.incarnation),
            to,
            sent: self.now(),
            ends_ms: self.now_ms + timeout.as_millis() as u64,
            is_refused: false,
            is_queued: false,
            exchange,
            arrives_ms,
        });
    }

    /// Starts the new calls of all generators, and advances those in flight.
    pub(super) fn move_calls(&mut self) {
        for number in 0..self.nodes.len() {
            for call in self.read_topic(number) {
                let to = super::member(call.to.trim_start_matches("node-").parse().unwrap());
                self.send(
                    number,
                    &to,
                    2 * CALL_TIMEOUT,
                    Exchange::Records(Box::new(call), None),
                );
            }
            let homes = self.nodes[number]
                .running()
                .and_then(|process| process.homes.as_ref());
            for call in homes
                .map(|homes| take_calls(homes, self.now()))
                .unwrap_or_default()
            {
                self.send(
                    number,
                    &call.to.clone(),
                    call.timeout,
                    Exchange::Tenants(Box::new(call), None),
                );
            }
        }
        for mut call in std::mem::take(&mut self.calls) {
            if call.arrives_ms.is_some_and(|at| at <= self.now_ms)
                && !std::mem::replace(&mut call.is_queued, true)
            {
                call.arrives_ms = Some(self.work(call.to, || call.exchange.work_us()));
            }
            // The request waits in the socket of a frozen process.
            if !self.nodes[call.to].is_frozen
                && call.arrives_ms.take_if(|at| *at <= self.now_ms).is_some()
            {
                self.deliver(&mut call);
            }
            if self.nodes[call.from.0].is_frozen || self.now_ms < call.ends_ms {
                self.calls.push(call);
            } else {
                self.finish(call);
            }
        }
    }

    fn finish(
        &mut self,
        InFlight {
            from,
            to,
            exchange,
            sent,
            is_refused,
            ..
        }: InFlight,
    ) {
        let caller = self.nodes[from.0].running();
        let Some(caller) = caller.filter(|process| process.member.incarnation == from.1) else {
            return;
        };
        let mut failure = Failure {
            reason: String::new(),
            is_refused,
        };
        match exchange {
            Exchange::Tenants(call, answer) => {
                failure.is_refused |= self.options.bug == Some(Bug::RepeatsIncrementsInDoubt);
                caller
                    .homes
                    .as_ref()
                    .unwrap()
                    .finish(*call, answer.ok_or(failure), self.now());
            }
            Exchange::Records(call, response) => self.finish_records(from.0, *call, response),
            Exchange::Heartbeat(both) => {
                let due = caller.voter.answered(
                    &format!("node-{to}"),
                    sent,
                    both.1.ok_or(failure),
                    self.now(),
                );
                self.send_heartbeats(from.0, due);
            }
        }
    }

    fn deliver(&mut self, call: &mut InFlight) {
        if !self.passes(Traffic::Requests, call.from.0, call.to) {
            return;
        }
        // A lost heartbeat would look like a failure, which the planned changes with lost calls do not have.
        let loss_percent = if let Exchange::Tenants(..) | Exchange::Records(..) = call.exchange {
            self.loss_percent
        } else {
            0
        };
        let arrives = self.random(0..100) >= loss_percent / 2;
        let is_open = self.passes(Traffic::Answers, call.to, call.from.0);
        let returns = is_open && arrives && self.random(0..100) >= loss_percent;
        // Mostly the connection of a lost call is reset, otherwise it times out.
        if returns || is_open && self.random(0..10) > 0 {
            call.ends_ms = self.now_ms + self.random(0..60);
        }
        let node = &self.nodes[call.to];
        let process = node.running();
        match (process, &mut call.exchange) {
            _ if !arrives => {}
            (None, _) => call.is_refused = returns,
            (Some(process), Exchange::Heartbeat(both)) => {
                call.ends_ms += node.disk_ms * u64::from(both.0.has_motion());
                let answer = process.voter.answer(both.0.clone(), self.now());
                both.1 = returns.then_some(answer);
            }
            (Some(process), Exchange::Records(call, response)) => {
                *response =
                    Some(self.count_records(process.homes.as_ref().unwrap(), &call.request))
                        .filter(|_| returns);
            }
            (Some(process), Exchange::Tenants(call, answer)) => {
                let homes = process.homes.as_ref().unwrap();
                let answers = self.answer(homes, call);
                let message = HomeRequests::decode(&*call.message.concat()).unwrap();
                for spill in accepted_spills(node.number, &message, &answers) {
                    self.accepted_spills.entry(spill).or_insert(self.now_ms);
                }
                *answer = Some(answers).filter(|_| returns);
                self.requests[node.number] += message.requests.len();
                let sizes = message.requests.iter().map(|request| match &request.kind {
                    Some(Kind::Copy(state)) => state.registry.len(),
                    Some(Kind::Patch(patch)) => patch.frame.len(),
                    _ => 0,
                });
                self.largest_copy_bytes = sizes.fold(self.largest_copy_bytes, usize::max);
            }
        }
    }

    fn answer(&self, homes: &Homes, call: &Call) -> Bytes {
        let mut message = HomeRequests::decode(&*call.message.concat()).unwrap();
        let requests = message.requests.iter_mut();
        let faked: Vec<_> = requests
            .map(|request| self.spoil_request(&mut request.kind))
            .collect();
        let response = homes.answer(message.encode_to_vec().into(), self.now());
        let mut response = HomeAnswers::decode(&*response.unwrap().concat()).unwrap();
        for (answer, is_faked) in response.answers.iter_mut().zip(faked) {
            if is_faked {
                answer.set_outcome(HomeOutcome::Accepted);
                answer.memory = homes.internals().view().own.memory;
            }
            self.spoil_answer(answer);
        }
        response.encode_to_vec().into()
    }

    fn spoil_answer(&self, answer: &mut HomeAnswer) {
        // Bugs are planted in whole copies.
        answer.takes_patches &= self.options.bug.is_none();
        match self.options.bug {
            Some(Bug::StartsWithoutTheState) => answer.state = None,
            Some(Bug::ForgetsTheLastSampleTime | Bug::IgnoresMarks) => answer.mark = None,
            Some(Bug::ForgetsTheAncestry) if !answer.ancestry.is_empty() => answer.memory = 0,
            _ => {}
        }
        answer
            .state
            .iter_mut()
            .for_each(|state| self.spoil_state(state));
    }

    /// Plants the bug in a request. Returns whether it counts as accepted, whatever the answer is.
    fn spoil_request(&self, kind: &mut Option<Kind>) -> bool {
        match (self.options.bug, kind.as_mut().unwrap()) {
            (Some(Bug::SendsBeforeTheCopy), Kind::Copy(state))
                if state.version.unwrap().number % 2 == 0 =>
            {
                *kind = None;
                true
            }
            (Some(Bug::ConfirmsRejectedIncrements), Kind::Increments(_)) => true,
            (Some(Bug::IgnoresReservations), Kind::Copy(state) | Kind::Mark(state)) => {
                state.reserved_ms = 0;
                false
            }
            (Some(Bug::TrustsTheTimeInTheBody), Kind::Copy(state) | Kind::Mark(state)) => {
                state.last_sample_ms = 0;
                false
            }
            _ => false,
        }
    }

    fn spoil_state(&self, state: &mut TenantState) {
        match self.options.bug {
            Some(Bug::IgnoresMarks) => state.epoch = 0,
            Some(Bug::ForgetsPositions) => state.positions.clear(),
            Some(Bug::ForgetsRecentPushes) => state.pushes.clear(),
            Some(Bug::ForgetsTheLastSampleTime) => {
                let snapshot = Snapshot::open(&state.registry[..]).unwrap();
                let header = SnapshotHeader {
                    last_sample_ms: 0,
                    ..snapshot.header().clone()
                };
                let (registry, _) = Registry::restore(Limits::default(), 1, snapshot, 0).unwrap();
                let mut bytes = Vec::new();
                registry.save(&header, &mut bytes).unwrap();
                (state.registry, state.last_sample_ms) = (bytes.into(), 0);
            }
            _ => {}
        }
    }
}

/// Returns the calls that a generator makes now. Requests without a receiver fail at once.
pub(super) fn take_calls(homes: &Homes, now: Instant) -> Vec<Call> {
    let (calls, unsendable) = homes.drain_outbox(now);
    for requests in unsendable {
        homes.give_up(requests, now);
    }
    calls
}

/// Returns the spilled increments that a home has accepted in a call.
fn accepted_spills(home: usize, message: &HomeRequests, answers: &[u8]) -> Vec<AcceptedSpill> {
    let answers = HomeAnswers::decode(answers).unwrap().answers;
    let accepted = (message.requests.iter().zip(answers))
        .filter(|(_, answer)| answer.outcome() == HomeOutcome::Accepted);
    let spills = accepted.filter_map(|(request, _)| match &request.kind {
        Some(Kind::Increments(it)) if it.is_overdue => Some(AcceptedSpill {
            home,
            spans: it.spans,
            id: (
                request.tenant.clone(),
                it.source.clone(),
                it.incarnation,
                it.sequence,
            ),
        }),
        _ => None,
    });
    spills.collect()
}
