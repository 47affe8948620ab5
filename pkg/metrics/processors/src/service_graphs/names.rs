//! Names the nodes of the graph, above all those that send no spans, and writes the labels of edges.

pub(crate) mod address;
pub(crate) mod database_names;
pub(crate) mod knowledge;
pub(crate) mod label_writing;
pub(crate) mod learned_targets;
pub(crate) mod node_limits;
pub(crate) mod node_names;
pub(crate) mod parent_history;
pub(crate) mod peer_names;
pub(crate) mod targets;
