//! `/api/v1/kafka`: the lag and the problems of all nodes that read from Kafka.

use std::time::Duration;

use api::attention::{AttentionItem, AttentionKind};
use api::kafka::{KafkaReader, KafkaResponse};
use axum::Json;
use axum::extract::State;
use node::cluster::{gather, merge_responses};
use node::rpc::{Audience, Call, NodeMethod};

use super::{Scope, Tenants};

/// Asks for the status of a reader.
pub(crate) const KAFKA: Call<(), Option<KafkaReader>> =
    Call::new(NodeMethod::Kafka, Duration::from_secs(3), |_| {
        Audience::KafkaReaders
    });

/// The lag from which a partition needs attention, in seconds.
const HIGH_LAG_SECONDS: u64 = 60;

impl Tenants {
    /// Returns the status of all readers.
    pub(crate) async fn kafka_status(&self) -> KafkaResponse {
        let own = async { self.local_kafka_status() };
        let responses = gather(self.cluster_of(Scope::Cluster), KAFKA, &(), own).await;
        let mut readers: Vec<KafkaReader> = Vec::new();
        let missing = merge_responses(responses, |_, reader| {
            readers.extend(reader);
            Ok(())
        });
        readers.sort_by(|left, right| left.node.cmp(&right.node));
        KafkaResponse { readers, missing }
    }

    /// Handles [`NodeMethod::Kafka`]: returns the status of this node, if it has the receiver.
    pub(crate) fn local_kafka_status(&self) -> Option<KafkaReader> {
        self.kafka.borrow().clone()
    }
}

pub(super) async fn show(State(tenants): State<Tenants>) -> Json<KafkaResponse> {
    Json(tenants.kafka_status().await)
}

/// Returns the problems of a reader, and its partition with the most lag if that is high.
pub(super) fn attention_items(reader: &KafkaReader) -> Vec<AttentionItem> {
    let slowest = reader.partitions.iter().max_by_key(|lag| lag.lag_seconds);
    let lag = slowest
        .filter(|lag| lag.lag_seconds >= HIGH_LAG_SECONDS)
        .map(|lag| {
            let period = ui::format::period(lag.lag_seconds as f64);
            (
                format!(
                    "partition {} of {} is {period} behind",
                    lag.partition, lag.topic
                ),
                0.0,
            )
        });
    let problems = reader.problems.iter().map(|problem| (problem.clone(), 1.0));
    let item = |(text, weight)| AttentionItem {
        kind: AttentionKind::Kafka,
        subject: reader.node.clone(),
        text,
        weight,
        ..AttentionItem::default()
    };
    problems.chain(lag).map(item).collect()
}
