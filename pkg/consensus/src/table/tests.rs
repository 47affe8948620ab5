use prost::Message as _;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::Operation::{Age, Commit, Delete, Read};
use super::*;

/// A plain model: the list of all changes, from which it derives each record anew.
#[derive(Default)]
struct History(Vec<(u64, String, Command)>);

impl History {
    fn record(&self, tenant: &str) -> Record {
        let (mut terms, mut hour, mut owner) = (0, 0, (0, None, 0));
        let (mut claims, mut commits, mut times, mut uses) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut was_decided = false;
        for (id, proposer, command) in &self.0 {
            match &command.operation {
                Some(Operation::Claim(claim)) => terms = claim.lowest_term.max(terms + 1),
                Some(Delete(())) => terms += 1,
                Some(Age(())) => hour += 1,
                _ => {}
            }
            if uses.last().is_some_and(|it| hour - it == 25) {
                (owner, claims, commits, times, uses) = Default::default();
            }
            if command.tenant != tenant {
                continue;
            }
            uses.push(hour);
            was_decided |= matches!(command.operation, Some(Commit(_) | Delete(())));
            match command.operation.clone() {
                Some(Operation::Claim(_)) => {
                    owner = (terms, Some(proposer.clone()), *id);
                    claims.push(terms);
                }
                Some(Delete(())) => {
                    (owner, claims, commits) = ((terms, None, 0), Vec::new(), Vec::new())
                }
                Some(Commit(collection)) => {
                    times.push(collection.last_sample_ms);
                    commits.push(Confirmed {
                        term: command.term,
                        writer: proposer.clone(),
                        collection,
                    });
                }
                Some(Read(()) | Age(())) | None => {}
            }
        }
        let order = |it: &Confirmed| (it.term, it.collection.number, it.collection.last_sample_ms);
        Record {
            term: owner.0,
            home: owner.1,
            claim: owner.2,
            confirmed: commits.into_iter().rev().max_by_key(order),
            last_sample_ms: times.into_iter().max().unwrap_or(0),
            first_term: claims.first().copied().unwrap_or(0),
            may_import: !was_decided && uses.first().is_some_and(|it| *it < 25),
            used_hour: uses.last().copied().unwrap_or(0),
        }
    }

    fn answer(&mut self, proposal: &Proposal, command: &Command) -> Answer {
        let before = self.record(&command.tenant);
        let is_reserved = before
            .confirmed
            .as_ref()
            .is_some_and(|it| it.term == before.term && it.collection.reserved_ms > 0);
        let (is_done, is_allowed) = match &command.operation {
            Some(Read(())) => (true, false),
            Some(Operation::Claim(claim)) => (
                before.claim == proposal.id,
                claim.ends_reservation || !is_reserved,
            ),
            Some(Commit(_)) => (false, before.home.as_ref() == Some(&proposal.proposer)),
            Some(Delete(())) => (before.term > 0 && before.home.is_none(), true),
            Some(Age(())) => (false, true),
            None => (false, false),
        };
        let changes = !is_done && is_allowed && before.term == command.term;
        if changes {
            self.0
                .push((proposal.id, proposal.proposer.clone(), command.clone()));
        }
        let is_short = changes && matches!(command.operation, Some(Commit(_)));
        Answer {
            outcome: i32::from(is_done || changes),
            record: Some(self.record(&command.tenant)).filter(|it| it.term > 0 && !is_short),
        }
    }
}

fn random_command(random: &mut SmallRng, table: &Table) -> Command {
    let tenant = ["x", "y", "z"][random.random_range(0..3)];
    let term = table.get(tenant).map_or(0, |it| it.term);
    let operation = match random.random_range(0..16) {
        0 => None,
        1 => Some(Read(())),
        2 => Some(Delete(())),
        3..7 => Some(Operation::Claim(Claim {
            lowest_term: random.random_range(0..30),
            ends_reservation: random.random(),
        })),
        _ => Some(Commit(Collection {
            number: random.random_range(0..4),
            last_sample_ms: random.random_range(0..9),
            holder: random.random_bool(0.5).then(|| "c".to_owned()),
            reserved_ms: random.random_range(0..2),
        })),
    };
    Command {
        tenant: tenant.to_owned(),
        term: term + u64::from(random.random_bool(0.1)),
        operation,
    }
}

#[test]
fn forall_late_and_repeated_proposals_the_table_answers_like_its_history() {
    for seed in 0..100 {
        let mut random = SmallRng::seed_from_u64(seed);
        let (mut table, mut model, mut sent) = (Table::default(), History::default(), Vec::new());
        for id in 1..60 {
            sent.push(Proposal {
                id,
                proposer: ["a", "bb"][random.random_range(0..2)].to_owned(),
                commands: (0..random.random_range(0..4))
                    .map(|_| random_command(&mut random, &table))
                    .collect(),
            });
            if random.random_bool(0.07) {
                sent.last_mut().unwrap().commands =
                    vec![Command::new("", 0, Age(())); random.random_range(1..27)];
            }
            let age = [0, 0, 0, 1, 2, 20][random.random_range(0..6)];
            let proposal = &sent[sent.len().saturating_sub(1 + age)];
            let expected: Vec<_> = proposal
                .commands
                .iter()
                .map(|it| model.answer(proposal, it))
                .collect();
            assert_eq!(table.apply(proposal), expected, "seed {seed}: {proposal:?}");
            for tenant in ["x", "y", "z"] {
                assert_eq!(
                    table.get(tenant).cloned().unwrap_or_default(),
                    model.record(tenant),
                    "seed {seed}"
                );
            }
            let sizes = table
                .records
                .iter()
                .map(|(tenant, record)| size(tenant, record));
            assert_eq!(table.bytes, sizes.sum::<u64>());
            table = Table::decode(table.encode_to_vec().as_slice()).unwrap();
        }
    }
}

#[test]
fn full_table_rejects_only_new_tenants() {
    let mut table = Table {
        bytes: MAX_TABLE_BYTES as u64 - 1,
        ..Table::default()
    };
    let steps = [
        (
            "the last tenant fits",
            "x",
            0,
            Operation::Claim(Claim::default()),
            Outcome::Accepted,
        ),
        (
            "the next does not",
            "y",
            0,
            Operation::Claim(Claim::default()),
            Outcome::Full,
        ),
        (
            "a known one moves",
            "x",
            1,
            Operation::Claim(Claim::default()),
            Outcome::Accepted,
        ),
        ("it expires", "", 0, Age(()), Outcome::Accepted),
        (
            "that makes room",
            "y",
            0,
            Operation::Claim(Claim::default()),
            Outcome::Accepted,
        ),
    ];
    for (id, (name, tenant, term, operation, outcome)) in (1..).zip(steps) {
        let commands = vec![Command::new(tenant, term, operation); 25];
        let answers = table.apply(&Proposal {
            id,
            proposer: "a".to_owned(),
            commands,
        });
        assert_eq!(answers[0].outcome(), outcome, "{name}");
    }
}
