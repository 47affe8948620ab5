//! Finds the environments and the services that a tenant could separate, for hints. They share their series and lane
//! keys, so only the pushes show them. A few are sampled after each collection.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use api::namespaces::{ATTRIBUTE, qualified};
use api::problems::Verdict;
use otlp::{Request, ResourceSpans};
use parking_lot::Mutex;
use tenant_config::TenantConfig;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::environments::MAX_ENVIRONMENTS;
use super::namespaces::text_in;
use super::registry_reader::MAX_SERVICES;

/// The number of pushes that are read after a collection or a page view.
const SAMPLED_PUSHES: u32 = 8;
/// The length to which the names of environments are cut, in bytes.
const MAX_NAME_BYTES: usize = 64;
/// The time for which a name is kept, in milliseconds.
const KEPT_MS: u64 = 60 * 60_000;

/// The environments and the namesakes in a sample of a tenant's pushes.
#[derive(Debug, Default)]
pub struct MixedNames {
    sampled: AtomicU32,
    seen: Mutex<Seen>,
}

/// Each name has the time at which it was last seen, in milliseconds since the Unix epoch.
#[derive(Debug, Default)]
struct Seen {
    environments: BTreeMap<Box<str>, i64>,
    /// The last namespace of each service, by the hash of its name.
    namespaces: HashMap<u64, (Box<str>, i64)>,
    /// The services whose name was seen with another namespace.
    namesakes: BTreeMap<Box<str>, i64>,
}

impl MixedNames {
    /// Notes the names in an OTLP request. Most are not read.
    pub fn sample(
        &self,
        request: &[u8],
        environment_of: fn(ResourceSpans<'_>) -> Option<Cow<'_, str>>,
        config: &TenantConfig,
        now_ms: i64,
    ) {
        if self.sampled.load(Relaxed) >= SAMPLED_PUSHES {
            return;
        }
        if self.sampled.fetch_add(1, Relaxed) == 0 {
            self.seen.lock().expire(now_ms);
        }
        for resource in Request::new(request).resource_spans().map_while(Result::ok) {
            let environment = environment_of(resource).unwrap_or_default();
            if !environment.is_empty() {
                let end = environment.floor_char_boundary(MAX_NAME_BYTES);
                let name = environment.split_at(end).0;
                note(&mut self.seen.lock().environments, name, now_ms);
            }
            if !config.separate_namespaces
                && let Some(namespace) = text_in(resource, ATTRIBUTE)
                && let Some(name) = text_in(resource, "service.name")
            {
                // Namesakes in separate environments do not count as one.
                let scope =
                    u64::from(config.separate_environments) * xxh3_64(environment.as_bytes());
                self.seen
                    .lock()
                    .note_service(scope, namespace, name, now_ms);
            }
        }
    }

    /// Starts the next sample.
    pub(super) fn resume(&self) {
        self.sampled.store(0, Relaxed);
    }

    /// Adds the recent names that the settings do not separate to a verdict, and starts the next sample.
    pub fn add_to(&self, verdict: &mut Verdict, config: &TenantConfig, now_ms: i64) {
        self.resume();
        let mut seen = self.seen.lock();
        seen.expire(now_ms);
        let several = |known: &BTreeMap<Box<str>, i64>| {
            let names = known.keys().filter(|_| known.len() > 1);
            Vec::from_iter(names.map(ToString::to_string))
        };
        if !config.separate_environments {
            verdict.mixed_environments = several(&seen.environments);
        }
        if !config.separate_namespaces {
            verdict.mixed_services = several(&seen.namesakes);
        }
    }
}

impl Seen {
    fn note_service(&mut self, scope: u64, namespace: &str, name: &str, now_ms: i64) {
        let key = xxh3_64_with_seed(name.as_bytes(), scope);
        if let Some((last, seen_ms)) = self.namespaces.get_mut(&key) {
            if **last != *namespace {
                note(&mut self.namesakes, &qualified(last, name), now_ms);
                note(&mut self.namesakes, &qualified(namespace, name), now_ms);
                *last = namespace.into();
            }
            *seen_ms = now_ms;
        } else if self.namespaces.len() < MAX_SERVICES {
            self.namespaces.insert(key, (namespace.into(), now_ms));
        }
    }

    fn expire(&mut self, now_ms: i64) {
        let is_recent = |seen_ms: i64| now_ms.abs_diff(seen_ms) < KEPT_MS;
        self.environments.retain(|_, seen_ms| is_recent(*seen_ms));
        self.namesakes.retain(|_, seen_ms| is_recent(*seen_ms));
        self.namespaces
            .retain(|_, (_, seen_ms)| is_recent(*seen_ms));
    }
}

fn note(known: &mut BTreeMap<Box<str>, i64>, name: &str, now_ms: i64) {
    if let Some(seen_ms) = known.get_mut(name) {
        *seen_ms = now_ms;
    } else if known.len() < MAX_ENVIRONMENTS {
        known.insert(name.into(), now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_names_make_room_without_a_page_view() {
        let (names, config) = (MixedNames::default(), TenantConfig::default());
        for number in 0..MAX_ENVIRONMENTS {
            note(&mut names.seen.lock().environments, &number.to_string(), 0);
        }
        let one_resource = [0x0a, 0];
        let later_ms = KEPT_MS.cast_signed();
        names.sample(
            &one_resource,
            |_| Some("production".into()),
            &config,
            later_ms,
        );
        names.sample(&one_resource, |_| Some("staging".into()), &config, later_ms);
        let mut verdict = Verdict::default();
        names.add_to(&mut verdict, &config, later_ms);
        assert_eq!(verdict.mixed_environments, ["production", "staging"]);
    }
}
