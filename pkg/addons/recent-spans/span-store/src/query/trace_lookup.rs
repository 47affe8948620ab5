//! Finds a trace by its id.

mod read_ahead;

use memchr::memmem::Finder;
use otlp::{Request, Span};
use telemetry::Expected as _;

use self::read_ahead::with_read_ahead;
use super::source::{self, Source, Spans};
use super::{Progress, QueryError, QueryOutcome, QueryRunner, QueryScope};
use crate::Block;
use crate::block_reader::{BlockError, BlockReader, FooterCache};
use crate::log::record::Record;
use crate::trace_builder::{TraceBuilder, encode_resource};

/// The bytes at the end of a file that usually contain its footer.
const FOOTER_BYTES: usize = 64 << 10;

/// The most bytes of a file that one request reads for a trace.
const MAX_READ_AHEAD_BYTES: usize = 32 << 20;

impl QueryRunner {
    /// Returns a trace as an encoded OTLP `TracesData`, with everything that was received. It is empty if no
    /// span is found. This blocks the thread.
    ///
    /// # Errors
    ///
    /// [`QueryError`].
    pub fn find_trace(
        &self,
        trace_id: &[u8; 16],
        scope: &QueryScope,
    ) -> Result<QueryOutcome<Vec<u8>>, QueryError> {
        let (sources, _) = source::select(scope, 0);
        let progress = Progress::default();
        let read = |found: &mut Vec<(usize, TraceBuilder)>, source: &Source| {
            match source.read_trace(trace_id, &self.footers) {
                Ok(trace) if trace.bytes() > 0 => {
                    found.push((source.order, trace));
                }
                Ok(_) => {}
                Err(error) => progress.note_unreadable(error),
            }
            Ok(())
        };
        let found = self.for_each(&sources, Vec::new, read)?;
        let mut found: Vec<_> = found.into_iter().flatten().collect();
        found.sort_by_key(|(order, _)| *order);
        let mut trace = TraceBuilder::default();
        for (_, part) in found {
            trace.merge(part);
        }
        // Only a damaged block without checksums has resources that are not valid.
        Ok(progress.finish(trace.finish().unwrap_or_default()))
    }
}

impl Block {
    /// Returns the ids of the block's traces. This blocks the thread.
    ///
    /// # Errors
    ///
    /// [`BlockError`].
    pub fn trace_ids(&self) -> Result<Vec<[u8; 16]>, BlockError> {
        self.open_for_ids(&FooterCache::new(0))?.trace_ids()
    }

    fn open_for_ids(&self, footers: &FooterCache) -> Result<BlockReader, BlockError> {
        let buffered = with_read_ahead(self, FOOTER_BYTES);
        BlockReader::open(buffered.as_ref().unwrap_or(self), footers)
    }
}

impl Source {
    fn read_trace(
        &self,
        trace_id: &[u8; 16],
        footers: &FooterCache,
    ) -> Result<TraceBuilder, BlockError> {
        match &self.spans {
            Spans::Block(block) => {
                if block.is_remote()
                    && !block.open_for_ids(footers)?.trace_ids()?.contains(trace_id)
                {
                    return Ok(TraceBuilder::default());
                }
                // A trace needs all columns, which would be a request each.
                let bytes = MAX_READ_AHEAD_BYTES.min(scheduler::free_bytes() / 4);
                let buffered = with_read_ahead(block, bytes);
                BlockReader::open(buffered.as_ref().unwrap_or(block), footers)?.read_trace(trace_id)
            }
            Spans::Chunk(segment, chunk) => {
                // Clients may send ids without leading zeros.
                let zeros = trace_id.iter().take_while(|byte| **byte == 0).count();
                let id = trace_id.get(zeros..).expected().unwrap_or_default();
                let finder = Finder::new(id);
                let mut trace = TraceBuilder::default();
                for record in &source::read_chunk(segment, chunk)? {
                    if finder.find(&record.request).is_some() {
                        add_spans(record, id, &mut trace);
                    }
                }
                Ok(trace)
            }
        }
    }
}

/// Adds the stored spans of a push that have this trace id. It has no leading zeros.
///
/// Skips the same malformed parts as the decoder for searches and blocks.
fn add_spans(record: &Record, id: &[u8], trace: &mut TraceBuilder) {
    let request = Request::new(&record.request);
    for resource_spans in request.resource_spans().map_while(Result::ok) {
        for scope_spans in resource_spans.scope_spans().map_while(Result::ok) {
            let mut group = None;
            for message in scope_spans.spans().map_while(Result::ok) {
                let Ok(span) = Span::parse(message) else {
                    continue;
                };
                let zeros = span.trace_id.strip_suffix(id);
                if zeros.is_none_or(|zeros| zeros.iter().any(|byte| *byte != 0))
                    || !record.summary.selection.includes(&span)
                {
                    continue;
                }
                let group = match group {
                    Some(group) => group,
                    None => {
                        let mut resource = Vec::new();
                        let encoded = encode_resource(
                            resource_spans,
                            scope_spans,
                            &mut Vec::new(),
                            &mut resource,
                        );
                        if encoded.is_err() {
                            break;
                        }
                        *group.insert(trace.group(&resource))
                    }
                };
                trace.add(group, message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use encoding::protobuf::{put_field, wrap_field};
    use otlp::fields::{request, resource_spans, scope_spans};
    use prost::Message as _;
    use proto::otlp::trace::TracesData;

    use super::*;
    use crate::testing::{record, span};

    #[test]
    fn spans_after_a_malformed_one_are_found_in_the_log() {
        let spans = [span(1, 1, 0, 5, "before"), span(1, 2, 1, 6, "after")];
        // A trace id that announces 16 bytes and has none.
        let malformed = vec![0x0a, 16];
        let mut bytes = Vec::new();
        for message in [
            spans[0].encode_to_vec(),
            malformed,
            spans[1].encode_to_vec(),
        ] {
            put_field(&mut bytes, scope_spans::SPANS, &message);
        }
        wrap_field(&mut bytes, resource_spans::SCOPE_SPANS, 0);
        wrap_field(&mut bytes, request::RESOURCE_SPANS, 0);
        let record = Record {
            request: bytes.into(),
            ..record(Vec::new())
        };

        let mut trace = TraceBuilder::default();
        add_spans(&record, &[1; 16], &mut trace);
        let found = TracesData::decode(&trace.finish().unwrap()[..]).unwrap();
        assert_eq!(found.resource_spans[0].scope_spans[0].spans, spans);
    }
}
