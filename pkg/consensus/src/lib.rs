//! A replicated log (Raft) that decides each tenant's home and its last confirmed collection.
//!
//! openraft elects the leader, replicates entries and changes the voters, and redb stores the log. This crate adds the
//! state machine ([`Table`]), the choice of voters, and the routing of proposals ([`Node`]). All I/O goes through a
//! [`Host`], so the same code runs in a simulation. `docs/internals/adr/0088-replicated-log.md` has the reasons.

mod config;
mod error;
mod file;
mod host;
mod network;
mod node;
mod raft_types;
mod seats;
#[cfg(test)]
mod simulation;
mod store;
mod table;
mod wire;

pub use config::{Config, MAX_PROPOSAL_BYTES};
pub use error::{AnswerError, ProposeError};
pub use file::LogFile;
pub use host::{Announcement, Host, LogIdentity, Member, Role, Standing};
pub use node::{Node, Seat, Status};
pub use openraft::{AsyncRuntime, TokioRuntime};
pub use table::{
    Answer, Collection, Command, Confirmed, Operation, Outcome, Proposal, Record, Table,
};
