//! Reads one span as one side of a call: its role, its status and its links.

pub(crate) mod explain;
pub(crate) mod half_edge;
pub(crate) mod span_links;
pub(crate) mod span_roles;
