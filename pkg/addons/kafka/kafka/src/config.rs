//! Accepts the Kafka settings of other programs: older spellings and unused keys of the Collector's
//! receiver, and Tempo's `ingest` block. All become a [`KafkaConfig`](crate::KafkaConfig).

use settings::{Entry, Node};

mod ingest;
#[cfg(test)]
mod tests;

pub use self::ingest::take_ingest;

/// The path of the receiver's block.
pub const RECEIVER: [&str; 3] = ["distributor", "receivers", "kafka"];

/// Older keys of the receiver, and their current paths.
const RENAMED: [(&str, &str); 6] = [
    ("topic", "traces.topic"),
    ("traces.topic", "traces.topics"),
    ("traces.exclude_topic", "traces.exclude_topics"),
    ("encoding", "traces.encoding"),
    ("auth.tls", "tls"),
    ("auth.plain_text", "auth.sasl"),
];

/// Keys of the receiver without effect, and the reason.
const IGNORED: [(&[&str], &str); 9] = [
    (
        &[
            "session_timeout",
            "heartbeat_interval",
            "group_rebalance_strategy",
            "group_rebalance_strategies",
            "group_instance_id",
        ],
        "distributors share the partitions without joining the group",
    ),
    (
        &["autocommit", "message_marking", "error_backoff"],
        "a record is committed once its counts are saved",
    ),
    (
        &["logs", "metrics", "profiles"],
        "spanmill reads only traces",
    ),
    (
        &["protocol_version", "auth.sasl.version"],
        "the client negotiates the protocol with each broker",
    ),
    (
        &[
            "metadata",
            "conn_idle_timeout",
            "dial_timeout",
            "default_fetch_size",
            "partition_processing",
            "max_decompress_batch_bytes",
            "resolve_canonical_bootstrap_servers_only",
            "auth.sasl.aws_msk.broker_addr",
            "tls.reload_interval",
        ],
        "the client manages its connections and buffers itself",
    ),
    (
        &["telemetry"],
        "the receiver's metrics are always at /metrics",
    ),
    (
        &["header_extraction"],
        "headers do not become attributes; the key tenant can name one as the tenant",
    ),
    (
        &["tls.server_name_override"],
        "a certificate must name the address of its broker",
    ),
    (
        &[
            "tls.min_version",
            "tls.max_version",
            "tls.cipher_suites",
            "tls.curve_preferences",
        ],
        "connections use TLS 1.2 or 1.3 with the defaults of OpenSSL",
    ),
];

/// Returns the paths below the receiver that [`normalize_receiver`] accepts.
pub fn foreign_keys() -> impl Iterator<Item = &'static str> {
    let ignored = IGNORED.into_iter().flat_map(|(paths, _)| paths).copied();
    ignored.chain(RENAMED.map(|(old, _)| old))
}

/// Gives older keys of the receiver their current names, and removes keys without effect. Returns a
/// warning for each removed key.
pub fn normalize_receiver(root: &mut Node) -> Vec<String> {
    let mut warnings = Vec::new();
    let Some(receiver) = root.get_path_mut(&RECEIVER) else {
        return warnings;
    };
    let block = RECEIVER.join(".");
    // The order matters: `topic` becomes `traces.topics` in two steps.
    for (old, new) in RENAMED {
        let Some(entry) = remove(receiver, old) else {
            continue;
        };
        if receiver
            .get_path(&keys(new))
            .is_some_and(|value| !value.is_null())
        {
            warnings.push(ignored(
                &entry,
                &format!("{block}.{old}"),
                &format!("{new} replaces it"),
            ));
        } else {
            insert(receiver, new, entry);
        }
    }
    for (paths, reason) in IGNORED {
        for path in paths {
            let entry = remove(receiver, path);
            warnings.extend(entry.map(|entry| ignored(&entry, &format!("{block}.{path}"), reason)));
        }
    }
    warnings
}

fn keys(path: &str) -> Vec<&str> {
    path.split('.').collect()
}

fn remove(block: &mut Node, path: &str) -> Option<Entry> {
    let keys = keys(path);
    let (key, blocks) = keys.split_last()?;
    block.get_path_mut(blocks)?.remove(key)
}

/// Inserts an entry at a dotted path. A single topic becomes a list.
fn insert(block: &mut Node, path: &str, mut entry: Entry) {
    if path.ends_with("topics")
        && let Ok(topic) = settings::decode::<String>(entry.value())
    {
        entry = Entry::new(path, Node::from_json(&vec![topic].into(), entry.place()));
    }
    if let Some((key, blocks)) = keys(path).split_last() {
        block.insert_below(blocks, entry.renamed(key));
    }
}

fn ignored(entry: &Entry, path: &str, reason: &str) -> String {
    format!(
        "{}: {path} has no effect here and is ignored: {reason}",
        entry.key_place()
    )
}
