//! Finds a generator that has a tenant's processors, while generators have different settings.
//!
//! A distributor may lack the tenants' settings, so it asks: a generator that would make no series *declines* the
//! push. That counts for all generators with the same settings. If all decline, the tenant has no series on purpose,
//! and the push is sent again without that condition. While all settings are equal, no push is declined.

use std::sync::Arc;

use placement::Member;
use ring::{MemberStatus, Ring};

/// The state of the search for one push.
#[derive(Debug)]
pub(super) struct ProcessorSearch {
    /// `None` if generators may not decline.
    members: Option<Arc<Vec<MemberStatus>>>,
    /// The generators that do not get the spans, and whether they would store them.
    skipped: Vec<(Member, bool)>,
}

impl ProcessorSearch {
    pub(super) fn new(gossip: Option<&Ring>) -> Self {
        Self {
            members: gossip.map(Ring::members),
            skipped: Vec::new(),
        }
    }

    /// Returns whether a generator may decline the push, because another one has other settings.
    pub(super) fn may_decline(&self, generator: &Member) -> bool {
        let own = self.status_of(generator);
        own.is_some_and(|own| self.generators().any(|other| differ(own, other)))
    }

    /// Returns the generators that do not get the spans, starting with one that has declined them.
    pub(super) fn skipped(&self) -> impl Iterator<Item = &Member> {
        self.skipped.iter().map(|(member, _)| member)
    }

    /// Records that a generator has declined the push.
    pub(super) fn record_decline(&mut self, generator: &Member, stores_spans: bool) {
        // The search may have ended while this share was in flight.
        let Some(own) = self.status_of(generator) else {
            return;
        };
        let alike = self.generators().filter(|other| !differ(own, other));
        let alike = alike
            .map(|other| &other.member)
            .filter(|other| other.id != generator.id);
        let skipped = [generator].into_iter().chain(alike);
        let skipped: Vec<_> = skipped
            .map(|member| (member.clone(), stores_spans))
            .collect();
        self.skipped.extend(skipped);
        let is_skipped =
            |other: &MemberStatus| self.skipped().any(|member| member.id == other.member.id);
        if self.generators().all(is_skipped) {
            self.members = None;
            // If some generators store the tenant's spans, the others must not discard them.
            let is_stored = self.skipped.iter().any(|(_, stores_spans)| *stores_spans);
            self.skipped
                .retain(|(_, stores_spans)| is_stored && !stores_spans);
        }
    }

    fn generators(&self) -> impl Iterator<Item = &MemberStatus> {
        let members = self.members.iter().flat_map(|members| members.iter());
        members.filter(|status| status.member.owns_tokens())
    }

    fn status_of(&self, generator: &Member) -> Option<&MemberStatus> {
        self.generators()
            .find(|status| status.member.id == generator.id)
    }
}

/// Returns whether two generators are known to have different settings.
fn differ(one: &MemberStatus, other: &MemberStatus) -> bool {
    let digests = one.settings_digest.zip(other.settings_digest);
    digests.is_some_and(|(one, other)| one != other)
        && other.is_comparable_to(one.member.role, &one.member.version)
}
