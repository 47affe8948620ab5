//! Kafka with the Collector, and with three brokers. Only `make test-full` runs these.

mod collector;
mod three_brokers;
