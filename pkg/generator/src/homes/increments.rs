//! Helpers send their counts to the home, with stop-and-wait: the next increments follow when the last ones are
//! confirmed. The home recognizes repeated ones by their sequence number, which is part of its state.

use std::sync::Arc;
use std::time::Duration;

use proto::cluster::home_request::Kind;
use proto::cluster::{AppliedIncrements, HomeAnswer, HomeOutcome, Increments};
use telemetry::error_chain;

use super::calls::{Ticket, answer};
use super::shared_targets;
use super::tenant_home::{Pause, Step};
use crate::instance::Instance;

/// The time between two increments of a helper.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time between two checks for idle label sets on a helper without spans.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// The pause after increments were not confirmed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Step<'_> {
    /// Sends the oldest increments that are not confirmed, or new ones if they are due.
    pub(super) fn send_increments(&mut self) {
        let has_new = self.has_new_increments();
        let helper = &mut self.entry.as_helper;
        helper.waiting_since = match has_new || !helper.unconfirmed.is_empty() {
            true => helper.waiting_since.or(Some(self.now)),
            false => None,
        };
        if helper.is_sending || !helper.send_pause.is_over(self.now) {
            return;
        }
        let Some(home) = self.home_for_increments() else {
            return;
        };
        if self.entry.as_helper.unconfirmed.is_empty() && self.are_increments_due(has_new) {
            self.take_increments();
        }
        if let Some(increments) = self.entry.as_helper.unconfirmed.front() {
            let ticket = Ticket::Increments(increments.incarnation, increments.sequence);
            let converting = &self.entry.as_helper.converting_home;
            let increments = match converting.is_some() && *converting == self.incarnation(&home) {
                true => increments.clone(),
                false => self.for_any_version(increments.clone()),
            };
            let increments = self.with_targets(&home, increments);
            self.send(&home, Kind::Increments(increments), ticket);
            self.entry.as_helper.is_sending = true;
        }
    }

    fn incarnation(&self, id: &Arc<str>) -> Option<(Arc<str>, u64)> {
        Some((Arc::clone(id), self.view.member(id)?.incarnation))
    }

    /// Returns the generator that is most likely the home, unless it is this one.
    pub(super) fn home_for_increments(&self) -> Option<Arc<str>> {
        let known = self.entry.as_helper.home.clone();
        let known =
            known.filter(|id| *id != self.state.identity.id && self.view.member(id).is_some());
        let alive = known.clone().filter(|id| self.view.is_alive(id));
        alive.or_else(|| self.other_first()).or(known)
    }

    fn are_increments_due(&self, has_new: bool) -> bool {
        let Some(instance) = self.helper() else {
            return false;
        };
        let pause = self.entry.as_helper.take_pause;
        match has_new {
            true => {
                pause.is_over(self.now)
                    || !self.view.is_active(&self.state.identity.id)
                    || instance.role().is_full()
            }
            false => pause.is_over(self.now.checked_sub(IDLE_INTERVAL).unwrap_or(self.now)),
        }
    }

    /// Moves the counts of the helper's registry to the increments that wait for confirmation.
    pub(super) fn take_increments(&mut self) {
        self.entry.as_helper.take_pause.set(self.now + INTERVAL);
        if let Some((registry, spans)) = self.helper().and_then(|it| it.role().take_increments()) {
            self.entry.as_helper.unconfirmed.push_back(Increments {
                source: self.state.identity.id.to_string(),
                incarnation: self.state.identity.incarnation,
                sequence: self.state.next_sequence(),
                spans,
                registry,
                ..Increments::default()
            });
        } else {
            self.entry.as_helper.waiting_since = None;
        }
    }

    /// Handles the answer to increments.
    pub(super) fn increments_answered(
        &mut self,
        by: &Arc<str>,
        sent: (u64, u64),
        answer: &HomeAnswer,
    ) {
        let is_from_first = self.entry.order.first() == Some(by);
        let converting_home = self.incarnation(by).filter(|_| answer.converts_buckets);
        let helper = &mut self.entry.as_helper;
        if helper
            .unconfirmed
            .front()
            .map(|it| (it.incarnation, it.sequence))
            != Some(sent)
        {
            return;
        }
        helper.is_sending = false;
        helper.converting_home = converting_home;
        if answer.outcome() == HomeOutcome::Accepted {
            helper.unconfirmed.pop_front();
            helper.home = Some(Arc::clone(by));
            helper.waiting_since = None;
            self.take_targets(answer);
        } else {
            // Only the first generator keeps asking who the home is. Others could refer to each other forever.
            helper.home =
                (is_from_first && !answer.home.is_empty()).then(|| answer.home.as_str().into());
            helper.send_pause.set(self.now + RETRY_PAUSE);
            helper.claim_pause = Pause::default();
        }
    }

    /// Answers the increments of a helper.
    pub(super) fn answer_increments(&mut self, increments: &Increments) -> HomeAnswer {
        if let Some(home) = self.home() {
            self.apply_increments(&home, increments);
            let accepted = HomeAnswer {
                converts_buckets: true,
                ..answer(HomeOutcome::Accepted, self.highest_term())
            };
            return shared_targets::exchange(&home, increments, accepted);
        }
        self.start_as_invited();
        HomeAnswer {
            home: self
                .entry
                .as_helper
                .home
                .as_deref()
                .unwrap_or_default()
                .to_owned(),
            ..answer(HomeOutcome::Rejected, self.highest_term())
        }
    }

    /// Adds increments to the series of the home, unless it has them already.
    pub(super) fn apply_increments(&mut self, home: &Instance, increments: &Increments) {
        let Increments {
            source,
            incarnation,
            sequence,
            spans,
            registry,
            original_registry,
            ..
        } = increments;
        let registry = match original_registry.is_empty() {
            true => registry,
            false => original_registry,
        };
        let applied = &mut self.entry.as_home.applied;
        let is_of_source =
            |it: &AppliedIncrements| it.source == *source && it.incarnation == *incarnation;
        if applied
            .iter()
            .any(|it| is_of_source(it) && it.sequence >= *sequence)
        {
            return;
        }
        applied.retain(|it| !is_of_source(it));
        applied.push(AppliedIncrements {
            source: source.clone(),
            incarnation: *incarnation,
            sequence: *sequence,
            applied_ms: self.tenants.now_ms(),
        });
        home.update_unless_collecting(&self.tenants.dependencies.overrides);
        let tenant = self.tenant;
        match home.role().add_increments(registry, *spans) {
            Ok(0) => {}
            Ok(series) => {
                self.state.metrics.series_rejected.inc_by(series);
                if let Some(suppressed) = self.state.rejection_log.admit() {
                    tracing::warn!(
                        %tenant, helper = source, series, suppressed,
                        "a helper has other metrics than this generator, or unrelated histogram buckets; their \
                         counts are lost until both have the same settings for the tenant"
                    );
                }
            }
            // Sending them again would not help.
            Err(error) => {
                self.state.metrics.spans_lost.inc_by(*spans);
                let error = error_chain(&error);
                tracing::error!(%tenant, helper = source, spans, %error, "cannot read the counts of a helper");
            }
        }
    }
}
