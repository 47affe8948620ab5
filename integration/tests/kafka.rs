//! Spans from a real Apache Kafka.

mod backlog;
mod cluster;
mod errors;
mod formats;
mod full_suite;
mod log_changes;
mod logins;
mod memory;
mod single_reader;
mod traffic;
mod trouble;
