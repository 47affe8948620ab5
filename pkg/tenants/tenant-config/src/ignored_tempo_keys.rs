//! Tempo settings that are accepted for compatibility and have no effect.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use settings::{Node, Place};

/// The block of the local-blocks processor.
const LOCAL_BLOCKS: &str = "metrics_generator.processor.local_blocks";

/// The ignored keys of that block, with the reason.
const LOCAL_BLOCKS_KEYS: [(&str, &str); 10] = [
    ("flush_check_period", QUERYABLE_AT_ONCE),
    ("trace_idle_period", QUERYABLE_AT_ONCE),
    ("trace_live_period", QUERYABLE_AT_ONCE),
    ("max_live_traces", NO_LIVE_TRACES),
    ("max_live_traces_bytes", NO_LIVE_TRACES),
    ("concurrency", "blocks are written one after the other"),
    ("concurrent_blocks", "queries use all free CPUs"),
    ("time_overlap_cutoff", "queries read the time of each span"),
    ("block", OWN_FORMAT),
    ("search", OWN_FORMAT),
];

const QUERYABLE_AT_ONCE: &str = "spans can be queried as soon as they arrive";
const NO_LIVE_TRACES: &str = "no traces are kept in memory";
const OWN_FORMAT: &str = "blocks have a format of their own";

/// The other ignored keys, as paths in the overrides layout.
const KEYS: [&str; 11] = [
    "compaction",
    "global",
    "ingestion.artificial_delay",
    "ingestion.creation_grace_period",
    "ingestion.max_global_traces_per_user",
    "ingestion.max_traces_per_user",
    "ingestion.tenant_shard_size",
    "metrics_generator.forwarder",
    "metrics_generator.processor.service_graphs.workers",
    "read",
    "storage",
];

/// Decodes any value and drops it, so that it takes no memory and a change of it changes no settings.
pub(crate) fn discard<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
    Value::deserialize(deserializer).map(drop)
}

/// Removes the ignored keys from a document before it is shown.
pub(crate) fn remove(document: &mut Value) {
    for path in KEYS {
        let mut keys = path.split('.');
        let key = keys.next_back();
        let block = keys.try_fold(&mut *document, |value, key| value.get_mut(key));
        if let (Some(Value::Object(block)), Some(key)) = (block, key) {
            block.shift_remove(key);
        }
    }
    if let Some(blocks) = document.as_object_mut() {
        blocks.retain(|_, block| block.as_object().is_none_or(|keys| !keys.is_empty()));
    }
}

/// An ignored key in a document.
#[derive(Clone, Debug)]
pub struct IgnoredKey {
    /// Dotted path in the overrides layout.
    pub path: String,
    place: Place,
    /// Why it is ignored, if that needs an explanation.
    reason: Option<&'static str>,
}

impl IgnoredKey {
    /// Returns the ignored keys that a document contains.
    pub fn find_in(document: &Node) -> Vec<Self> {
        let plain = KEYS.map(|path| (path.to_owned(), None));
        let explained =
            LOCAL_BLOCKS_KEYS.map(|(key, reason)| (format!("{LOCAL_BLOCKS}.{key}"), Some(reason)));
        let found = plain
            .into_iter()
            .chain(explained)
            .filter_map(|(path, reason)| {
                let keys: Vec<_> = path.split('.').collect();
                let (key, blocks) = keys.split_last()?;
                let entry = document.get_path(blocks)?.entry(key)?;
                (!entry.value().is_null()).then(|| Self {
                    path: path.clone(),
                    place: entry.key_place().clone(),
                    reason,
                })
            });
        found.collect()
    }

    /// Returns the warning for this key. `prefix` is the path of the document.
    pub fn warning(&self, prefix: &str) -> String {
        let dot = if prefix.is_empty() { "" } else { "." };
        let Self {
            path,
            place,
            reason,
        } = self;
        match reason {
            Some(reason) => format!("{place}: {prefix}{dot}{path} has no effect: {reason}"),
            None => format!("{place}: {prefix}{dot}{path} has no effect here and is ignored"),
        }
    }
}

/// Ignored keys in many entries of a file, with one warning per key.
#[derive(Debug, Default)]
pub struct IgnoredKeySummary(BTreeMap<String, (String, usize)>);

impl IgnoredKeySummary {
    /// Adds the ignored keys of one entry. `prefix` is the path of the entry.
    pub fn add(&mut self, ignored: &[IgnoredKey], prefix: &str) {
        for key in ignored {
            let first = || (key.warning(prefix), 0);
            let (_, count) = self.0.entry(key.path.clone()).or_insert_with(first);
            *count += 1;
        }
    }

    /// Returns one warning per key, with its first location and the number of entries that contain
    /// it.
    pub fn warnings(self) -> impl Iterator<Item = String> {
        self.0.into_values().map(|(warning, count)| match count {
            1 => warning,
            count => format!("{warning}, in {count} entries"),
        })
    }
}
