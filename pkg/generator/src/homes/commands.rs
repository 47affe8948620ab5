//! Passes the commands of tenants to the replicated log, and its answers back to them. The log batches and retries.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use consensus::{Answer, Command, Operation, Ticket};
use homes::View;
use model::TenantId;
use parking_lot::Mutex;
use telemetry::Expected as _;

use super::Homes;
use super::calls::MAX_REQUESTS;
use super::series_host::SeriesHost;
use crate::state::pieces::LARGE_BYTES;

/// Answers of the log that one thread should pass to [`Homes::finish_commands`].
#[derive(Debug, Default)]
#[must_use = "tenants wait for the answers"]
pub struct LogAnswers(Vec<(Submitted, Option<Answer>)>);

/// The commands that wait for an answer. The log answers or fails each one within its timeout.
#[derive(Debug, Default)]
pub(super) struct Commands {
    waiting: Mutex<BTreeMap<Ticket, Submitted>>,
    total: AtomicU64,
}

#[derive(Debug)]
struct Submitted {
    tenant: TenantId,
    /// The number by which the tenant's state machine knows the command.
    number: u64,
    /// The [key](log_key) of its log.
    log: u64,
    is_large: bool,
}

impl Commands {
    /// Returns the number of commands since the start.
    pub(super) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }
}

impl SeriesHost<'_> {
    pub(super) fn submit(&self, term: u64, operation: Operation, number: u64) {
        let state = &self.homes.state;
        let Some(log) = state.voter.log().expected() else {
            return;
        };
        let command = Command::new(self.tenant.as_str(), term, operation);
        let submitted = Submitted {
            tenant: self.tenant.clone(),
            number,
            log: log_key(self.view),
            is_large: self.series.state_bytes >= LARGE_BYTES,
        };
        // Locked first, because the answer can be there before `submit` returns.
        let mut waiting = state.commands.waiting.lock();
        waiting.insert(log.submit(submitted.log, command), submitted);
        state.commands.total.fetch_add(1, Ordering::Relaxed);
    }
}

impl Homes {
    /// Waits until the log may have answers. Cancel-safe.
    pub async fn until_log_answers(&self) {
        match self.state.voter.log() {
            Some(log) => log.answered().await,
            None => pending().await,
        }
    }

    /// Returns the new answers of the log. Waits for no tenant.
    pub fn take_log_answers(&self) -> Vec<LogAnswers> {
        let answers = self.state.voter.log().map(|log| log.take_answers());
        let mut waiting = self.state.commands.waiting.lock();
        let answers = answers.into_iter().flatten();
        into_batches(answers.filter_map(|(ticket, answer)| {
            Some((waiting.remove(&ticket).expected()?, answer.ok()))
        }))
    }

    /// Passes answers to their tenants, which may then release samples, restore a state or collect again.
    pub fn finish_commands(&self, LogAnswers(answers): LogAnswers, now: Instant) {
        let _cork = self.cork(answers.len(), now);
        for (submitted, answer) in answers {
            self.with_tenant(&submitted.tenant, now, |step| {
                // The decision of one log permits nothing in the next.
                let answer = answer.filter(|_| submitted.log == log_key(step.view));
                step.decided(submitted.number, answer);
            });
        }
    }

    /// Handles all new answers, for simulations, which have one thread. They `inspect` each one first.
    #[cfg(test)]
    pub(super) fn handle_log_answers(
        &self,
        now: Instant,
        mut inspect: impl FnMut(&TenantId, &mut Option<Answer>),
    ) {
        for mut answers in self.take_log_answers() {
            for (submitted, answer) in &mut answers.0 {
                inspect(&submitted.tenant, answer);
            }
            self.finish_commands(answers, now);
        }
    }
}

/// Returns the number by which `consensus` knows the log of a view. No log has 0.
fn log_key(view: &View) -> u64 {
    view.log.map_or(0, |log| log.id.key)
}

/// Divides answers among threads. A large tenant can hold its lock for seconds, so no other one waits behind it.
fn into_batches(answers: impl Iterator<Item = (Submitted, Option<Answer>)>) -> Vec<LogAnswers> {
    let (large, small): (Vec<_>, Vec<_>) = answers.partition(|(it, _)| it.is_large);
    let (mut batches, mut small) = (Vec::new(), small.into_iter());
    while small.len() > 0 {
        batches.push(LogAnswers(small.by_ref().take(MAX_REQUESTS).collect()));
    }
    batches.extend(large.into_iter().map(|it| LogAnswers(vec![it])));
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_small_tenants_wait_for_no_large_one() {
        let submitted = (0..200).map(|number| Submitted {
            tenant: TenantId::single(),
            number,
            log: 1,
            is_large: number % 100 == 0,
        });
        let batches = into_batches(submitted.map(|it| (it, None)));
        let firsts_and_sizes = batches.iter().map(|it| (it.0[0].0.number, it.0.len()));
        assert_eq!(
            Vec::from_iter(firsts_and_sizes),
            [(1, 128), (130, 70), (0, 1), (100, 1)]
        );
    }
}
