//! Sends a copy as a patch to the previous one, which its holder still has.
//!
//! A patch is the state, compressed by Zstandard with the previous state as the prefix. So it needs no knowledge of the
//! parts of a state. The state machine sees only whole copies. A holder with another base leaves the request undecided,
//! and the repetition has the whole state.
//!
//! The patch for an unchanged body has the new mark and no frame. Its answer shows that the holder still has the body.

use bytes::Bytes;
use homes::{NodeId, State, Ticket};
use proto::cluster::{HomeAnswer, HomeOutcome, StatePatch};
use xxhash_rust::xxh3::xxh3_64;
use zstd::zstd_safe::{self, CCtx, CParameter, DCtx};

use super::wire;

/// Smaller states are sent whole, because a patch would be about as long.
const MIN_STATE_BYTES: usize = 64;

/// The most bytes that a patch adds to its base. This limits the memory that a short request can reserve.
const MAX_GROWTH_BYTES: usize = 256 << 20;

/// The largest window of Zstandard, as a power of two.
const MAX_WINDOW_LOG: u32 = 31;

/// The last copy that a home has sent, as the base of its next patch.
#[derive(Debug, Default)]
pub(super) struct CopyPatches(Option<Box<SentCopy>>);

#[derive(Debug)]
struct SentCopy {
    to: NodeId,
    incarnation: u64,
    ticket: Ticket,
    /// It takes no memory of its own, because the home keeps its last confirmed state.
    body: Bytes,
    /// Whether the holder has stored all of it, and takes patches.
    is_base: bool,
    /// The hash of the body, if it was sent as a patch that changes nothing.
    hash: Option<u64>,
}

impl CopyPatches {
    /// Notes a copy that is about to be sent, and returns it as a patch if its holder has the previous one.
    pub(super) fn patch(
        &mut self,
        (to, incarnation): (&str, u64),
        state: &State,
        ticket: Ticket,
    ) -> Option<StatePatch> {
        let previous = self.0.replace(Box::new(SentCopy {
            to: to.to_owned(),
            incarnation,
            ticket,
            body: state.body.clone(),
            is_base: false,
            hash: None,
        }));
        let previous =
            previous.filter(|it| it.is_base && it.to == to && it.incarnation == incarnation)?;
        let base = previous.body;
        if !(MIN_STATE_BYTES..=base.len() + MAX_GROWTH_BYTES).contains(&state.body.len()) {
            return None;
        }
        let base_hash = previous.hash.unwrap_or_else(|| xxh3_64(&base));
        // A home repeats the same buffer, so this needs no comparison of the bytes.
        let frame = if std::ptr::eq::<[u8]>(&*base, &*state.body) {
            self.0.as_mut()?.hash = Some(base_hash);
            Bytes::new()
        } else {
            compress(&base, &state.body)?.into()
        };
        let header = State {
            body: Bytes::new(),
            ..state.clone()
        };
        Some(StatePatch {
            header: Some(wire::state(header)),
            base_hash,
            frame,
        })
    }

    pub(super) fn answered(&mut self, by: &str, ticket: Ticket, answer: &HomeAnswer) {
        if let Some(sent) = &mut self.0
            && (sent.to == by && sent.ticket == ticket)
        {
            // A holder drops the fields that its version does not know. It would then refuse each patch.
            sent.is_base = answer.takes_patches
                && answer.outcome() == HomeOutcome::Accepted
                && answer.state_bytes == sent.body.len() as u64;
        }
    }
}

/// Returns the size of the body in a patch's frame; `None` if that is missing or damaged.
pub(super) fn state_bytes(patch: &StatePatch) -> Option<usize> {
    let size = zstd_safe::get_frame_content_size(&patch.frame).ok()??;
    usize::try_from(size).ok()
}

/// Returns the state in a patch; `None` if the patch is for another base, or damaged.
pub(super) fn apply(patch: StatePatch, base: &Bytes) -> Option<State> {
    if xxh3_64(base) != patch.base_hash {
        return None;
    }
    let body = match patch.frame.is_empty() {
        true => base.clone(),
        false => decompress(base, &patch)?.into(),
    };
    Some(State {
        body,
        ..wire::read_state(patch.header?)
    })
}

fn decompress(base: &[u8], patch: &StatePatch) -> Option<Vec<u8>> {
    let size = state_bytes(patch).filter(|size| *size <= base.len() + MAX_GROWTH_BYTES)?;
    let (mut context, mut body) = (DCtx::try_create()?, Vec::with_capacity(size));
    context.ref_prefix(base).ok()?;
    context.decompress(&mut body, &patch.frame).ok()?;
    Some(body)
}

fn compress(base: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let mut context = CCtx::try_create()?;
    for parameter in [
        CParameter::CompressionLevel(1),
        // A match can be as far away as both states are long. The library reduces the window for smaller inputs.
        CParameter::WindowLog(MAX_WINDOW_LOG),
        CParameter::EnableLongDistanceMatching(true),
        CParameter::ChecksumFlag(true),
    ] {
        context.set_parameter(parameter).ok()?;
    }
    context.ref_prefix(base).ok()?;
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(body.len()));
    context.compress2(&mut frame, body).ok()?;
    frame.shrink_to_fit();
    Some(frame)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// The model is a holder that gets whole states.
    #[test]
    fn holder_has_the_state_that_it_accepted_whatever_is_lost() {
        let random = &mut StdRng::seed_from_u64(1);
        let mut body: Vec<u8> = (0..4_000).map(|_| random.random()).collect();
        let (mut home, mut held) = (CopyPatches::default(), <[State; 3]>::default());
        let (mut to, mut confirmed_by, mut refusals) = (0, None, 0);
        let (mut incarnation, mut sent) = (0, Bytes::new());
        for number in 0..1_000 {
            let at = random.random_range(0..body.len() - 20);
            let inserted = random.random::<[u8; 10]>();
            if number == 0 || random.random() {
                body.splice(at..at + random.random_range(0..20), inserted);
                sent = body.clone().into();
            }
            let state = State {
                spans: number,
                body: sent.clone(),
                ..State::default()
            };
            let event = random.random_range(0..20);
            match event {
                0 => to = random.random_range(0..3),
                // Another home has sent a copy, or the holder has lost it.
                1 => held[to] = held[(to + 1) % 3].clone(),
                2 => held[to] = State::default(),
                5 => (held, incarnation, confirmed_by) = (Default::default(), number, None),
                _ => {}
            }
            let (id, ticket) = (to.to_string(), Ticket::Copy(number));
            let patch = home.patch((&id, incarnation), &state, ticket);
            assert_eq!(patch.is_some(), confirmed_by.take() == Some(to));
            assert!(patch.iter().all(|it| it.frame.len() < body.len() / 10));
            let (is_request_lost, is_answer_lost) = (event == 3, event == 4);
            match patch.map_or(Some(state.clone()), |it| apply(it, &held[to].body)) {
                _ if is_request_lost => continue,
                Some(received) => held[to] = received,
                None => {
                    assert!(matches!(event, 1 | 2));
                    refusals += 1;
                    continue;
                }
            }
            assert_eq!(held[to], state);
            let answer = HomeAnswer {
                outcome: HomeOutcome::Accepted.into(),
                takes_patches: true,
                // The last one runs version 0.2.0.
                state_bytes: if to < 2 { body.len() as u64 } else { 0 },
                ..HomeAnswer::default()
            };
            if !is_answer_lost {
                home.answered(&id, ticket, &answer);
                confirmed_by = (to < 2).then_some(to);
            }
        }
        assert!(refusals > 10);
    }
}
