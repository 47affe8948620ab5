//! The low watermark of stored usage: the time before which the store has every span that any generator has counted.
//!
//! After each batch, a generator stores its *mark*. All counts that it had before are in the store or at another
//! generator. So a mark is *settled* only when the marks of all others have passed the time of its write.

use std::collections::BTreeMap;

use document_store::StoreError;
use serde::{Deserialize, Serialize};

use super::{DAY_MS, KEPT_MONTHS, UsageStore};

/// The name of the object. It is no date, so version 0.2.0 ignores it.
pub(super) const NAME: &str = "progress";

/// The name of the operation that can fail.
const WRITE: &str = "write the progress of usage";

/// The time for which reports wait for a generator that is no longer in the cluster, in milliseconds.
const PATIENCE_MS: u64 = DAY_MS;

/// The time for which reports name a generator that has not returned, in milliseconds.
const KEPT_MS: u64 = (KEPT_MONTHS as u64 + 1) * 31 * DAY_MS;

/// The content of the object. Times are in milliseconds since the Unix epoch, and 0 is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) complete_ms: u64,
    pub(super) generators: BTreeMap<String, Writer>,
}

/// The progress of one generator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Writer {
    pub(super) state: State,
    incarnation: u64,
    /// The last time at which it wrote, or another generator had it in its ring.
    pub(super) seen_ms: u64,
    pub(super) mark_ms: u64,
    settled_ms: u64,
    /// The oldest mark that is not settled, and the time of its write.
    unsettled: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    /// It may have counts. That includes a generator that has crashed.
    #[default]
    Counting,
    /// It has stopped, and kept no counts.
    Stopped,
    /// It has been away for too long, and may have taken counts with it.
    Lost,
}

/// A generator's progress report after a batch.
#[derive(Clone, Debug)]
pub(super) struct Update {
    pub(super) node: String,
    /// The generators since its last update, including itself, with their incarnations.
    pub(super) members: BTreeMap<String, u64>,
    /// `None` if it stops.
    pub(super) mark_ms: Option<u64>,
    pub(super) now_ms: u64,
}

impl Progress {
    pub(super) fn apply(&mut self, update: &Update) {
        let now_ms = update.now_ms;
        // Generators enter each other, because one that cannot reach the store cannot enter itself.
        for (node, &incarnation) in &update.members {
            let is_new = !self.generators.contains_key(node);
            let writer = self.generators.entry(node.clone()).or_default();
            let is_running = is_new || *node == update.node || incarnation > writer.incarnation;
            if is_new || is_running && writer.state == State::Stopped {
                writer.mark_ms = writer.mark_ms.max(self.complete_ms);
                writer.settled_ms = writer.settled_ms.max(self.complete_ms);
            }
            if is_running || writer.state == State::Lost {
                (writer.state, writer.incarnation) = (State::Counting, incarnation);
            }
            writer.seen_ms = writer.seen_ms.max(now_ms);
        }
        if let Some(own) = self.generators.get_mut(&update.node) {
            own.mark_ms = own.mark_ms.max(update.mark_ms.unwrap_or(now_ms));
            // A later mark does not replace a waiting one, or a frequent writer would never settle any.
            if update.mark_ms.is_none() || own.unsettled.is_none() {
                own.unsettled = Some((own.mark_ms, now_ms));
            }
            if update.mark_ms.is_none() {
                own.state = State::Stopped;
            }
        }
        self.generators.retain(|_, it| {
            let away_ms = now_ms.saturating_sub(it.seen_ms);
            if away_ms > PATIENCE_MS && it.state == State::Counting {
                it.state = State::Lost;
            }
            it.is_awaited()
                || away_ms
                    <= if it.state == State::Lost {
                        KEPT_MS
                    } else {
                        PATIENCE_MS
                    }
        });
        self.settle(now_ms);
    }

    fn settle(&mut self, now_ms: u64) {
        let counting = self
            .generators
            .iter()
            .filter(|(_, it)| it.state == State::Counting);
        let marks = Vec::from_iter(counting.map(|(node, it)| (node.clone(), it.mark_ms)));
        for (node, writer) in &mut self.generators {
            let is_passed = |it: &mut (u64, u64)| {
                marks
                    .iter()
                    .all(|(other, mark_ms)| other == node || *mark_ms >= it.1)
            };
            if let Some((mark_ms, _)) = writer.unsettled.take_if(is_passed) {
                writer.settled_ms = writer.settled_ms.max(mark_ms);
            }
        }
        let awaited = self.generators.values().filter(|it| it.is_awaited());
        self.complete_ms = awaited.map(|it| it.settled_ms).min().unwrap_or(now_ms);
    }
}

