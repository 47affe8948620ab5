//! Converts between the types of the state machine and the messages of `homes.proto`.
//!
//! The body of a state is an encoded [`TenantState`] without the fields that the state machine reads.
//! That of increments is an encoded [`cluster::Increments`] with only the series and the usage.

use std::time::Duration;

use bytes::Bytes;
use homes::{
    Answer, Counts, Increments, Kind, Mark, Outcome, Request, Saved, State, Tenure, Version,
};
use model::TenantId;
use prost::Message as _;
use proto::cluster::home_request::Kind as WireKind;
use proto::cluster::{
    self, HomeAnswer, HomeOutcome, HomeRequest, SavedHome, SavedTenure, StateVersion, TenantState,
};
use telemetry::Expected as _;

use super::copy_patches;
use crate::state::increments::{counts_body, counts_of};
use crate::state::pieces;

/// The speed that timeouts allow for encoding, sending or restoring a state, in bytes per second.
const SLOWEST_TRANSFER: f64 = 20e6;

/// Returns the time that timeouts allow for a number of bytes.
pub(super) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / SLOWEST_TRANSFER)
}

pub(super) fn request(tenant: &TenantId, source: &str, request: Request) -> HomeRequest {
    let mut term = 0;
    let kind = match request.kind {
        Kind::Probe => WireKind::Probe(true),
        Kind::Claim(claimed) => WireKind::Claim(claimed),
        Kind::Copy(copy) => WireKind::Copy(state(copy)),
        Kind::Mark(announced) => WireKind::Mark(mark(announced)),
        Kind::Forget(before) => WireKind::Forget(version(before)),
        Kind::Increments(counts) => WireKind::Increments(increments(source, counts)),
        Kind::Relay(counts) => WireKind::Relay(increments(source, counts)),
        Kind::Invite(known) => {
            term = known;
            WireKind::Invite(true)
        }
    };
    HomeRequest {
        tenant: tenant.to_string(),
        epoch: request.epoch,
        lacks_processors: request.lacks_processors,
        term,
        kind: Some(kind),
        ..HomeRequest::default()
    }
}

/// `copy` returns the body of the copy that this generator holds.
pub(super) fn read_request(
    request: HomeRequest,
    copy: impl FnOnce() -> Option<Bytes>,
) -> Option<Request> {
    let kind = match request.kind? {
        WireKind::Probe(_) => Kind::Probe,
        WireKind::Claim(term) => Kind::Claim(term),
        WireKind::Copy(state) => Kind::Copy(read_state(state)),
        WireKind::Patch(patch) => Kind::Copy(copy_patches::apply(patch, &copy()?)?),
        WireKind::Mark(state) => Kind::Mark(read_state(state).mark),
        WireKind::Forget(version) => Kind::Forget(read_version(version)),
        WireKind::Increments(counts) => Kind::Increments(read_increments(counts)),
        WireKind::Relay(counts) => Kind::Relay(read_increments(counts)),
        WireKind::Invite(_) => Kind::Invite(request.term),
        WireKind::Scraped(_) => return None,
    };
    Some(Request {
        epoch: request.epoch,
        lacks_processors: request.lacks_processors,
        kind,
    })
}

pub(super) fn answer(answer: Answer) -> HomeAnswer {
    let outcome = match answer.outcome {
        Outcome::Unavailable | Outcome::Unsent => HomeOutcome::Unavailable,
        Outcome::Accepted => HomeOutcome::Accepted,
        Outcome::Rejected => HomeOutcome::Rejected,
        Outcome::Occupied => HomeOutcome::Occupied,
    };
    HomeAnswer {
        outcome: outcome.into(),
        memory: answer.memory,
        term: answer.term,
        home: answer.home.unwrap_or_default(),
        published: answer.published.map(version),
        ancestry: answer.ancestry.into_iter().flatten().map(version).collect(),
        mark: Some(mark(answer.mark)),
        state: answer.state.map(state),
        horizon_ms: answer.horizon_ms,
        takes_patches: true,
        ..HomeAnswer::default()
    }
}

pub(super) fn read_answer(answer: HomeAnswer) -> Answer {
    Answer {
        outcome: match answer.outcome() {
            HomeOutcome::Unavailable => Outcome::Unavailable,
            HomeOutcome::Accepted => Outcome::Accepted,
            HomeOutcome::Rejected => Outcome::Rejected,
            HomeOutcome::Occupied => Outcome::Occupied,
        },
        memory: answer.memory,
        term: answer.term,
        home: Some(answer.home).filter(|home| !home.is_empty()),
        published: answer.published.map(read_version),
        // Protobuf cannot tell an empty list from a missing one. An answer without a decision has no memory.
        ancestry: (answer.memory != 0)
            .then(|| answer.ancestry.into_iter().map(read_version).collect()),
        mark: read_state(answer.mark.unwrap_or_default()).mark,
        state: answer.state.map(read_state),
        horizon_ms: answer.horizon_ms,
    }
}

