//! A replicated log (Raft) that decides each tenant's home and its last confirmed collection.
//!
//! openraft elects the leader, replicates entries and changes the voters, and redb stores the log. This crate adds the
//! state machine ([`Table`]), the choice of voters, a failure detector, and the batching of commands. A process uses
//! it through a [`Log`]. `docs/internals/adr/0088-replicated-log.md` has the reasons.

mod config;
mod detector;
mod discovery;
mod error;
mod file;
mod gossip;
mod host;
mod log;
mod network;
mod node;
mod queue;
mod raft_types;
mod seats;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod status;
mod store;
mod table;
mod thread;
mod wire;

pub use config::{CALL_TIMEOUT, Config, MAX_CALL_BYTES};
pub use error::{AnswerError, ProposeError};
pub use gossip::{Announcement, Founding, LogIdentity, Member, Role, Standing};
pub use log::Log;
pub use queue::Ticket;
pub use status::{Seat, Status};
pub use table::{
    Answer, Claim, Collection, Command, Confirmed, Operation, Outcome, Proposal, Record, Table,
};
pub use thread::Transport;
