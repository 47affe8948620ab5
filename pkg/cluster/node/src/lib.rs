//! One process as a node: its readiness, clock and memory, its part in a cluster, and calls between nodes.
//!
//! Start with [`cluster::Cluster`]. [`rpc`] has the methods that nodes call on each other, and
//! [`cluster::gather`] calls one of them on its audience. [`push_services`] and [`scrape_endpoint`] connect the
//! node's generator to the network.

pub mod clock_monitor;
pub mod cluster;
pub mod generator_config;
pub mod internal_routes;
pub mod memory_limit;
pub mod operator_commands;
pub mod push_services;
pub mod readiness;
pub mod rpc;
pub mod scrape_endpoint;

mod generator_role;
mod shutdown_group;

pub use generator_config::GeneratorConfig;
pub use generator_role::GeneratorRole;
pub use shutdown_group::ShutdownGroup;
