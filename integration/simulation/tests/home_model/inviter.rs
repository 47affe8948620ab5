//! A candidate asks the generator that has invited it, even if that has no vote and is not in the tenant's order.

use std::sync::Arc;
use std::time::Duration;

use homes::{Answer, Epoch, Kind, Outcome, Peer, Request, Roster, Step, Tenant, View};

use crate::host::Counter;

/// The generator `a`. It votes together with `b`, and `c` has no seat.
#[derive(Default)]
struct Candidate {
    tenant: Tenant,
    host: Counter,
    now: Duration,
}

impl Candidate {
    fn step(&mut self, run: impl FnOnce(&mut Step<'_>)) {
        let peer = Peer {
            has_quorum: true,
            ..Peer::default()
        };
        let current = Epoch {
            number: 1,
            voters: ["a", "b"].map(|id| (id.to_owned(), 0)).into(),
            casting_vote: None,
        };
        let view = View {
            id: "a".to_owned(),
            peers: ["b", "c"].map(|id| (id.to_owned(), peer.clone())).into(),
            own: peer,
            roster: Some(Arc::new(Roster {
                current,
                ..Roster::default()
            })),
            is_settled: true,
            ..View::default()
        };
        self.now += Duration::from_secs(1);
        self.host.effects.requests.clear();
        run(&mut Step {
            tenant: &mut self.tenant,
            host: &mut self.host,
            view: &view,
            order: &["a".to_owned()],
            now: self.now,
        });
    }

    fn invited_by(&mut self, sender: &str) {
        let request = Request {
            epoch: 1,
            lacks_processors: false,
            kind: Kind::Invite(0),
        };
        self.step(|step| _ = step.answer(sender, request));
    }

    fn answered_by_b(&mut self, outcome: Outcome) {
        let ticket = self.host.effects.requests[0].2;
        self.step(|step| {
            step.answered(
                "b",
                ticket,
                Answer {
                    outcome,
                    ..Answer::default()
                },
            )
        });
    }

    fn request_to_c(&self) -> Option<&Kind> {
        let mut requests = self.host.effects.requests.iter();
        requests
            .find(|(to, ..)| *to == 2)
            .map(|(_, request, _)| &request.kind)
    }
}

#[test]
fn inviter_is_asked_in_a_running_claim_and_in_each_later_attempt() {
    let mut candidate = Candidate::default();
    candidate.invited_by("b");
    candidate.answered_by_b(Outcome::Accepted);
    assert!(candidate.tenant.is_claiming() && candidate.request_to_c().is_none());
    candidate.invited_by("c");
    for _ in 0..2 {
        assert!(matches!(candidate.request_to_c(), Some(Kind::Claim(_))));
        candidate.answered_by_b(Outcome::Rejected);
        candidate.step(|step| step.tick());
        assert_eq!(candidate.request_to_c(), Some(&Kind::Probe));
        candidate.answered_by_b(Outcome::Accepted);
    }
}
