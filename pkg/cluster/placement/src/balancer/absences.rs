//! Keeps the choice of a home while that generator restarts.
//!
//! A choice exists only in the reports of live generators. If it ended with the chosen one, a rolling restart would
//! put all large tenants back where their hash says. So the generator that has the tenant meanwhile repeats it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::TenantId;

use super::moves::choices;
use super::{Balancer, LargeTenant, REPEATED_REPORTS};
use crate::member::Member;
use crate::node_report::HomeChoice;
use crate::placement::Placement;

/// How long a choice waits for its generator. The ring lists a dead member for as long.
const MAX_ABSENCE: Duration = Duration::from_secs(10 * 60);

impl Balancer {
    /// Takes over the choices that a generator may have lost, if this is that generator or the next in the order.
    pub(super) fn keep_choices_of_absent(&mut self, placement: &Arc<Placement>, now: Instant) {
        let previous = std::mem::replace(&mut self.previous, Arc::clone(placement));
        // In its first report, all generators are new to this one.
        let is_first = previous.members().is_empty();
        let was_absent = std::mem::take(&mut self.absent);
        // The report of a generator vanishes as soon as it counts as dead.
        let assignments = previous.assignments().iter().chain(placement.assignments());
        for (id, choice) in assignments.filter_map(|(id, it)| Some((id, it.home.as_ref()?))) {
            let chosen = choice.generator.as_str();
            let member = active(placement, chosen);
            if member.is_none() {
                let since = was_absent.get(chosen).copied().unwrap_or(now);
                self.absent.insert(chosen.to_owned(), since);
            } else if member == active(&previous, chosen) || is_first && chosen != &*self.id {
                continue;
            }
            let Ok(id) = TenantId::parse(id) else {
                continue;
            };
            let next = choices(placement, &id).into_iter().find(|it| *it != chosen);
            if chosen == &*self.id || next == Some(&*self.id) {
                let tenant = self.tenants.entry(id).or_insert_with(|| LargeTenant {
                    is_movable: true,
                    needs_traces: true,
                    ..LargeTenant::default()
                });
                tenant.home = tenant.home.take().max(Some(choice.clone()));
                tenant.reports_left = REPEATED_REPORTS;
            }
        }
    }

    /// Returns the id of the generator that was chosen as a tenant's home, unless it is absent.
    pub(super) fn chosen<'a>(&self, tenant: &'a LargeTenant) -> Option<&'a str> {
        let chosen = tenant.home.as_ref().map(|choice| &*choice.generator);
        chosen.filter(|id| !self.absent.contains_key(*id))
    }
}

/// Returns whether the generator of a choice has been absent for too long.
pub(super) fn has_expired(
    absent: &BTreeMap<String, Instant>,
    choice: &HomeChoice,
    now: Instant,
) -> bool {
    let since = absent.get(&choice.generator);
    since.is_some_and(|since| now.duration_since(*since) >= MAX_ABSENCE)
}

fn active<'a>(placement: &'a Placement, id: &str) -> Option<&'a Member> {
    let member = placement.member(placement.index_of(id)?);
    member.filter(|it| it.owns_tokens())
}
