//! Finds the environments of a tenant without `separate_environments`, for a hint. They share their series and lane
//! keys, so only the pushes show them. A few are sampled after each collection.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

use super::environments::MAX_ENVIRONMENTS;

/// The number of pushes that are read after a collection or a page view.
const SAMPLED_PUSHES: u32 = 8;
/// The length to which names are cut, in bytes.
const MAX_NAME_BYTES: usize = 64;
/// The time for which a name is kept, in milliseconds.
const KEPT_MS: u64 = 60 * 60_000;

/// The environments in a sample of a tenant's pushes.
#[derive(Debug, Default)]
pub struct SeenEnvironments {
    sampled: AtomicU32,
    last_seen_ms: Mutex<BTreeMap<Box<str>, i64>>,
}

impl SeenEnvironments {
    /// Notes the environments of a push. For most pushes, the iterator is not run.
    pub fn sample(&self, names: impl Iterator<Item = impl AsRef<str>>, now_ms: i64) {
        if self.sampled.load(Relaxed) >= SAMPLED_PUSHES {
            return;
        }
        if self.sampled.fetch_add(1, Relaxed) == 0 {
            self.expire(now_ms);
        }
        for name in names {
            let name: &str = name.as_ref();
            let name = name.split_at(name.floor_char_boundary(MAX_NAME_BYTES)).0;
            let mut known = self.last_seen_ms.lock();
            if let Some(seen_ms) = known.get_mut(name) {
                *seen_ms = now_ms;
            } else if known.len() < MAX_ENVIRONMENTS {
                known.insert(name.into(), now_ms);
            }
        }
    }

    /// Starts the next sample.
    pub(super) fn resume(&self) {
        self.sampled.store(0, Relaxed);
    }

    /// Returns the recent names if there are several, and starts the next sample.
    pub fn several(&self, now_ms: i64) -> Vec<String> {
        self.resume();
        self.expire(now_ms);
        let known = self.last_seen_ms.lock();
        let names = known.keys().filter(|_| known.len() > 1);
        names.map(ToString::to_string).collect()
    }

    fn expire(&self, now_ms: i64) {
        let mut known = self.last_seen_ms.lock();
        known.retain(|_, seen_ms| now_ms.abs_diff(*seen_ms) < KEPT_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_names_make_room_without_a_page_view() {
        let (seen, later_ms) = (SeenEnvironments::default(), KEPT_MS.cast_signed());
        let old = Vec::from_iter((0..MAX_ENVIRONMENTS).map(|number| number.to_string()));
        seen.sample(old.iter().map(String::as_str), 0);
        seen.resume();
        seen.sample(["production", "staging"].into_iter(), later_ms);
        assert_eq!(seen.several(later_ms), ["production", "staging"]);
    }
}
