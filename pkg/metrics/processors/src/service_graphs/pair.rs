//! Pairs the two sides of calls, and turns them into updates of edges.

pub(crate) mod edge;
pub(crate) mod edge_updates;
pub(crate) mod local_parents;
pub(crate) mod matcher;
pub(crate) mod outcome_recorder;
