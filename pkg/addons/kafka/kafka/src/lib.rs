//! Reads spans from Kafka.

pub mod batch;
pub mod config;
#[cfg(all(feature = "client", target_os = "linux"))]
pub mod consumer;
pub mod login;
mod metrics;
pub mod record;

pub use distributor::config::receivers::kafka::{InitialOffset, KafkaConfig, TopicSelection};

pub use self::metrics::KafkaMetrics;
