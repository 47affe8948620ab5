//! The commands that wait for the log, and their answers. The timeout bounds their number.

use std::collections::VecDeque;

use prost::Message as _;

use crate::config::{BATCH_BYTES, CALL_TIMEOUT, TICK};
use crate::error::ProposeError;
use crate::table::{Answer, Command};

/// The serial number of a submitted command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// The age of the queue in ticks, so that a stall of this process fails no command.
    pub(crate) ticks: u32,
    pub(crate) answers: Vec<(Ticket, Result<Answer, ProposeError>)>,
    waiting: VecDeque<Waiting>,
    submitted: u64,
    answered: u64,
    is_closed: bool,
}

#[derive(Debug)]
struct Waiting {
    log: u64,
    since: u32,
    command: Command,
}

/// The commands of one proposal.
pub(crate) struct Batch {
    pub(crate) log: u64,
    pub(crate) commands: Vec<Command>,
    /// Whether no command was left behind.
    pub(crate) is_last: bool,
}

impl Queue {
    pub(crate) fn push(&mut self, log: u64, command: Command) -> Ticket {
        self.submitted += 1;
        self.waiting.push_back(Waiting {
            log,
            since: self.ticks,
            command,
        });
        if self.is_closed {
            self.close();
        }
        Ticket(self.submitted)
    }

    /// Returns the oldest commands that have not timed out. The batch before must be finished.
    pub(crate) fn next_batch(&mut self) -> Option<Batch> {
        let ticks = self.ticks;
        while self
            .waiting
            .pop_front_if(|it| TICK * (ticks - it.since) >= CALL_TIMEOUT)
            .is_some()
        {
            self.answer(Err(ProposeError::Unavailable));
        }
        let (log, mut commands, mut bytes) = (self.waiting.front()?.log, Vec::new(), 0);
        while let Some(next) = self
            .waiting
            .pop_front_if(|it| it.log == log && bytes < BATCH_BYTES)
        {
            bytes += next.command.encoded_len();
            commands.push(next.command);
        }
        Some(Batch {
            log,
            commands,
            is_last: self.waiting.is_empty(),
        })
    }

    /// Answers the commands of the last batch.
    pub(crate) fn finish(&mut self, result: Result<Vec<Answer>, ProposeError>) {
        match result {
            Ok(answers) => answers.into_iter().for_each(|it| self.answer(Ok(it))),
            Err(error) => (self.answered..self.submitted - self.waiting.len() as u64)
                .for_each(|_| self.answer(Err(error))),
        }
    }

    /// Fails all present and future commands.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.waiting.clear();
        self.finish(Err(ProposeError::Unavailable));
    }

    fn answer(&mut self, result: Result<Answer, ProposeError>) {
        self.answered += 1;
        self.answers.push((Ticket(self.answered), result));
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::Operation;

    #[test]
    fn forall_batches_and_failures_each_ticket_gets_its_own_answer_once() {
        for seed in 0..100 {
            let mut random = SmallRng::seed_from_u64(seed);
            let (mut queue, mut in_flight, mut sent) =
                (Queue::default(), None::<Batch>, Vec::new());
            for _ in 0..200 {
                match random.random_range(0..8) {
                    0 => queue.ticks += random.random_range(0..40),
                    1 | 2 => {
                        if let Some(batch) = in_flight {
                            let echo = |it: &Command| Answer {
                                outcome: it.term as i32,
                                record: None,
                            };
                            let answers = random
                                .random_bool(0.8)
                                .then(|| batch.commands.iter().map(echo).collect());
                            queue.finish(answers.ok_or(ProposeError::OtherLog));
                        }
                        in_flight = queue.next_batch();
                        let Some(batch) = &in_flight else { continue };
                        assert!(batch.commands.len() <= 4);
                        for command in &batch.commands {
                            let (_, log, since) = sent[command.term as usize];
                            assert!(batch.log == log && queue.ticks < since + 60, "seed {seed}");
                        }
                    }
                    _ => {
                        let log = u64::from(random.random_bool(0.1));
                        let command = Command::new(
                            "x".repeat(BATCH_BYTES / 4),
                            sent.len() as u64,
                            Operation::Read(()),
                        );
                        sent.push((queue.push(log, command), log, queue.ticks));
                    }
                }
            }
            queue.close();
            sent.push((queue.push(0, Command::default()), 0, 0));
            assert!(
                queue
                    .answers
                    .iter()
                    .map(|it| it.0)
                    .eq(sent.iter().map(|it| it.0))
            );
            for (number, (_, answer)) in (0..).zip(queue.answers) {
                assert!(
                    answer.ok().is_none_or(|it| it.outcome == number),
                    "seed {seed}"
                );
            }
        }
    }
}
