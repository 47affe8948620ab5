//! Counts a request once although its nested spans arrive in different pushes.
//!
//! No span waits. One whose ancestors are missing counts at once, and the span around it is skipped if it arrives
//! later. All spans of a trace reach the same generator, so helpers need nothing from the home.

use api::requests::Place;
use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;

use super::span_classes::{ClassifiedSpan, MAX_DEPTH, Positions, Role, correct_places, positions};
use crate::span_fields::Parent;

/// The most ids of a generation. They fill a hash table of 144 KiB.
const MAX_IDS: usize = 14_336;
/// The age at which a generation of ids is replaced, in milliseconds. SDKs export every 5 s.
const GENERATION_MS: u64 = 60_000;
/// The most services that are known to have outermost server spans.
const MAX_SERVICES: usize = 3_584;
/// The time after which inner spans without outer ones become requests, in milliseconds.
const LONE_MS: u64 = 2 * 60_000;

/// The state that classifies nested spans across the pushes of a tenant. A push locks it once.
#[derive(Debug, Default)]
pub(crate) struct Nesting(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The missing ancestors of counted spans.
    awaited: RecentIds,
    /// Server spans whose children may not say that their parent is local.
    servers: RecentIds,
    /// The services with outermost server spans, each with the time of the first inner span after the last of them.
    with_outer_spans: HashMap<u64, Option<i64>>,
    /// The requests among the spans of an explanation, which pushes them one by one.
    explained: Option<HashSet<u64>>,
}

/// A set with two generations, of which the older one is dropped.
#[derive(Debug, Default)]
struct RecentIds {
    newer: HashSet<u64>,
    older: HashSet<u64>,
    /// The time of the first push of the newer generation.
    started_ms: Option<i64>,
}

impl Nesting {
    /// Leaves [`Place::Request`] only to the spans that count. Ids must be mixed with the hashes in `services`, so
    /// that no span finds a parent in another service.
    pub(super) fn settle(&self, spans: &mut [ClassifiedSpan], services: &[u64], now_ms: i64) {
        let mut by_id = correct_places(spans, |_, _| true);
        let known = &mut *self.0.lock();
        if let Some(requests) = &known.explained {
            for span in spans.iter_mut().filter(|it| it.class.place != Place::Other) {
                span.class.place = if requests.contains(&span.id) {
                    Place::Request
                } else {
                    Place::Other
                };
            }
            return;
        }
        known.awaited.expire(now_ms);
        known.servers.expire(now_ms);
        known.note_outer_spans(spans, services);
        known.skip_counted_requests(spans, &mut by_id);
        if let Some(by_id) = &by_id {
            known.place_orphans(spans, services, by_id, now_ms);
        }
        for span in spans.iter().filter(|span| span.role == Role::Server) {
            if matches!(span.parent, None | Some(Parent::Unknown)) {
                known.servers.insert(span.id);
            }
        }
    }

    /// Gives these spans the same places in all later pushes.
    pub(super) fn keep_places(&self, spans: &[ClassifiedSpan]) {
        let requests = spans.iter().filter(|it| it.class.place == Place::Request);
        self.0.lock().explained = Some(requests.map(|it| it.id).collect());
    }
}

impl Known {
    fn note_outer_spans(&mut self, spans: &[ClassifiedSpan], services: &[u64]) {
        let mut last = None;
        for (span, service) in spans.iter().zip(services) {
            if span.role == Role::Server
                && span.class.place == Place::Request
                && last.replace(service) != Some(service)
            {
                if self.with_outer_spans.len() >= MAX_SERVICES {
                    self.with_outer_spans.clear();
                }
                self.with_outer_spans.insert(*service, None);
            }
        }
    }

    /// Skips the ancestors of spans that earlier pushes have counted.
    fn skip_counted_requests(
        &mut self,
        spans: &mut [ClassifiedSpan],
        by_id: &mut Option<Positions>,
    ) {
        for index in 0..spans.len() {
            let is_awaited = |it: &ClassifiedSpan| {
                it.role != Role::Caller && !it.is_poll() && self.awaited.contains(it.id)
            };
            if spans.get(index).is_some_and(is_awaited) {
                let by_id = by_id.get_or_insert_with(|| positions(spans));
                let skip = |span: &mut ClassifiedSpan| span.class.place = Place::Other;
                if let Some(missing) = climb(spans, index, by_id, skip) {
                    self.awaited.insert(missing);
                }
            }
        }
    }

    /// Decides about the spans that may be inside a span of another push.
    fn place_orphans(
        &mut self,
        spans: &mut [ClassifiedSpan],
        services: &[u64],
        by_id: &Positions,
        now_ms: i64,
    ) {
        for (index, service) in services.iter().enumerate() {
            if spans
                .get(index)
                .is_some_and(|it| it.class.place != Place::Other && it.may_be_nested())
                && let Some(missing) = climb(spans, index, by_id, |_| {})
                && let Some(span) = spans.get_mut(index)
            {
                if self.servers.contains(missing)
                    || span.class.place == Place::Inner && self.expects_outer_span(*service, now_ms)
                {
                    span.class.place = Place::Other;
                } else {
                    span.class.place = Place::Request;
                    self.awaited.insert(missing);
                }
            }
        }
    }

    /// A collector may drop the outer spans of a service, and a span around a whole process never ends.
    fn expects_outer_span(&mut self, service: u64, now_ms: i64) -> bool {
        let lone_since = self.with_outer_spans.get_mut(&service);
        lone_since.is_some_and(|since| now_ms.abs_diff(*since.get_or_insert(now_ms)) < LONE_MS)
    }
}

/// Visits a span and its ancestors in its service. Returns the id of the next one if the push lacks it.
fn climb(
    spans: &mut [ClassifiedSpan],
    mut index: usize,
    by_id: &Positions,
    visit: impl Fn(&mut ClassifiedSpan),
) -> Option<u64> {
    for depth in 0..MAX_DEPTH {
        let span = spans
            .get_mut(index)
            .filter(|it| depth == 0 || !it.is_poll())?;
        visit(span);
        let parent = span.may_have_local_parent().then_some(span.parent_id)?;
        match by_id.get(&parent) {
            Some(next) => index = *next as usize,
            None => return Some(parent),
        }
    }
    None
}

impl RecentIds {
    fn contains(&self, id: u64) -> bool {
        self.newer.contains(&id) || self.older.contains(&id)
    }

    fn insert(&mut self, id: u64) {
        if self.newer.len() >= MAX_IDS {
            // A busy tenant fills the table again, so it keeps the memory.
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
            self.started_ms = None;
        }
        self.newer.insert(id);
    }

    fn expire(&mut self, now_ms: i64) {
        if now_ms.abs_diff(*self.started_ms.get_or_insert(now_ms)) >= GENERATION_MS {
            (self.older, self.started_ms) = (std::mem::take(&mut self.newer), Some(now_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generation_that_has_just_filled_does_not_expire() {
        let mut ids = RecentIds::default();
        ids.expire(0);
        ids.expire(59_999);
        (0..=MAX_IDS as u64).for_each(|id| ids.insert(id));
        ids.expire(60_000);
        assert!(ids.contains(0));
        ids.expire(120_000);
        assert!(!ids.contains(0));
    }
}