impl Writer {
    fn is_awaited(&self) -> bool {
        match self.state {
            State::Counting => true,
            State::Stopped => self.unsettled.is_some(),
            State::Lost => false,
        }
    }
}

impl UsageStore {
    /// Notes the generators of the ring, because one can come and go between two batches.
    pub(super) fn observe_generators(&self) {
        if let Some(sources) = self.0.sources.get() {
            self.0.members.lock().extend((sources.generators)());
        }
    }

    /// Stores this generator's mark, which must be from before its last batch. `None` says that it has stopped.
    pub(super) async fn write_mark(&self, mark_ms: Option<u64>) -> Result<(), StoreError> {
        let Some(sources) = self.0.sources.get() else {
            return Ok(());
        };
        self.observe_generators();
        let mut members = self.0.members.lock().clone();
        members.insert(sources.node.clone(), sources.incarnation);
        let update = Update {
            node: sources.node.clone(),
            members,
            mark_ms,
            now_ms: self.now_ms(),
        };
        let entered = update.members.clone();
        // Another alert reports this, and it must end as soon as the stores are the same.
        self.0.store.check_shared()?;
        let written = self
            .update(NAME, move |it: &mut Progress| it.apply(&update))
            .await;
        written.inspect_err(|error| self.0.failures.failed(WRITE, error))?;
        self.0.failures.succeeded(WRITE);
        self.0
            .members
            .lock()
            .retain(|node, incarnation| entered.get(node) != Some(incarnation));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn update(node: usize, incarnations: &[u64], mark_ms: Option<u64>, now_ms: u64) -> Update {
        let members = incarnations.iter().enumerate();
        let members = members.map(|(node, it)| (node.to_string(), *it)).collect();
        Update {
            node: node.to_string(),
            members,
            mark_ms,
            now_ms,
        }
    }

    #[test]
    fn forall_outages_no_generator_has_a_span_from_before_the_watermark() {
        for seed in 0..50 {
            let (mut random, mut progress) = (StdRng::seed_from_u64(seed), Progress::default());
            let (mut incarnations, mut is_up, mut has_store) = ([1; 3], [true; 3], [true; 3]);
            // The times of the spans that wait for their home, and of those that wait for a batch.
            let [mut increments, mut batches]: [[Vec<u64>; 3]; 2] = Default::default();
            for now in 1..400 {
                let (node, other) = (random.random_range(0..3), random.random_range(0..3));
                match random.random_range(0..12) {
                    _ if !is_up[node] => (is_up[node], incarnations[node]) = (true, now + 1),
                    0..3 => increments[node].push(now),
                    3..5 if is_up[other] => batches[other].append(&mut increments[node]),
                    5 => has_store[node] ^= true,
                    6 => is_up[node] = false,
                    kind if has_store[node] => {
                        batches[node].clear();
                        let mark = increments[node]
                            .first()
                            .copied()
                            .or((kind > 7).then_some(now));
                        is_up[node] = mark.is_some();
                        progress.apply(&update(node, &incarnations, mark, now));
                    }
                    _ => {}
                }
                let mut unwritten = increments.iter().chain(&batches).flatten();
                assert!(
                    unwritten.all(|it| *it >= progress.complete_ms),
                    "seed {seed}, step {now}"
                );
            }
            for now in 400..409 {
                progress.apply(&update(now as usize % 3, &[500; 3], Some(now), now));
            }
            assert!(progress.complete_ms >= 400, "seed {seed}");
        }
    }

    #[test]
    fn crashed_generator_is_awaited_for_a_day_and_a_stopped_one_not_at_all() {
        for (last_mark, complete_ms, state) in [(Some(10), 10, Some(State::Lost)), (None, 20, None)]
        {
            let mut progress = Progress::default();
            progress.apply(&update(1, &[1, 1], last_mark, 10));
            progress.apply(&update(0, &[1], Some(10), 10));
            progress.apply(&update(0, &[1], Some(20), 20));
            assert_eq!(progress.complete_ms, complete_ms);
            for now in [2 * DAY_MS, 3 * DAY_MS] {
                progress.apply(&update(0, &[1], Some(now), now));
            }
            assert_eq!(progress.complete_ms, 3 * DAY_MS);
            assert_eq!(progress.generators.get("1").map(|it| it.state), state);
        }
    }

    #[test]
    fn format_is_stable() {
        let mut progress = Progress::default();
        progress.apply(&update(0, &[7, 8], Some(10), 20));
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "usage-progress");
        format
            .check(1, &super::super::encode(&progress).unwrap())
            .unwrap();
    }
}
