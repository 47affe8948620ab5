//! Overflow slots: they hold the counts of label sets over the limits, within the reserve. They always
//! keep the status. While there is room, they also keep the names of services, and histograms. The totals of
//! services can also borrow the room of ordinary label sets, which the next collection then evicts.

use std::collections::{BTreeMap, HashMap};
use std::{iter, slice};

use model::{LabelSet, LabelSetBuf};
use telemetry::Expected;

use super::{END_SOON_MS, Table};
use crate::fingerprint::hash_label;
use crate::limits::{Claim, Class, Counts, Limiter};
use crate::schema::MetricKind;
use crate::slots::{Slot, SlotState};

/// The label of overflow series.
const OVERFLOW_LABEL: &str = "metric_overflow";

/// The overflow slots of a table that are in use.
#[derive(Debug, Default)]
pub(crate) struct OverflowSlots {
    /// What each one takes of the reserve, and the two services of a call, by the number of the slot.
    claims: BTreeMap<u32, (Claim, Option<[u64; 2]>)>,
    /// For each client and each server, the number of slots that name it together with the other side.
    calls: HashMap<u64, u64>,
    /// A buffer for the label set of a slot.
    buffer: LabelSetBuf,
}

impl Table {
    /// Returns the overflow slot for a label set. It names the services of the label set. If there is
    /// no room for that, it names only the service of a call that has more slots, or none.
    pub(crate) fn overflow(
        &mut self,
        labels: LabelSet<'_>,
        has_failures: bool,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> u32 {
        let mut buffer = std::mem::take(&mut self.overflows.buffer);
        let number = (0..3).find_map(|attempt| {
            let rule = &self.schema.overflow;
            let (services, kinds) = match attempt {
                0 => (rule.services.as_slice(), rule.kinds.as_slice()),
                1 => (slice::from_ref(self.busier_side(labels)?), &[][..]),
                _ => (&[][..], &[][..]),
            };
            buffer.clear();
            for name in services.iter().chain(kinds) {
                buffer.push(name, labels.get(name).unwrap_or(""));
            }
            // Last, so that they win if settings give another label the same name.
            for (name, value) in rule
                .status(labels, has_failures)
                .into_iter()
                .chain([(OVERFLOW_LABEL, "true")])
            {
                buffer.push(name, value);
            }
            self.admit_overflow(buffer.finish(), has_failures, limiter, now_ms)
        });
        self.overflows.buffer = buffer;
        // The last attempt is a shared slot, for which there is always room.
        number.expected().unwrap_or_default()
    }

    /// Notes the environment of a label set whose spans go to the slot `number`, if that slot does not keep it.
    pub(crate) fn note_nameless(
        &self,
        labels: LabelSet<'_>,
        number: u32,
        spans: f64,
        limiter: &mut Limiter,
    ) {
        let (rule, slot) = (&self.schema.overflow, self.slots.get(number));
        if rule.environment.is_some()
            && slot.is_some_and(|it| it.head.is_overflow && !rule.has_services(it.labels()))
            && rule.has_services(labels)
            && self.schema.metrics().any(|it| it.kind != MetricKind::Gauge)
            && let Some(environment) = self.schema.environment(labels)
        {
            limiter.nameless.add(environment, spans);
        }
    }

    /// Returns the slot for an overflow slot of a restored or replaced table. It has no place in the
    /// reserve until the next [`Tables::recount_overflow`](crate::tables::Tables::recount_overflow).
    pub(crate) fn readmit_overflow(
        &mut self,
        labels: LabelSet<'_>,
        omits_histograms: bool,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> u32 {
        let (hash, known) = self.find(labels);
        if let Some(number) = known.filter(|number| !self.slots.is_ended(*number)) {
            return number;
        }
        let number = self.open(hash, labels, known, limiter, now_ms);
        self.set_omits_histograms(number, omits_histograms);
        self.claim(number, Class::Excess, limiter);
        number
    }

    /// Returns the slot for the labels of an overflow series, and creates it if there is room.
    fn admit_overflow(
        &mut self,
        labels: LabelSet<'_>,
        has_failures: bool,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> Option<u32> {
        let (hash, known) = self.find(labels);
        // Spans can have just the labels of an overflow series. Their slot has no claim.
        let in_use = known.filter(|number| !self.slots.is_ended(*number));
        if in_use.is_some_and(|number| self.overflows.class(number) != Some(Class::Excess)) {
            return in_use;
        }
        let class = self.class_of(labels, has_failures);
        // Neither service of a call may be in more slots than are free, so that a service with many
        // calls leaves room for those of others.
        let call = self.call(labels).into_iter().flatten();
        let taken = call.map(|service| self.overflows.calls_of(service)).max();
        let class = self.place(class, taken.unwrap_or(0), limiter)?;
        if class == Class::Borrowed && !limiter.can_book(self.schema.total(labels)?) {
            return None;
        }
        if let Some(number) = in_use {
            self.claim(number, class, limiter);
            self.review_histograms(number, limiter);
            return in_use;
        }
        let number = self.open(hash, labels, known, limiter, now_ms);
        self.note_failure(number, self.schema.overflow.has_failure_status(labels));
        self.set_omits_histograms(number, true);
        self.claim(number, class, limiter);
        if self.is_live() && limiter.crowds_scrapes(Counts::default()) {
            self.set_deferred(number, true, limiter);
        }
        self.offer_histograms(number, limiter);
        Some(number)
    }

    /// Sets whether scrapes leave out an overflow slot. No scrape may have shown one that becomes deferred.
    pub(crate) fn set_deferred(&mut self, number: u32, is_deferred: bool, limiter: &mut Limiter) {
        if let Some(class) = self.overflows.class(number)
            && let Some(slot) = self.slots.get_mut(number)
        {
            slot.head.is_deferred = is_deferred;
            self.claim(number, class, limiter);
        }
    }

    /// Lets scrapes show the deferred slots for which they have room, and calls `shown` with each.
    pub(crate) fn show_deferred(
        &mut self,
        limiter: &mut Limiter,
        mut shown: impl FnMut(&Self, Slot<'_>),
    ) {
        let claims = self.overflows.claims.iter();
        let deferred = claims.filter(|(_, of)| of.0.is_deferred);
        let deferred: Vec<_> = deferred.map(|(slot, of)| (*slot, of.0.series())).collect();
        for (number, series) in deferred {
            if limiter.can_show(series) {
                self.set_deferred(number, false, limiter);
                if let Some(slot) = self.slots.get(number) {
                    shown(self, slot);
                }
            }
        }
    }

    /// Starts an overflow slot. `ended` is the slot that the label set had, if it is not freed yet.
    fn open(
        &mut self,
        hash: u64,
        labels: LabelSet<'_>,
        ended: Option<u32>,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> u32 {
        let Some(number) = ended else {
            return self.slots.add(hash, labels, true, now_ms);
        };
        self.slots.revive(number, now_ms);
        if let Some(slot) = self.slots.get_mut(number)
            && !std::mem::replace(&mut slot.head.is_overflow, true)
            && self.schema.limits_labels()
        {
            // An ordinary slot had these labels. `free_ended` does not subtract the values of an
            // overflow slot.
            limiter.labels.remove(labels);
        }
        number
    }

    /// Takes all overflow slots out of the reserve, and returns their former classes.
    pub(crate) fn evict_overflow(&mut self, limiter: &mut Limiter) -> Vec<(u32, Class)> {
        let claims = self.overflows.claims.iter();
        let classes: Vec<_> = claims.map(|(slot, of)| (*slot, of.0.class)).collect();
        for (number, _) in &classes {
            self.claim(*number, Class::Excess, limiter);
        }
        classes
    }

    /// Gives an evicted slot its place back, if it fits and new counts can still have its labels.
    pub(crate) fn restore_claim(&mut self, number: u32, former: Class, limiter: &mut Limiter) {
        let Some(slot) = self.slots.get(number).filter(|_| self.is_live()) else {
            return;
        };
        let has_failures = self.schema.overflow.has_failures(&self.schema, slot.row());
        let class = self.class_of(slot.labels(), has_failures || former == Class::Failure);
        if let Some(class) = self.place(class, 0, limiter) {
            let claim = Claim {
                histograms: 0,
                ..self.claim_of(number, class)
            };
            self.set_claim(number, Some(claim), limiter);
        }
    }

    /// Ends the histograms of an overflow slot, if their room is needed for the names of services.
    pub(crate) fn review_histograms(&mut self, number: u32, limiter: &mut Limiter) {
        let Some((claim, _)) = self.overflows.claims.get(&number).copied() else {
            return;
        };
        if claim.class == Class::Excess || self.omits_histograms(number) {
            return;
        }
        let bare = Claim {
            histograms: 0,
            ..claim
        };
        limiter.rearranging(|limiter| {
            // The histograms leave the reserve first, or the check would count them twice.
            self.set_claim(number, Some(bare), limiter);
            if limiter.has_room_for_histograms(self.schema.optional_series(), true) {
                self.claim(number, claim.class, limiter);
            } else {
                self.set_omits_histograms(number, true);
            }
        });
    }

    /// Starts the histograms of an overflow slot from 0, if it has none and there is room. Returns whether it did.
    pub(crate) fn offer_histograms(&mut self, number: u32, limiter: &mut Limiter) -> bool {
        let class = self.overflows.class(number);
        if let Some(class) = class.filter(|class| *class != Class::Excess)
            && self.omits_histograms(number)
            && limiter.has_room_for_histograms(self.schema.optional_series(), false)
            && let Some(mut slot) = self.slots.get_mut(number)
        {
            slot.head.omits_histograms = false;
            // The cells kept counting while they were omitted. Destinations would see all these
            // observations as one sudden increase.
            slot.clear_histograms(&self.schema);
            self.claim(number, class, limiter);
            return true;
        }
        false
    }

    /// Returns the series of the histograms that have lost their room, and that no collection has ended yet.
    pub(crate) fn ending_histograms(&self) -> u64 {
        let slots = self
            .overflows
            .claims
            .keys()
            .filter_map(|it| self.slots.get(*it));
        let ending = slots.filter(|slot| {
            let mut parts = self.schema.parts();
            parts.any(|(column, part)| slot.head.omits(column) && slot.is_collected(column, part))
        });
        ending.count() as u64 * self.schema.optional_series()
    }

    /// Lets an excess slot end after its last values have been collected.
    pub(crate) fn end_soon_if_excess(&mut self, number: u32) {
        if self.overflows.class(number) == Some(Class::Excess)
            && let Some(slot) = self.slots.get_mut(number)
            && slot.head.state == SlotState::Active
            // Every collection calls this. Marking the slot again would keep it from ending.
            && slot.head.updated_ms > END_SOON_MS + 1
        {
            slot.head.updated_ms = END_SOON_MS;
        }
    }

    /// Removes all overflow slots from the limits, because they move to another table.
    pub(crate) fn move_out_overflow(&mut self, limiter: &mut Limiter) {
        for (claim, _) in std::mem::take(&mut self.overflows).claims.into_values() {
            limiter.move_out_overflow(claim);
        }
    }

    /// Counts a slot in the reserve, as it is now.
    fn claim(&mut self, number: u32, class: Class, limiter: &mut Limiter) {
        self.set_claim(number, Some(self.claim_of(number, class)), limiter);
    }

    fn claim_of(&self, number: u32, class: Class) -> Claim {
        let optional = self.schema.optional_series();
        let slot = self.slots.get(number);
        let is_deferred = slot.is_some_and(|slot| slot.head.is_deferred);
        let slot = slot.filter(|_| !matches!(class, Class::Shared | Class::Excess));
        Claim {
            class,
            is_deferred,
            total: slot.and_then(|slot| self.schema.total(slot.labels())),
            essential: self.schema.series() - optional,
            histograms: if self.omits_histograms(number) {
                0
            } else {
                optional
            },
        }
    }

    /// Replaces the claim of a slot.
    pub(super) fn set_claim(&mut self, number: u32, claim: Option<Claim>, limiter: &mut Limiter) {
        let before = self.overflows.remove(number);
        limiter.change_overflow(before, claim);
        if let Some(claim) = claim {
            let slot = self.slots.get(number);
            let slot = slot.filter(|_| claim.class != Class::Excess);
            let call = slot.and_then(|slot| self.call(slot.labels()));
            self.overflows.insert(number, claim, call);
        }
    }

    /// Returns the class for the labels of an overflow series. They are in excess if the schema does not lead
    /// to them, as those of the first and second 0.1.0, which lack the status.
    fn class_of(&self, labels: LabelSet<'_>, has_failures: bool) -> Class {
        let rule = &self.schema.overflow;
        let is_name = |name: &str| rule.services.iter().chain(&rule.kinds).any(|it| it == name);
        let status = rule.status(labels, has_failures);
        let mut further = labels
            .iter()
            .filter(|label| label.0 != OVERFLOW_LABEL && Some(*label) != status)
            .peekable();
        let is_shared = further.peek().is_none();
        let has_status = status.is_none_or(|(name, value)| labels.get(name).unwrap_or("") == value);
        if !has_status || !further.all(|(name, _)| is_name(name)) {
            Class::Excess
        } else if is_shared {
            Class::Shared
        } else if has_failures || rule.has_failure_status(labels) {
            Class::Failure
        } else {
            Class::Other
        }
    }

    /// Returns the class in which more than `kept_free` slots are free: the wanted one, or that of totals which borrow.
    fn place(&self, wanted: Class, kept_free: u64, limiter: &Limiter) -> Option<Class> {
        let essential = self.schema.series() - self.schema.optional_series();
        let can_borrow = wanted != Class::Excess && self.schema.has_totals();
        let mut classes = iter::once(wanted).chain(can_borrow.then_some(Class::Borrowed));
        classes.find(|class| limiter.reserve().free_slots(*class, essential) > kept_free)
    }

    /// Returns the keys of client and server, if the labels name both.
    fn call(&self, labels: LabelSet<'_>) -> Option<[u64; 2]> {
        let [client, server] = self.schema.overflow.services.as_slice() else {
            return None;
        };
        let key = |name: &str| Some(hash_label(name, labels.get(name)?));
        Some([key(client)?, key(server)?])
    }

    /// Returns the label of the side of a call that is in more slots.
    fn busier_side(&self, labels: LabelSet<'_>) -> Option<&String> {
        let [client, server] = self.call(labels)?.map(|key| self.overflows.calls_of(key));
        let side = usize::from(client < server);
        self.schema.overflow.services.get(side)
    }

    fn omits_histograms(&self, number: u32) -> bool {
        let slot = self.slots.get(number);
        slot.is_some_and(|slot| slot.head.omits_histograms)
    }

    fn set_omits_histograms(&mut self, number: u32, omits: bool) {
        if let Some(slot) = self.slots.get_mut(number) {
            slot.head.omits_histograms = omits;
        }
    }
}

impl OverflowSlots {
    fn class(&self, number: u32) -> Option<Class> {
        Some(self.claims.get(&number)?.0.class)
    }

    fn calls_of(&self, service: u64) -> u64 {
        self.calls.get(&service).copied().unwrap_or(0)
    }

    fn insert(&mut self, number: u32, claim: Claim, call: Option<[u64; 2]>) {
        self.claims.insert(number, (claim, call));
        for service in call.into_iter().flatten() {
            *self.calls.entry(service).or_default() += 1;
        }
    }

    fn remove(&mut self, number: u32) -> Option<Claim> {
        let (claim, call) = self.claims.remove(&number)?;
        for service in call.into_iter().flatten() {
            match self.calls_of(service) {
                0 | 1 => self.calls.remove(&service),
                count => self.calls.insert(service, count - 1),
            };
        }
        Some(claim)
    }
}
