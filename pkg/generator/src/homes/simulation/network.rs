//! A model of calls between generators: they take time, get lost, and carry planted bugs.

use bytes::Bytes;
use prost::Message as _;
use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswers, HomeOutcome, HomeRequests, TenantState};
use registry::{Limits, Registry, Snapshot, SnapshotHeader};

use super::Bug;
use super::cluster::Cluster;
use crate::homes::Call;

/// A call on its way.
#[derive(Debug)]
pub(super) struct InFlight {
    /// The number and incarnation of the caller.
    from: (usize, u64),
    call: Call,
    /// When the request arrives, and when the caller gives up.
    arrives_ms: u64,
    timeout_ms: u64,
    is_delivered: bool,
    /// The result, with the time at which the caller has it.
    result: Option<(u64, Option<Bytes>)>,
}

impl Cluster {
    /// Starts the new calls of all generators, and advances those in flight.
    pub(super) fn move_calls(&mut self) {
        for number in 0..self.nodes.len() {
            let Some(process) = self.nodes[number].running() else {
                continue;
            };
            let from = (number, process.member.incarnation);
            let calls = process
                .homes
                .iter()
                .flat_map(|homes| homes.take_calls(self.now()));
            for call in calls.collect::<Vec<_>>() {
                let arrives_ms = self.now_ms + self.random(0..60);
                self.calls.push(InFlight {
                    from,
                    arrives_ms,
                    timeout_ms: self.now_ms + call.timeout.as_millis() as u64,
                    call,
                    is_delivered: false,
                    result: None,
                });
            }
        }
        for mut call in std::mem::take(&mut self.calls) {
            if !call.is_delivered && call.arrives_ms <= self.now_ms {
                self.deliver(&mut call);
            }
            let caller = &self.nodes[call.from.0];
            let Some(process) = caller
                .process
                .as_ref()
                .filter(|it| it.member.incarnation == call.from.1)
            else {
                continue;
            };
            let result = call
                .result
                .clone()
                .filter(|(at_ms, _)| *at_ms <= self.now_ms);
            if caller.is_frozen || result.is_none() && self.now_ms < call.timeout_ms {
                self.calls.push(call);
            } else {
                let response = result.and_then(|(_, response)| response);
                process
                    .homes
                    .as_ref()
                    .unwrap()
                    .finish(call.call, response, self.now());
            }
        }
    }

    fn deliver(&mut self, call: &mut InFlight) {
        let to: usize = call
            .call
            .to
            .id
            .strip_prefix("node-")
            .unwrap()
            .parse()
            .unwrap();
        // The request waits in the socket of a frozen process.
        call.is_delivered = !self.nodes[to].is_frozen;
        let is_cut = self.nodes[to].is_cut_off || self.nodes[call.from.0].is_cut_off;
        if !call.is_delivered || is_cut {
            return;
        }
        if self.random(0..100) < self.loss_percent / 2 {
            return self.lose(call);
        }
        let listening = self.nodes[to]
            .process
            .as_ref()
            .filter(|it| it.closed_ms.is_none() && it.homes.is_some());
        let response = listening.map(|process| {
            let mut message = HomeRequests::decode(call.call.message.clone()).unwrap();
            let faked: Vec<_> = message
                .requests
                .iter_mut()
                .map(|it| self.spoil_request(&mut it.kind))
                .collect();
            let response = process
                .homes
                .as_ref()
                .unwrap()
                .answer(message.encode_to_vec().into(), self.now());
            let mut response = HomeAnswers::decode(response.unwrap()).unwrap();
            for (answer, is_faked) in response.answers.iter_mut().zip(faked) {
                if is_faked {
                    answer.set_outcome(HomeOutcome::Accepted);
                }
                answer
                    .state
                    .take_if(|_| self.options.bug == Some(Bug::StartsWithoutTheState));
                answer
                    .state
                    .iter_mut()
                    .for_each(|state| self.spoil_state(state));
            }
            Bytes::from(response.encode_to_vec())
        });
        if self.random(0..100) >= self.loss_percent {
            call.result = Some((self.now_ms + self.random(0..60), response));
        } else {
            self.lose(call);
        }
    }

    /// Lets a call fail. Mostly its connection is reset, otherwise it times out.
    fn lose(&mut self, call: &mut InFlight) {
        if self.random(0..10) > 0 {
            call.result = Some((self.now_ms + self.random(0..60), None));
        }
    }

    /// Plants the bug in a request. Returns whether it counts as accepted, whatever the answer is.
    fn spoil_request(&self, kind: &mut Option<Kind>) -> bool {
        match (self.options.bug, kind.as_ref().unwrap()) {
            (Some(Bug::SendsBeforeTheCopy), Kind::Copy(state))
                if state.version.unwrap().number % 2 == 0 =>
            {
                *kind = None;
                true
            }
            (Some(Bug::ConfirmsRejectedIncrements), Kind::Increments(_)) => true,
            _ => false,
        }
    }

    fn spoil_state(&self, state: &mut TenantState) {
        match self.options.bug {
            Some(Bug::ForgetsAppliedIncrements) => state.applied.clear(),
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
                state.registry = bytes.into();
            }
            _ => {}
        }
    }
}
