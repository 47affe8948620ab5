//! The type parameters of openraft.

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use openraft::{AsyncRuntime, OptionalSend, RaftTypeConfig, impls};

use crate::host::Host;
use crate::table::Answer;
use crate::wire::Peer;

/// A Raft id that no replica has.
pub(crate) const NO_REPLICA: u64 = 0;

/// This kind of id orders the candidates of one term, so that a split vote needs no second election.
pub(crate) type LeaderId = impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type Vote = impls::Vote<LeaderId>;
pub(crate) type LogId = impls::LogId<LeaderId>;
pub(crate) type Membership = impls::Membership<u64, Peer>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type Payload = impls::EntryPayload<EncodedProposal, Membership>;
pub(crate) type Entry = impls::Entry<LeaderId, Payload>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, Bytes>;
pub(crate) type Instant<H> = <<H as Host>::Runtime as AsyncRuntime>::Instant;

/// A proposal in the log. It stays encoded, so that replication only copies bytes.
#[derive(Clone, Debug)]
pub(crate) struct EncodedProposal(pub(crate) Bytes);

/// The types for a host. openraft's macro takes no type parameter, and `derive` would put its bounds on the host.
pub(crate) struct Types<H>(PhantomData<fn() -> H>);

impl fmt::Display for EncodedProposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "proposal of {} bytes", self.0.len())
    }
}

impl<H: Host> RaftTypeConfig for Types<H> {
    type D = EncodedProposal;
    type R = Vec<Answer>;
    type NodeId = u64;
    type Node = Peer;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = impls::ChangeMembers<u64, Peer>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = H::Runtime;
    type Responder<T: OptionalSend + 'static> = impls::ProgressResponder<Self, T>;
    type Batch<T: OptionalSend + 'static> = impls::InlineBatch<T>;
    type ErrorSource = impls::BoxedErrorSource;
}

impl<H> fmt::Debug for Types<H> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Types")
    }
}

impl<H> Default for Types<H> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<H> Clone for Types<H> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<H> Copy for Types<H> {}

impl<H> PartialEq for Types<H> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<H> Eq for Types<H> {}

impl<H> PartialOrd for Types<H> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<H> Ord for Types<H> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}