/// Returns the content of the file `home`.
pub(super) fn saved(tenant: &TenantId, source: &str, mut saved: Saved) -> SavedHome {
    // The final state has a field of its own.
    let last = saved
        .tenures
        .last_mut()
        .and_then(|tenure| tenure.states.pop());
    let tenures = saved.tenures.into_iter().map(|tenure| SavedTenure {
        states: tenure.states.into_iter().map(state).collect(),
        shared: tenure.shared,
        written_spans: tenure.written_spans,
    });
    let counts = saved.counts.into_iter().map(|counts| {
        let (sent_to, epoch) = counts.sent_to.unwrap_or_default();
        cluster::Increments {
            sent_to,
            epoch,
            ..increments(source, counts.increments)
        }
    });
    SavedHome {
        tenant: tenant.to_string(),
        state: last.map(state),
        increments: counts.collect(),
        tenures: tenures.collect(),
    }
}

pub(super) fn read_saved(saved: SavedHome) -> Saved {
    let tenures = saved.tenures.into_iter().map(|tenure| Tenure {
        states: tenure.states.into_iter().map(read_state).collect(),
        shared: tenure.shared,
        written_spans: tenure.written_spans,
    });
    let mut tenures: Vec<_> = tenures.collect();
    if let Some(last) = saved.state.map(read_state) {
        // The second 0.1.0 saves only the final state, which destinations may have.
        let mut tenure = tenures.pop().unwrap_or(Tenure {
            shared: last.mark.version.number,
            ..Tenure::default()
        });
        tenure.states.push(last);
        tenures.push(tenure);
    }
    let counts = saved.increments.into_iter().map(|mut counts| {
        // Releases up to 0.2.0 save an id even for increments that have none yet.
        if counts.is_unsent {
            (counts.incarnation, counts.sequence) = (0, 0);
        }
        Counts {
            sent_to: (counts.for_memory != 0).then(|| (counts.sent_to.clone(), counts.epoch)),
            increments: read_increments(counts),
        }
    });
    Saved {
        tenures,
        counts: counts.collect(),
    }
}

/// Decodes the body of a state, without copying its series.
pub(super) fn body(body: &Bytes) -> TenantState {
    // This process has encoded it, or has verified the checksum of a patch.
    TenantState::decode(body.clone())
        .ok()
        .expected()
        .unwrap_or_default()
}

pub(super) fn state(state: State) -> TenantState {
    TenantState {
        version: Some(version(state.mark.version)),
        epoch: state.mark.epoch,
        last_sample_ms: state.mark.last_sample_ms,
        reserved_ms: state.mark.reserved_ms,
        ancestry: state.ancestry.into_iter().map(version).collect(),
        spans: state.spans,
        ..body(&state.body)
    }
}

pub(super) fn read_state(mut state: TenantState) -> State {
    State {
        mark: Mark {
            version: read_version(state.version.take().unwrap_or_default()),
            epoch: std::mem::take(&mut state.epoch),
            last_sample_ms: std::mem::take(&mut state.last_sample_ms),
            reserved_ms: std::mem::take(&mut state.reserved_ms),
        },
        ancestry: state.ancestry.drain(..).map(read_version).collect(),
        spans: std::mem::take(&mut state.spans),
        // A buffer of its own, so that it does not keep a message with other tenants in memory.
        body: pieces::into_body(state),
    }
}

fn mark(mark: Mark) -> TenantState {
    state(State {
        mark,
        ..State::default()
    })
}

fn increments(source: &str, counts: Increments) -> cluster::Increments {
    cluster::Increments {
        source: source.to_owned(),
        incarnation: counts.id.0,
        sequence: counts.id.1,
        for_memory: counts.for_memory,
        spans: counts.spans,
        ..counts_of(&counts.body)
    }
}

fn read_increments(counts: cluster::Increments) -> Increments {
    Increments {
        id: (counts.incarnation, counts.sequence),
        for_memory: counts.for_memory,
        spans: counts.spans,
        // If they set `original_registry`, the third 0.1.0 and 0.2.0 put fewer buckets in `registry`.
        body: counts_body(
            if counts.original_registry.is_empty() {
                counts.registry
            } else {
                counts.original_registry
            },
            counts.usage,
        ),
    }
}

fn version(Version { term, number }: Version) -> StateVersion {
    StateVersion { term, number }
}

fn read_version(StateVersion { term, number }: StateVersion) -> Version {
    Version { term, number }
}
