//! The replicated state machine: a fencing token (the *term*) and the last confirmed collection of each tenant.
//!
//! It has no I/O and reads no clock. Each change names the term that it expects, and no term is used twice. A proposal
//! that arrives late or twice can therefore neither lower a version nor bring one back.

use std::collections::BTreeMap;

use crate::config::{MAX_TABLE_BYTES, RECORD_HOURS};

/// The records of all tenants.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Table {
    #[prost(btree_map = "string, message", tag = "1")]
    records: BTreeMap<String, Record>,
    /// The last term of any tenant. One counter for all lets records be removed without a tombstone.
    #[prost(uint64, tag = "2")]
    last_term: u64,
    /// The sum of [`size`] over the records.
    #[prost(uint64, tag = "3")]
    bytes: u64,
    /// The number of [`Operation::Age`] so far.
    #[prost(uint64, tag = "4")]
    hour: u64,
}

/// What the cluster has decided about a tenant. The default stands for an unknown tenant.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Record {
    /// The current term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The generator that has claimed it; `None` after a deletion.
    #[prost(string, optional, tag = "2")]
    pub home: Option<String>,
    /// The id of the proposal with that claim.
    #[prost(fixed64, tag = "3")]
    pub claim: u64,
    /// The last confirmed collection. Without one, counters start at 0.
    #[prost(message, optional, tag = "4")]
    pub confirmed: Option<Confirmed>,
    /// The time that a new home's samples must follow, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "5")]
    pub last_sample_ms: i64,
    /// The term of the claim that has made the record, or has followed its deletion. No older state continues.
    #[prost(uint64, tag = "6")]
    pub first_term: u64,
    /// Whether the tenant has certainly had no commit and no deletion, so that a state from before the log may continue.
    #[prost(bool, tag = "7")]
    pub may_import: bool,
    /// The age of the table at the last claim, commit or deletion.
    #[prost(uint64, tag = "8")]
    pub used_hour: u64,
}

/// The conditions of a claim.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Claim {
    /// The lowest acceptable new term, so that terms also rise from one log to the next.
    #[prost(uint64, tag = "1")]
    pub lowest_term: u64,
    /// Whether it also succeeds if the home has [reserved](Record::reserved_ms) the tenant.
    #[prost(bool, tag = "2")]
    pub ends_reservation: bool,
}

/// A collection whose samples may have been written. Its term and number are the version of its state.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Confirmed {
    /// The term in which it was made.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The home of that term. Unless it has crashed, it has the state.
    #[prost(string, tag = "2")]
    pub writer: String,
    /// The collection.
    #[prost(message, required, tag = "3")]
    pub collection: Collection,
}

/// The commit record of a collection.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Collection {
    /// The sequence number of its state within the term. An unchanged tenant repeats it with a later time.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The time of its newest sample, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "2")]
    pub last_sample_ms: i64,
    /// The generator that has a copy of the state.
    #[prost(string, optional, tag = "3")]
    pub holder: Option<String>,
    /// The time for which candidates should wait for a home with a backlog of samples, in milliseconds.
    #[prost(uint64, tag = "4")]
    pub reserved_ms: u64,
}

/// A batch of commands from one generator, and one entry of the log.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Proposal {
    /// A random number, by which a repeated claim is recognized.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The id of the generator.
    #[prost(string, tag = "2")]
    pub proposer: String,
    /// The commands. Each succeeds or fails on its own.
    #[prost(message, repeated, tag = "3")]
    pub commands: Vec<Command>,
}

/// An operation on one tenant.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Command {
    /// The id of the tenant.
    #[prost(string, tag = "1")]
    pub tenant: String,
    /// The term that the proposer takes for the current one; 0 for an unknown tenant.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The operation; `None` if this version does not know it.
    #[prost(oneof = "Operation", tags = "3, 4, 5, 6, 7")]
    pub operation: Option<Operation>,
}

/// The kinds of commands. A new kind may only be proposed once all replicas know it, or their tables would differ.
#[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
pub enum Operation {
    /// Returns the record, whatever the term.
    #[prost(message, tag = "3")]
    Read(()),
    /// Makes the proposer the home, in a new term.
    #[prost(message, tag = "4")]
    Claim(Claim),
    /// Confirms a collection of the home, which may then release its samples.
    #[prost(message, tag = "5")]
    Commit(Collection),
    /// Ends the term and the version, so that no state continues. The time of the last sample stays.
    #[prost(message, tag = "6")]
    Delete(()),
    /// Counts an hour, and removes all records that were not used for a day. Only the leader proposes it.
    #[prost(message, tag = "7")]
    Age(()),
}

/// The answer to a command.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Answer {
    /// The decision, as an [`Outcome`].
    #[prost(enumeration = "Outcome", tag = "1")]
    pub outcome: i32,
    /// The record after the command, if there is one. Accepted commits, which are most commands, omit it.
    #[prost(message, optional, tag = "2")]
    pub record: Option<Record>,
}

/// The decision on a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
pub enum Outcome {
    /// The record is not what the command expects.
    Rejected = 0,
    /// The command is in effect.
    Accepted = 1,
    /// The table has no room for another tenant.
    Full = 2,
}

