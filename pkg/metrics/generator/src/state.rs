//! The files of saved states, with which counters continue after a restart or a crash.

pub(crate) mod directory;
pub(crate) mod increments;
pub(crate) mod pieces;
