//! The hand-over of undelivered samples from a generator that stops to another one: `docs/internals/spool-format.md`.
//!
//! Samples travel in chunks. Each can be read on its own, and says which positions of the source's spool it covers.
//! The target saves the positions up to which it has imported samples, so it delivers no chunk twice.

pub(crate) mod chunk;
pub(crate) mod export;
pub(crate) mod positions;

pub use self::chunk::ChunkError;
