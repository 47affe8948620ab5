//! The progress of reading from Kafka: the response of `/api/v1/kafka`.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::tenants::MissingNode;

/// `/api/v1/kafka`: the Kafka readers of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct KafkaResponse {
    /// The nodes that read from Kafka, sorted by id; empty if the receiver is not configured.
    pub readers: Vec<KafkaReader>,
    /// Readers that have not responded.
    pub missing: Vec<MissingNode>,
}

/// A node that reads from Kafka.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct KafkaReader {
    /// The id of the node.
    pub node: String,
    /// The reasons for which it cannot read or commit.
    pub problems: Vec<String>,
    /// Its partitions, without the empty ones.
    pub partitions: Vec<KafkaPartition>,
    /// The number of its healthy partitions that have never had a record.
    pub empty_partitions: u64,
}

/// The progress in one partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct KafkaPartition {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: i32,
    /// Offsets from the first record that is not counted to the last known end.
    pub lag_records: u64,
    /// Seconds since the time up to which all records are counted.
    pub lag_seconds: u64,
    /// Offsets from the commit to the last known end. Kafka's tools show this as the lag.
    pub uncommitted_records: u64,
    /// The cause of the lag, if known: the tenant that is furthest behind, an open transaction or a silent leader.
    pub delay: Option<String>,
}

impl KafkaResponse {
    /// Returns the listed partitions with the ids of their nodes, those with the most lag first.
    pub fn by_lag(&self) -> Vec<(&str, &KafkaPartition)> {
        let mut all = Vec::new();
        for reader in &self.readers {
            all.extend(
                reader
                    .partitions
                    .iter()
                    .map(|lag| (reader.node.as_str(), lag)),
            );
        }
        all.sort_by_key(|&(_, lag)| (Reverse(lag.lag_seconds), &lag.topic, lag.partition));
        all
    }

    /// Returns the number of the other partitions.
    pub fn empty_partitions(&self) -> u64 {
        self.readers
            .iter()
            .map(|reader| reader.empty_partitions)
            .sum()
    }
}
