//! Scatter-gather encoding of the messages in `homes.proto`, so that the series of a large state are not copied.
//!
//! A message is a list of pieces. Protobuf allows fields in any order, so a large field follows the rest.
//! Each piece is compressed by itself, so the series of different tenants are in different pieces.

use std::mem::take;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};
use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswer, HomeAnswers, HomeRequest, HomeRequests, SavedHome, TenantState};

/// The size in bytes from which a state or a message is large.
pub(crate) const LARGE_BYTES: usize = 1 << 20;

/// The numbers of the fields that can be large.
const STATE_REGISTRY: u32 = 2;
const CALL_REQUESTS: u32 = 3;
const REQUEST_COPY: u32 = 4;
const REQUEST_PATCH: u32 = 13;
const PATCH_FRAME: u32 = 3;
const CALL_ANSWERS: u32 = 1;
const ANSWER_STATE: u32 = 3;
const SAVED_STATE: u32 = 2;
const SAVED_TENURES: u32 = 4;
const TENURE_STATES: u32 = 1;

pub(crate) fn of_requests(mut call: HomeRequests) -> Vec<Bytes> {
    let has_series = |request: &HomeRequest| match &request.kind {
        Some(Kind::Patch(patch)) => !patch.frame.is_empty(),
        Some(Kind::Copy(_) | Kind::Increments(_) | Kind::Relay(_)) => true,
        _ => false,
    };
    let (requests, rest) = (take(&mut call.requests), call.encode_to_vec());
    of_tenants(rest, CALL_REQUESTS, requests, has_series, of_request)
}

pub(crate) fn of_answers(mut call: HomeAnswers) -> Vec<Bytes> {
    let has_series = |answer: &HomeAnswer| answer.state.is_some() || !answer.learned.is_empty();
    let of_answer =
        |answer: HomeAnswer| encode(answer, |it| fields(ANSWER_STATE, it.state.take(), of_state));
    let (answers, rest) = (take(&mut call.answers), call.encode_to_vec());
    of_tenants(rest, CALL_ANSWERS, answers, has_series, of_answer)
}

pub(crate) fn of_saved(saved: SavedHome) -> Vec<Bytes> {
    encode(saved, |saved| {
        let tenures = fields(SAVED_TENURES, take(&mut saved.tenures), |tenure| {
            encode(tenure, |it| {
                fields(TENURE_STATES, take(&mut it.states), of_state)
            })
        });
        [fields(SAVED_STATE, saved.state.take(), of_state), tenures].concat()
    })
}

/// Encodes a state into one buffer of its own. A large one reuses that of its series, unless that is shared.
///
/// Without a version the series are the first field. So the bytes are the same in each case, as patches require.
pub(crate) fn into_body(mut state: TenantState) -> Bytes {
    if state.registry.len() < LARGE_BYTES {
        return state.encode_to_vec().into();
    }
    let series = take(&mut state.registry);
    let (head, rest) = (
        field_head(STATE_REGISTRY, series.len()),
        state.encode_to_vec(),
    );
    // The other fields of a received state share the buffer.
    drop(state);
    if !series.is_unique() {
        return [head.as_slice(), &series, &rest].concat().into();
    }
    let mut body = Vec::<u8>::from(series);
    body.reserve_exact(head.len() + rest.len());
    body.splice(..0, head);
    body.extend_from_slice(&rest);
    body.shrink_to_fit();
    body.into()
}

/// Encodes the items of a call after its other fields. Short neighbors without series share a piece.
fn of_tenants<M: Message>(
    mut shared: Vec<u8>,
    number: u32,
    items: Vec<M>,
    has_series: impl Fn(&M) -> bool,
    pieces_of: impl Fn(M) -> Vec<Bytes>,
) -> Vec<Bytes> {
    let mut pieces = Vec::<Bytes>::new();
    for item in items {
        let is_large = item.encoded_len() >= LARGE_BYTES;
        if !is_large && !has_series(&item) {
            message::encode(number, &item, &mut shared);
            continue;
        }
        pieces.push(take(&mut shared).into());
        if is_large {
            pieces.extend(field(number, pieces_of(item)));
        } else {
            let mut own = Vec::with_capacity(message::encoded_len(number, &item));
            message::encode(number, &item, &mut own);
            pieces.push(own.into());
        }
    }
    pieces.push(shared.into());
    pieces.retain(|piece| !piece.is_empty());
    pieces
}

fn of_request(request: HomeRequest) -> Vec<Bytes> {
    encode(request, |request| match request.kind.take() {
        Some(Kind::Copy(state)) => field(REQUEST_COPY, of_state(state)),
        Some(Kind::Patch(patch)) => {
            let patch = encode(patch, |it| field(PATCH_FRAME, vec![take(&mut it.frame)]));
            field(REQUEST_PATCH, patch)
        }
        other => {
            request.kind = other;
            Vec::new()
        }
    })
}

