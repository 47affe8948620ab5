//! A sample of the attributes that a tenant sends, for suggestions in its form of settings.
//!
//! It runs only for a while after someone has asked for it. It keeps names, and only hashes of values.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicI64, Ordering};

use otlp::{KeyValue, Request, Span, WireError};
use parking_lot::Mutex;

/// The number of an attribute's values at which counting stops.
pub const MAX_VALUES: usize = 50;

/// Maximum number of attributes.
pub const MAX_ATTRIBUTES: usize = 200;

/// The time for which sampling goes on after a request, in milliseconds.
const DURATION_MS: i64 = 300_000;

/// Maximum number of resources, spans and attributes that are read in a second.
const ITEMS_PER_SECOND: usize = 5_000;

/// Maximum number of spans that are read from one resource of a push, so that a busy service hides no other.
const SPANS_PER_RESOURCE: usize = 20;

/// Maximum length of a name, and of the part of a value that is compared, in bytes.
const MAX_TEXT_BYTES: usize = 128;

/// The sample of one tenant.
#[derive(Debug, Default)]
pub struct AttributeSample {
    /// The end of sampling, in milliseconds since the Unix epoch; 0 while it is off.
    until_ms: AtomicI64,
    seen: Mutex<Option<Box<Seen>>>,
}

#[derive(Debug, Default)]
struct Seen {
    /// The hashes of values, by the name of their attribute.
    values: BTreeMap<String, BTreeSet<u64>>,
    hasher: RandomState,
    /// The current second since the Unix epoch, and the number of items that it has left.
    second: i64,
    budget: usize,
}

impl AttributeSample {
    /// Starts or prolongs the sampling. Returns the attributes so far, each with its number of values. Their names
    /// begin with `span.` or `resource.`, as in filters.
    pub fn request(&self, now_ms: i64) -> BTreeMap<String, usize> {
        let mut seen = self.seen.lock();
        if self.until_ms.swap(now_ms + DURATION_MS, Ordering::Relaxed) < now_ms {
            *seen = None;
        }
        let values = seen.get_or_insert_default().values.iter();
        BTreeMap::from_iter(values.map(|(name, hashes)| (name.clone(), hashes.len())))
    }

    /// Reads some spans of a push if sampling is on. It never waits for another push.
    pub fn observe(&self, request: &[u8], now_ms: i64) {
        if self.until_ms.load(Ordering::Relaxed) == 0 {
            return;
        }
        let Some(mut seen) = self.seen.try_lock() else {
            return;
        };
        if self.until_ms.load(Ordering::Relaxed) < now_ms {
            self.until_ms.store(0, Ordering::Relaxed);
            *seen = None;
        }
        if let Some(seen) = seen.as_mut() {
            if seen.second != now_ms / 1_000 {
                (seen.second, seen.budget) = (now_ms / 1_000, ITEMS_PER_SECOND);
            }
            seen.read(Request::new(request));
        }
    }
}

impl Seen {
    /// Returns `None` once the budget is used up.
    fn read(&mut self, request: Request<'_>) -> Option<()> {
        for resource in request.resource_spans().map_while(Result::ok) {
            self.add("resource.", resource.attributes())?;
            let scopes = resource.scope_spans().map_while(Result::ok);
            let spans = scopes.flat_map(|scope| scope.spans().map_while(Result::ok));
            for span in spans.take(SPANS_PER_RESOURCE).flat_map(Span::parse) {
                self.add("span.", span.attributes())?;
            }
        }
        Some(())
    }

    fn add<'a>(
        &mut self,
        scope: &str,
        attributes: impl Iterator<Item = Result<KeyValue<'a>, WireError>>,
    ) -> Option<()> {
        self.budget = self.budget.checked_sub(1)?;
        let (mut key, mut text) = (scope.to_owned(), String::new());
        for attribute in attributes.map_while(Result::ok) {
            self.budget = self.budget.checked_sub(1)?;
            let name = str::from_utf8(attribute.key).ok();
            let Some(name) = name.filter(|it| (1..=MAX_TEXT_BYTES).contains(&it.len())) else {
                continue;
            };
            key.replace_range(scope.len().., name);
            if self.values.len() < MAX_ATTRIBUTES && !self.values.contains_key(&key) {
                self.values.insert(key.clone(), BTreeSet::new());
            }
            text.clear();
            if let Some(hashes) = self.values.get_mut(&key)
                && hashes.len() < MAX_VALUES
                && attribute
                    .value
                    .write_text(&mut text, MAX_TEXT_BYTES)
                    .is_ok()
            {
                hashes.insert(self.hasher.hash_one(&text));
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use encoding::protobuf::put_field;

    use super::*;

    /// Returns a push with one resource for each attribute.
    fn push(attributes: impl IntoIterator<Item = (String, String)>) -> Vec<u8> {
        let field = |number, content: &[u8]| {
            let mut message = Vec::new();
            put_field(&mut message, number, content);
            message
        };
        let resources = attributes.into_iter().flat_map(|(name, value)| {
            let pair = [
                field(1, name.as_bytes()),
                field(2, &field(1, value.as_bytes())),
            ];
            field(1, &field(1, &field(1, &pair.concat())))
        });
        resources.collect()
    }

    fn values_of(name: &str, count: usize) -> Vec<u8> {
        push((0..count).map(|it| (name.to_owned(), it.to_string())))
    }

    #[test]
    fn samples_only_for_a_while_after_a_request() {
        let sample = AttributeSample::default();
        sample.observe(&values_of("early", 1), 1_000);
        assert_eq!(sample.request(1_000), BTreeMap::new());
        for _ in 0..2 {
            sample.observe(&values_of("region", 3), 2_000);
        }
        assert_eq!(
            sample.request(2_000),
            [("resource.region".to_owned(), 3)].into()
        );
        sample.observe(&values_of("late", 1), 2_001 + DURATION_MS);
        assert!(sample.seen.lock().is_none());
    }

    #[test]
    fn work_and_memory_are_bounded() {
        let sample = AttributeSample::default();
        sample.request(1_000);
        sample.observe(&values_of("id", ITEMS_PER_SECOND), 1_000);
        sample.observe(&values_of("same second", 1), 1_999);
        assert_eq!(
            sample.request(2_000),
            [("resource.id".to_owned(), MAX_VALUES)].into()
        );
        let names = (0..1_000).map(|it| (it.to_string(), String::new()));
        sample.observe(&push(names), 2_000);
        assert_eq!(sample.request(2_000).len(), MAX_ATTRIBUTES);
    }
}
