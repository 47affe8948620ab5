//! Helpers and their home exchange what service graphs have learned about the targets of calls.
//!
//! A helper sees only some traces, and a new one has seen none. So it adds its news to its increments,
//! and the home answers with all that it knows whenever that has changed.

use std::sync::Arc;

use proto::cluster::{HomeAnswer, Increments};

use super::tenant_home::Step;
use crate::instance::Instance;

/// The versions of learned targets that a helper has exchanged with a home.
#[derive(Debug, Default)]
pub(super) struct SharedTargets {
    /// The id and incarnation of that home.
    home: Option<(Arc<str>, u64)>,
    /// The helper's version that the home has, the one that is on its way, and the home's version
    /// that the helper has.
    confirmed: u64,
    sent: u64,
    received: u64,
}

impl Step<'_> {
    /// Returns increments for a home with the helper's targets, if the home lacks their last change.
    pub(super) fn with_targets(
        &mut self,
        home: &Arc<str>,
        mut increments: Increments,
    ) -> Increments {
        let Some(helper) = self.instance.clone().filter(|it| !it.is_home()) else {
            return increments;
        };
        let home = (self.view.member(home)).map(|it| (Arc::clone(home), it.incarnation));
        let shared = &mut self.entry.as_helper.targets;
        if shared.home != home {
            *shared = SharedTargets {
                home,
                ..SharedTargets::default()
            };
        }
        shared.sent = helper.learned_targets().version();
        if shared.sent != shared.confirmed {
            increments.learned = helper.learned_targets().export();
        }
        increments.learned_version = shared.received;
        increments
    }

    /// Takes the targets from the answer of a home that has accepted increments.
    pub(super) fn take_targets(&mut self, answer: &HomeAnswer) {
        let shared = &mut self.entry.as_helper.targets;
        (shared.confirmed, shared.received) = (shared.sent, answer.learned_version);
        if let Some(helper) = self.helper() {
            helper.learned_targets().import(&answer.learned);
        }
    }
}

/// Takes the targets from a helper's increments, and adds those of the home to the answer.
pub(super) fn exchange(
    home: &Instance,
    increments: &Increments,
    mut answer: HomeAnswer,
) -> HomeAnswer {
    let targets = home.learned_targets();
    targets.import(&increments.learned);
    answer.learned_version = targets.version();
    if answer.learned_version != increments.learned_version {
        answer.learned = targets.export();
    }
    answer
}
