//! Checks whether this program and this machine can use the settings for Kafka.

use kafka::config::RECEIVER;
use kafka::login::Login;
use model::Clock;
use settings::Problem;

use super::{AppConfig, Draft, located};

/// Whether this program was built with Kafka.
pub(crate) const HAS_KAFKA: bool = cfg!(all(feature = "kafka", target_os = "linux"));

const MISSING_FEATURE: &str = if cfg!(target_os = "linux") {
    "this program was built without Kafka, as `make run` does; use a \
     package, the image, or `cargo build --release`"
} else {
    "spanmill reads from Kafka only on Linux"
};

impl Draft {
    /// Reports a Kafka receiver that cannot start. One from Tempo's `ingest` is disabled with a
    /// warning instead, because a file that is shared with Tempo must still start.
    pub(super) fn check_kafka(&mut self, has_kafka: bool) {
        let Some(receiver) = &self.config.distributor.receivers.kafka else {
            return;
        };
        let distributes = self.config.target.distributes();
        let is_ingest = self.root.get_path(&RECEIVER).is_none();
        let obstacle = if !distributes {
            "only the targets distributor and all read from Kafka".to_owned()
        } else if is_ingest && !has_kafka {
            MISSING_FEATURE.to_owned()
        } else if let Err(error) = Login::new(receiver, Clock::system()) {
            error.to_string()
        } else {
            return;
        };
        if is_ingest {
            self.config.distributor.receivers.kafka = None;
            self.warnings.push(format!(
                "ingest has no effect here and is ignored: {obstacle}"
            ));
        } else if distributes {
            let problem = Problem::new(RECEIVER.join("."), obstacle);
            self.problems.add_further(located(&self.root, [problem]));
        }
    }
}

impl AppConfig {
    /// Reports a Kafka receiver in a build without Kafka. This matters only for a start: another
    /// program may check the file.
    pub(crate) fn missing_kafka_feature(&self, has_kafka: bool) -> Option<Problem> {
        let is_needed = self.target.distributes() && self.distributor.receivers.kafka.is_some();
        (is_needed && !has_kafka).then(|| Problem::new(RECEIVER.join("."), MISSING_FEATURE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_without_kafka_refuses_a_receiver_and_ignores_ingest() {
        let receiver = "distributor: {receivers: {kafka: {brokers: ['127.0.0.1:1']}}}";
        let generator = &format!("target: metrics-generator\n{receiver}");
        let ingest = "ingest: {kafka: {address: '127.0.0.1:1', topic: t}}";
        for (name, text, has_kafka, refuses, warns) in [
            ("receiver without Kafka", receiver, false, true, false),
            ("receiver with Kafka", receiver, true, false, false),
            (
                "a target that reads nothing",
                generator,
                false,
                false,
                false,
            ),
            ("ingest without Kafka", ingest, false, false, true),
            ("ingest with Kafka", ingest, true, false, false),
        ] {
            let mut draft = Draft::from_text(name, text, false, &[]).unwrap();
            draft.check_kafka(has_kafka);
            let refusal = draft.config.missing_kafka_feature(has_kafka);
            let has_advice = |text: &str| text.contains("cargo build --release");
            assert_eq!(
                refusal.map(|problem| has_advice(&problem.message)),
                refuses.then_some(true),
                "{name}"
            );
            assert_eq!(has_advice(&draft.warnings.concat()), warns, "{name}");
        }
    }
}