impl Command {
    /// Returns a command for a tenant whose current term is expected to be `term`.
    pub fn new(tenant: impl Into<String>, term: u64, operation: Operation) -> Self {
        Self {
            tenant: tenant.into(),
            term,
            operation: Some(operation),
        }
    }
}

impl Table {
    /// Returns the record of a tenant.
    pub fn get(&self, tenant: &str) -> Option<&Record> {
        self.records.get(tenant)
    }

    /// Applies the commands in their order, and returns an answer for each.
    pub fn apply(&mut self, proposal: &Proposal) -> Vec<Answer> {
        let answer = |command: &Command| {
            let outcome = self.decide(proposal, command);
            let is_routine = outcome == Outcome::Accepted
                && matches!(command.operation, Some(Operation::Commit(_)));
            Answer {
                outcome: outcome.into(),
                record: if is_routine {
                    None
                } else {
                    self.get(&command.tenant).cloned()
                },
            }
        };
        proposal.commands.iter().map(answer).collect()
    }

    /// Returns an estimate of its encoded size.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes as usize
    }

    fn age(&mut self) -> Outcome {
        self.hour += 1;
        for (tenant, record) in self
            .records
            .extract_if(.., |_, it| it.used_hour + RECORD_HOURS < self.hour)
        {
            self.bytes -= size(&tenant, &record);
        }
        Outcome::Accepted
    }

    fn decide(&mut self, proposal: &Proposal, command: &Command) -> Outcome {
        let Command {
            tenant,
            term,
            operation,
        } = command;
        // Later, an unknown tenant may be one whose record has expired.
        let mut unknown = Record {
            may_import: self.hour <= RECORD_HOURS,
            ..Record::default()
        };
        let record = self.records.get_mut(tenant).unwrap_or(&mut unknown);
        let size_before = size(tenant, record);
        let is_home = record.home.as_ref() == Some(&proposal.proposer);
        match operation {
            Some(Operation::Age(())) => return self.age(),
            Some(Operation::Read(())) => return Outcome::Accepted,
            // These two are in effect already. The first answer may have been lost.
            Some(Operation::Claim(_)) if is_home && record.claim == proposal.id => {
                return Outcome::Accepted;
            }
            Some(Operation::Delete(())) if record.term != 0 && record.home.is_none() => {
                return Outcome::Accepted;
            }
            _ if *term != record.term => return Outcome::Rejected,
            Some(Operation::Claim(_) | Operation::Delete(()))
                if record.term == 0 && self.bytes >= MAX_TABLE_BYTES as u64 =>
            {
                return Outcome::Full;
            }
            Some(Operation::Claim(claim))
                if claim.ends_reservation || record.reserved_ms() == 0 =>
            {
                // The cap leaves room for all later terms, whatever a damaged state asks for.
                self.last_term = (self.last_term + 1).max(claim.lowest_term.min(u64::MAX / 2));
                if record.home.is_none() {
                    record.first_term = self.last_term;
                }
                (record.term, record.claim) = (self.last_term, proposal.id);
                record.home = Some(proposal.proposer.clone());
            }
            Some(Operation::Commit(collection)) if is_home => {
                record.confirm(&proposal.proposer, collection)
            }
            Some(Operation::Delete(())) => {
                self.last_term += 1;
                *record = Record {
                    term: self.last_term,
                    last_sample_ms: record.last_sample_ms,
                    ..Record::default()
                };
            }
            Some(Operation::Claim(_) | Operation::Commit(_)) | None => return Outcome::Rejected,
        }
        record.used_hour = self.hour;
        self.bytes = self.bytes + size(tenant, record) - size_before;
        if unknown.term != 0 {
            self.records.insert(tenant.clone(), unknown);
        }
        Outcome::Accepted
    }
}

impl Record {
    /// Returns the time for which candidates should wait for the present home, in milliseconds.
    pub fn reserved_ms(&self) -> u64 {
        let current = self.confirmed.as_ref().filter(|it| it.term == self.term);
        current.map_or(0, |it| it.collection.reserved_ms)
    }

    fn confirm(&mut self, writer: &str, collection: &Collection) {
        let order = |term, it: &Collection| (term, it.number, it.last_sample_ms);
        let last = self
            .confirmed
            .as_ref()
            .map(|it| order(it.term, &it.collection));
        // A proposal that has timed out can arrive after a later one.
        if Some(order(self.term, collection)) > last {
            self.confirmed = Some(Confirmed {
                term: self.term,
                writer: writer.to_owned(),
                collection: collection.clone(),
            });
        }
        self.may_import = false;
        self.last_sample_ms = self.last_sample_ms.max(collection.last_sample_ms);
    }
}

/// Estimates the encoded size of a record in bytes, including the writer and the holder that commits will add.
fn size(tenant: &str, record: &Record) -> u64 {
    match record.term {
        0 => 0,
        _ => (tenant.len() + 3 * record.home.as_ref().map_or(0, String::len) + 80) as u64,
    }
}

#[cfg(test)]
mod tests;
