//! Generators that claim tenants and confirm collections, and the check of everything that they were told.

use std::collections::BTreeMap;

use crate::simulation::runtime::{now_ms, random, wait};
use crate::simulation::world::SimulatedHost;
use crate::{
    Answer, Claim, Collection, Command, Log, LogIdentity, Operation, Outcome, ProposeError, Record,
};

/// The tenant that generators delete at random.
const DELETED: &str = "deleted";

/// The accepted commands, by the nonce of the log and the tenant.
#[derive(Default)]
pub(crate) struct History(BTreeMap<(u64, String), Accepted>);

#[derive(Default)]
struct Accepted {
    claims: Vec<Record>,
    /// The term, number and time of the collections whose samples were released.
    written: Vec<(u64, u64, i64)>,
    /// The terms that deletions have begun.
    deletions: Vec<u64>,
}

/// What a generator knows about a tenant.
#[derive(Default)]
struct Tenant {
    term: u64,
    /// The last collection, while it takes itself for the home.
    home: Option<Collection>,
}

impl History {
    pub(super) fn logs(&self) -> usize {
        let mut logs: Vec<_> = self.0.keys().map(|key| key.0).collect();
        logs.dedup();
        logs.len()
    }

    /// Checks that each term has one home, and that it learns of all samples of earlier terms, even of those that are
    /// released after its claim. Then no counter falls, and none resets while its state exists.
    pub(super) fn check(&self) -> Result<(), String> {
        for ((_, tenant), accepted) in &self.0 {
            for claim in &accepted.claims {
                let version = claim
                    .confirmed
                    .as_ref()
                    .map(|it| (it.term, it.collection.number));
                let is_missed = |(term, number, time_ms): &(u64, u64, i64)| {
                    let is_known =
                        version >= Some((*term, *number)) || tenant == DELETED && version.is_none();
                    *term < claim.term && (!is_known || claim.last_sample_ms < *time_ms)
                };
                let is_undone =
                    |term: &u64| *term < claim.term && version.is_some_and(|it| it.0 < *term);
                let violations = [
                    (
                        accepted
                            .claims
                            .iter()
                            .filter(|it| it.term == claim.term)
                            .count()
                            > 1,
                        "a term has two homes",
                    ),
                    (
                        accepted.written.iter().any(is_missed),
                        "a confirmed collection is lost",
                    ),
                    (
                        accepted.deletions.iter().any(is_undone),
                        "a deleted state has returned",
                    ),
                ];
                if let Some((_, violation)) = violations.iter().find(|it| it.0) {
                    return Err(format!("{violation}: {tenant}, {claim:?}"));
                }
            }
        }
        Ok(())
    }
}

impl Tenant {
    fn next_operation(&mut self, name: &str, clock_ms: i64) -> Operation {
        match &mut self.home {
            _ if name == DELETED && random(0..8) == 0 => Operation::Delete(()),
            Some(last) => {
                last.number += 1;
                last.last_sample_ms = clock_ms.max(last.last_sample_ms + 1);
                Operation::Commit(last.clone())
            }
            None if name.starts_with("own") || random(0..4) == 0 => {
                Operation::Claim(Claim::default())
            }
            None => Operation::Read(()),
        }
    }
}

/// Proposes about once a second: for a tenant of its own, and for two that all generators take from each other.
pub(super) async fn generate(host: SimulatedHost, node: Log) {
    let names = [
        format!("own-{}", host.number),
        "shared".to_owned(),
        DELETED.to_owned(),
    ];
    let mut logs = BTreeMap::<u64, [Tenant; 3]>::new();
    loop {
        wait(random(200..1_200)).await;
        host.machine(|it| *it.test.waiting_since_ms.get_or_insert(now_ms()));
        let Some(log) = node.status().log else {
            continue;
        };
        let tenants = logs.entry(log.nonce).or_default();
        let clock_ms =
            1_800_000_000_000 + now_ms() as i64 + host.machine(|it| it.test.clock_lead_ms);
        let commands = names
            .iter()
            .zip(&mut *tenants)
            .map(|(name, it)| Command::new(name, it.term, it.next_operation(name, clock_ms)));
        let commands: Vec<_> = commands.collect();
        let Ok(answers) = propose(&node, log, commands.clone()).await else {
            continue;
        };
        host.machine(|it| {
            it.test.longest_wait_ms = it
                .test
                .longest_wait_ms
                .max(now_ms() - it.test.waiting_since_ms.take().unwrap())
        });
        let history = &mut host.world.lock().history;
        for ((command, answer), tenant) in commands.into_iter().zip(answers).zip(tenants) {
            let accepted = history.0.entry((log.nonce, command.tenant)).or_default();
            let operation = command
                .operation
                .filter(|_| answer.outcome() == Outcome::Accepted);
            if let Some(Operation::Commit(it)) = operation {
                accepted
                    .written
                    .push((command.term, it.number, it.last_sample_ms));
                continue;
            }
            let record = answer.record.unwrap_or_default();
            *tenant = Tenant {
                term: record.term,
                home: None,
            };
            if operation == Some(Operation::Claim(Claim::default())) {
                tenant.home = Some(Collection {
                    last_sample_ms: record.last_sample_ms,
                    ..Collection::default()
                });
                accepted.claims.push(record);
            } else if operation == Some(Operation::Delete(())) {
                accepted.deletions.push(record.term);
            }
        }
    }
}

/// Submits commands and waits for their answers. No other task may use the node meanwhile.
pub(super) async fn propose(
    node: &Log,
    log: LogIdentity,
    commands: Vec<Command>,
) -> Result<Vec<Answer>, ProposeError> {
    let tickets: Vec<_> = commands
        .into_iter()
        .map(|it| node.submit(log.number(), it))
        .collect();
    let mut answers = Vec::new();
    while answers.len() < tickets.len() {
        node.answered().await;
        answers.extend(node.take_answers());
    }
    assert!(answers.iter().map(|it| it.0).eq(tickets));
    answers.into_iter().map(|it| it.1).collect()
}