fn of_state(state: TenantState) -> Vec<Bytes> {
    encode(state, |it| {
        field(STATE_REGISTRY, vec![take(&mut it.registry)])
    })
}

/// Encodes a message. If it is large, `take_fields` removes some fields from it and encodes them.
fn encode<M: Message>(
    mut message: M,
    take_fields: impl FnOnce(&mut M) -> Vec<Bytes>,
) -> Vec<Bytes> {
    let mut pieces = if message.encoded_len() < LARGE_BYTES {
        Vec::new()
    } else {
        take_fields(&mut message)
    };
    pieces.insert(0, message.encode_to_vec().into());
    pieces
}

fn fields<T>(
    number: u32,
    values: impl IntoIterator<Item = T>,
    pieces_of: impl Fn(T) -> Vec<Bytes>,
) -> Vec<Bytes> {
    let values = values.into_iter();
    values.flat_map(|it| field(number, pieces_of(it))).collect()
}

fn field(number: u32, mut value: Vec<Bytes>) -> Vec<Bytes> {
    let head = field_head(number, value.iter().map(Bytes::len).sum());
    value.insert(0, head.into());
    value
}

fn field_head(number: u32, length: usize) -> Vec<u8> {
    let mut head = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut head);
    encode_varint(length as u64, &mut head);
    head
}

#[cfg(test)]
mod tests {
    use proto::cluster::{SavedTenure, StatePatch};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn check<M: Message + Clone + Default + PartialEq>(
        message: M,
        pieces_of: fn(M) -> Vec<Bytes>,
        series: &Bytes,
    ) {
        let pieces = pieces_of(message.clone());
        let copied = pieces.iter().filter(|it| it.as_ptr() != series.as_ptr());
        assert!(copied.map(Bytes::len).sum::<usize>() < 1_000);
        let joined: Vec<u8> = pieces.concat();
        assert!(M::decode(joined.as_slice()).unwrap() == message);
    }

    #[test]
    fn series_of_two_tenants_are_never_in_one_piece() {
        let state = TenantState {
            registry: "series".into(),
            ..TenantState::default()
        };
        let (copy, probe) = (Kind::Copy(state), Kind::Probe(true));
        let requests = [copy.clone(), copy, probe.clone(), probe].map(|kind| HomeRequest {
            kind: Some(kind),
            ..HomeRequest::default()
        });
        let pieces = of_requests(HomeRequests {
            requests: requests.into(),
            ..HomeRequests::default()
        });
        let count = |piece: Bytes| HomeRequests::decode(piece).unwrap().requests.len();
        assert_eq!(Vec::from_iter(pieces.into_iter().map(count)), [1, 1, 2]);
    }

    /// The model is the encoder of prost.
    #[test]
    fn forall_messages_the_pieces_are_the_message_and_share_large_series() {
        let random = &mut StdRng::seed_from_u64(1);
        let series: Bytes = (0..LARGE_BYTES + 20).map(|at| (at % 251) as u8).collect();
        for _ in 0..20 {
            let states: [TenantState; 3] = std::array::from_fn(|_| {
                let least = LARGE_BYTES * random.random_range(0..2_usize);
                TenantState {
                    registry: series.slice(..least + random.random_range(0..20_usize)),
                    pushes: "pushes".into(),
                    stream_time_ms: random.random(),
                    ..TenantState::default()
                }
            });
            let [first, second, third] = states.clone();
            let patch = StatePatch {
                header: None,
                base_hash: 7,
                frame: second.registry,
            };
            let kinds = [
                Kind::Copy(first.clone()),
                Kind::Patch(patch),
                Kind::Mark(TenantState::default()),
            ];
            let requests = kinds.map(|kind| HomeRequest {
                kind: Some(kind),
                epoch: 3,
                ..HomeRequest::default()
            });
            let call = HomeRequests {
                sender: "a".to_owned(),
                receiver: "b".to_owned(),
                requests: requests.into(),
            };
            check(call, of_requests, &series);
            let answers = states.clone().map(|state| HomeAnswer {
                state: Some(state),
                term: 4,
                ..HomeAnswer::default()
            });
            check(
                HomeAnswers {
                    answers: answers.into(),
                    large_state_bytes: [("a".to_owned(), 7)].into(),
                },
                of_answers,
                &series,
            );
            let tenure = SavedTenure {
                states: states.into(),
                shared: 5,
                written_spans: 6,
            };
            let saved = SavedHome {
                state: Some(first),
                tenures: vec![tenure],
                ..SavedHome::default()
            };
            check(saved, of_saved, &series);

            let expected = third.encode_to_vec();
            assert!(into_body(third) == expected);
            let received = Bytes::from(expected.clone());
            let address = received.as_ptr();
            let body = into_body(TenantState::decode(received).unwrap());
            assert!(body == expected);
            assert_eq!(body.as_ptr() == address, body.len() > LARGE_BYTES);
        }
    }
}
