//! The formats in which waiting spans survive a restart, or move to another generator.

pub(crate) mod half_edge_snapshot;
pub(crate) mod half_edge_transfer;
pub(crate) mod store_image;
