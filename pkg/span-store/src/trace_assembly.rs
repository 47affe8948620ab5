//! Assembles the trace that a client gets from the parts that nodes have found.

use otlp::sanitize::sanitize;

/// Returns an encoded `TracesData` that every client can decode. `parts` are the concatenated results of
/// [`QueryRunner::find_trace`](crate::QueryRunner::find_trace) on all nodes.
pub fn assemble_trace(parts: &[u8]) -> Vec<u8> {
    sanitize(parts)
}
