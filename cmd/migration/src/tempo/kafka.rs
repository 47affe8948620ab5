//! Converts Tempo's two uses of Kafka, `ingest.kafka` and the Kafka receiver, to spanmill's receiver.

use settings::tempo_keys::INGEST_KAFKA_KEYS;
use settings::{Entry, Node};

use super::Copier;
use crate::Note;
use crate::Outcome::{self, Converted, Differs, NotNeeded, ToDo};
use crate::converter::kafka::{ONE_PATH, RECEIVER, rename_group};
use crate::output::Yaml;

impl Copier<'_> {
    /// Gives the copied configuration a Kafka receiver that can run beside Tempo.
    pub(super) fn kafka(&mut self, root: &Node, config: &mut Yaml) {
        let mut receiver = config.get(RECEIVER).cloned();
        if let Some(ingest) = root.entry("ingest")
            && let Some(block) = enabled_block(ingest.value())
        {
            self.replace_notes(ingest, "ingest", Converted, RECEIVER);
            let receivers = root.get_path(&["distributor", "receivers"]);
            if let Some(other) = receivers.and_then(|receivers| receivers.entry("kafka")) {
                let message = "left out: Tempo writes these spans to the topic of ingest";
                self.replace_notes(other, RECEIVER, NotNeeded, message);
            }
            if let Some(target) = root.entry("target") {
                let message = "set to all, because spanmill's distributors read from Kafka";
                self.replace_notes(target, "target", Converted, message);
                config.set("target", "all");
            }
            config.remove("", "ingest");
            config.remove("metrics_generator", "codec");
            receiver = Some(self.ingest_receiver(root, block));
        }
        if let Some(mut receiver) = receiver {
            for message in [rename_group(&mut receiver), ONE_PATH.to_owned()] {
                self.notes.push(Note::new(Differs, None, "Kafka", message));
            }
            config.set(RECEIVER, receiver);
            let message = "rate limits do not apply to the spans that spanmill reads from Kafka";
            self.notes.push(Note::new(Differs, None, "Kafka", message));
            let forwarders = config.get("distributor.forwarders");
            if matches!(forwarders, Some(Yaml::List(list)) if !list.is_empty()) {
                let message = "spanmill forwards no spans from Kafka; keep Tempo's distributors for that, and \
                               do not let them forward to spanmill";
                self.notes
                    .push(Note::new(ToDo, None, "distributor.forwarders", message));
            }
        }
    }

    fn ingest_receiver(&mut self, root: &Node, block: &Node) -> Yaml {
        let mut receiver = Yaml::EMPTY;
        let has_tls = block
            .get("tls_enabled")
            .is_some_and(|value| is_set(value) && !is_false(value));
        for entry in block.entries().iter().filter(|entry| is_set(entry.value())) {
            let (key, value) = (entry.key(), entry.value());
            let subject = format!("ingest.kafka.{key}");
            let path = INGEST_KAFKA_KEYS
                .iter()
                .find(|(known, _)| *known == key)
                .map(|(_, path)| *path);
            let (outcome, message) = match (key, path) {
                ("tls_enabled", _) if has_tls => {
                    receiver.set("tls.insecure", false);
                    (Converted, format!("{RECEIVER}.tls"))
                }
                _ if key.starts_with("tls_") && !has_tls => (NotNeeded, "TLS is disabled".into()),
                ("sasl_mechanism", _) if value.to_json() == "PLAIN" => {
                    (NotNeeded, "is the default".into())
                }
                ("sasl_mechanism", _) if value.to_json() == "OAUTHBEARER" => {
                    (ToDo, missing_login())
                }
                (_, Some(path)) => {
                    let copy = self.copy(value, &subject);
                    receiver.set(
                        path,
                        if key == "topic" {
                            Yaml::List(vec![copy])
                        } else {
                            copy
                        },
                    );
                    (Converted, format!("{RECEIVER}.{path}"))
                }
                _ if key.starts_with("sasl_") || key.starts_with("tls_") => (ToDo, missing_login()),
                _ => (NotNeeded, "has no effect in spanmill".into()),
            };
            self.replace_notes(entry, &subject, outcome, &message);
        }
        let codec = root.get_path(&["metrics_generator", "codec"]);
        let is_otlp = codec.is_some_and(|codec| codec.to_json() == "otlp");
        receiver.set(
            "traces.encoding",
            if is_otlp { "otlp_proto" } else { "tempo" },
        );
        receiver.set("tenant.from", "key");
        receiver.set("initial_offset", "earliest");
        receiver
    }

    /// Replaces the notes about a setting and everything in it.
    fn replace_notes(&mut self, entry: &Entry, path: &str, outcome: Outcome, message: &str) {
        let below = format!("{path}.");
        self.notes
            .retain(|note| note.subject != path && !note.subject.starts_with(&below));
        self.notes.push(Note::new(
            outcome,
            Some(entry.key_place().line()),
            path,
            message,
        ));
    }
}

/// Returns the block `kafka` if Tempo uses it.
fn enabled_block(ingest: &Node) -> Option<&Node> {
    // Only Tempo 2 has the switch. A list of all defaults has the block, but no topic.
    let block = ingest.get("kafka")?;
    (is_set(block.get("topic")?) && !ingest.get("enabled").is_some_and(is_false)).then_some(block)
}

fn missing_login() -> String {
    format!("left out; complete auth or tls of {RECEIVER}, see docs/operators/kafka.md")
}

fn is_set(value: &Node) -> bool {
    !value.is_null() && value.to_json() != ""
}

fn is_false(value: &Node) -> bool {
    matches!(settings::decode(value), Ok(false))
}
