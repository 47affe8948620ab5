use fixtures::Format;
use prost::Message as _;

use super::*;
use crate::{Announcement, Claim, Collection, Command, Founding, Operation, Proposal, Table};

pub(crate) const LOG: LogIdentity = LogIdentity {
    generation: 1,
    founded_ms: 2,
    nonce: 3,
};
pub(crate) const VOTE: Vote = Vote {
    term: 5,
    leader: 4,
    is_committed: true,
};

/// Values that use every field.
pub(crate) struct Example {
    pub(crate) seats: Seats,
    pub(crate) snapshot: Snapshot,
    pub(crate) entries: Vec<Entry>,
    proposal: Bytes,
    answers: Vec<Answer>,
}

pub(crate) fn id(index: u64) -> LogId {
    LogId {
        term: 5,
        leader: 4,
        index,
    }
}

pub(crate) fn example() -> Example {
    let collection = Collection {
        number: 6,
        last_sample_ms: 7,
        holder: Some("b".to_owned()),
        reserved_ms: 8,
    };
    let commands = vec![
        Command::new("", 0, Operation::Age(())),
        Command::new(
            "x",
            0,
            Operation::Claim(Claim {
                lowest_term: 9,
                ends_reservation: true,
            }),
        ),
        Command::new("x", 9, Operation::Commit(collection)),
        Command::new("x", 0, Operation::Read(())),
        Command::new("y", 0, Operation::Delete(())),
    ];
    let (proposal, mut table) = (
        Proposal {
            id: 10,
            proposer: "a".to_owned(),
            commands,
        },
        Table::default(),
    );
    let (answers, proposal) = (
        table.apply(&proposal),
        Bytes::from(proposal.encode_to_vec()),
    );
    let peer = Peer {
        name: "a".to_owned(),
        zone: "z".to_owned(),
        is_witness: true,
    };
    let membership = Membership {
        voters: vec![Voters { ids: vec![4] }],
        peers: [(4, peer)].into(),
    };
    Example {
        snapshot: Snapshot {
            applied: Some(id(2)),
            membership_id: Some(id(1)),
            membership: membership.clone(),
            table: table.encode_to_vec().into(),
        },
        entries: vec![
            Entry {
                id: id(3),
                proposal: Some(proposal.clone()),
                membership: None,
            },
            Entry {
                id: id(4),
                proposal: None,
                membership: Some(membership.clone()),
            },
        ],
        seats: Seats {
            entry: id(4),
            membership,
        },
        proposal,
        answers,
    }
}

#[test]
fn calls_and_gossip_match_their_fixture() {
    let Example {
        seats,
        snapshot,
        entries,
        proposal,
        answers,
    } = example();
    let calls = [
        Call::Append(Append {
            entries,
            committed: Some(id(2)),
        }),
        Call::PreVote(()),
        Call::Vote(Candidacy {
            invited_by: Some(VOTE),
        }),
        Call::Snapshot(snapshot),
        Call::Transfer(11),
        Call::Propose(proposal.clone()),
        Call::Relayed(proposal),
        Call::Ping(()),
    ];
    let request = |call| Request {
        log: LOG,
        recipient: 12,
        vote: VOTE,
        position: Some(id(2)),
        call: Some(call),
    };
    let response = Response {
        is_accepted: true,
        vote: Some(VOTE),
        position: Some(id(4)),
        answers,
        leader: "a".to_owned(),
        is_short_of_cpu: false,
    };
    let founding = Founding {
        log: LOG,
        membership: seats.membership.clone(),
    };
    let announcement = Announcement {
        log: Some(LOG),
        replica: Some(4),
        leader_term: Some(5),
        seats: Some(seats),
    };
    let messages = [
        calls
            .map(|it| request(it).encode_length_delimited_to_vec())
            .concat(),
        response.encode_length_delimited_to_vec(),
        founding.encode_length_delimited_to_vec(),
        announcement.encode_length_delimited_to_vec(),
    ];
    Format::new(env!("CARGO_MANIFEST_DIR"), "log-calls")
        .check(1, &messages.concat())
        .unwrap();
}
