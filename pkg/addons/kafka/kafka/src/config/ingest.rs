//! Translates Tempo's `ingest.kafka` to the settings of the receiver.
//!
//! The block never prevents a start, because a file that is shared with Tempo may have anything in it.

use distributor::config::receivers::kafka::{
    InitialOffset, KafkaConfig, KafkaSaslConfig, RecordEncoding, TenantSource,
};
use settings::tempo_keys::INGEST_KAFKA_KEYS;
use settings::{Entry, Node, Problem, Problems};

use super::{RECEIVER, ignored, insert, remove};

/// Removes `ingest` from a document, and returns the receiver that reads its topic. Adds a warning
/// for each part that is not used. `is_expanded` is as for [`settings::lint_text`].
pub fn take_ingest(
    root: &mut Node,
    is_expanded: bool,
    warnings: &mut Vec<String>,
) -> Option<KafkaConfig> {
    let entry = root.remove("ingest")?;
    if let Some(reason) = reason_to_ignore(root, entry.value()) {
        warnings.push(ignored(&entry, "ingest", reason));
        return None;
    }
    let mut block = entry.value().get("kafka")?.clone();
    let codec = remove(root, "metrics_generator.codec");
    match translate(&mut block, codec.as_ref(), is_expanded) {
        Ok(config) => {
            for unused in block.entries() {
                let path = format!("ingest.kafka.{}", unused.key());
                warnings.push(ignored(
                    unused,
                    &path,
                    "docs/operators/kafka.md lists the keys that spanmill reads",
                ));
            }
            Some(config)
        }
        Err(problems) => {
            let summary = problems.summary();
            warnings.push(ignored(
                &entry,
                "ingest",
                &format!("Kafka is not read, because of {summary}"),
            ));
            None
        }
    }
}

fn reason_to_ignore(root: &Node, ingest: &Node) -> Option<&'static str> {
    // Only Tempo 2 has the switch.
    let switch = ingest.get("enabled").filter(|value| is_set(value));
    if switch.is_some_and(|value| !settings::decode(value).unwrap_or(false)) {
        Some("enabled is not true")
    } else if !ingest.get_path(&["kafka", "topic"]).is_some_and(is_set) {
        Some("kafka.topic is not set")
    } else {
        root.get_path(&RECEIVER)
            .map(|_| "distributor.receivers.kafka takes precedence")
    }
}

/// Returns the receiver for a block, and leaves only the unused keys in the block.
fn translate(
    block: &mut Node,
    codec: Option<&Entry>,
    is_expanded: bool,
) -> Result<KafkaConfig, Problems> {
    // A list of Tempo's defaults has empty texts for all keys.
    block.retain(|entry| is_set(entry.value()));
    let mut receiver = Node::empty(block.place().clone());
    for (key, path) in INGEST_KAFKA_KEYS {
        if let Some(entry) = block.remove(key) {
            insert(&mut receiver, path, entry);
        }
    }
    let mut config: KafkaConfig = settings::decode(&receiver)?;
    config.traces.encoding = encoding(codec)?;
    config.tenant.from = Some(TenantSource::Key);
    config.initial_offset = InitialOffset::Earliest;
    config
        .auth
        .sasl
        .take_if(|sasl| *sasl == KafkaSaslConfig::default());
    let tls = config.tls.take();
    if let Some(switch) = block.remove("tls_enabled")
        && settings::decode(switch.value())?
    {
        config.tls = Some(tls.unwrap_or_default());
    }
    if receiver.get("group_id").is_some() {
        // Tempo's group has members, so it would reject commits. A suffix keeps ACLs by prefix valid.
        config.group_id += "-spanmill";
    }
    let mut problems = Problems::new();
    problems.extend(settings::lint_text(&receiver, "ingest.kafka", is_expanded));
    problems.add_further(config.validate("ingest.kafka"));
    let mut renamed = Problems::new();
    renamed.extend(problems.into_iter().map(with_tempo_key));
    renamed.or(config)
}

fn with_tempo_key(mut problem: Problem) -> Problem {
    if let Some((key, _)) = INGEST_KAFKA_KEYS
        .iter()
        .find(|(_, path)| problem.path.contains(path))
    {
        problem.path = format!("ingest.kafka.{key}");
    }
    problem
}

fn encoding(codec: Option<&Entry>) -> Result<RecordEncoding, Problems> {
    let codec = codec.map(Entry::value).filter(|value| is_set(value));
    match codec
        .map(settings::decode::<String>)
        .transpose()?
        .as_deref()
    {
        None | Some("push-bytes") => Ok(RecordEncoding::Tempo),
        Some("otlp") => Ok(RecordEncoding::OtlpProto),
        Some(_) => {
            Err(Problem::new("metrics_generator.codec", "expected push-bytes or otlp").into())
        }
    }
}

fn is_set(value: &Node) -> bool {
    !value.is_null() && value.to_json() != ""
}
