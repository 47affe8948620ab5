//! Checks that any bytes can be read as the files of a block: they are rejected, or queries find what is left.
//!
//! Shared by the fuzz target and the replay of its corpus.

use std::path::PathBuf;
use std::sync::Arc;

use query_syntax::parse;
use spanmill_span_store::block::BlockSummary;
use spanmill_span_store::{Block, QueryConfig, QueryRunner, QueryScope, Snapshot};
use traceql::{Options, Plan, TimeRange};

/// Queries that read each kind of column.
const QUERIES: [&str; 3] = [
    "{} | compare({ status = error })",
    "{ name != `` } >> { kind = client } | sum_over_time(duration) by (.url.path)",
    "{ resource.service.name = `a` && event.name = nil } | rate()",
];

/// A block whose files change with each input.
pub(crate) struct Directory {
    root: tempfile::TempDir,
}

impl Directory {
    pub(crate) fn new() -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
        }
    }

    /// Reads a block. The input begins with the number of spans and the size of `spans.parquet`, as two bytes
    /// each. Both files follow. Returns whether all queries could read them.
    pub(crate) fn check(&self, bytes: &[u8]) -> bool {
        let Some((head, files)) = bytes.split_first_chunk::<4>() else {
            return false;
        };
        let [spans, size] = [[head[0], head[1]], [head[2], head[3]]].map(u16::from_le_bytes);
        let (first, second) = files.split_at(usize::from(size).min(files.len()));
        let summary = BlockSummary {
            id: 1,
            first_start_ms: 0,
            last_end_ms: u64::MAX,
            spans: u64::from(spans),
            bytes: files.len() as u64,
        };
        let block = Block::new(self.root.path(), summary);
        let paths: [PathBuf; 2] = [block.spans_path(), block.resources_path()];
        let directory = paths[0].parent().unwrap();
        std::fs::create_dir(directory).unwrap();
        std::fs::write(&paths[0], first).unwrap();
        std::fs::write(&paths[1], second).unwrap();
        let is_readable = run(block);
        std::fs::remove_dir_all(directory).unwrap();
        is_readable
    }
}

fn run(block: Block) -> bool {
    let runner = QueryRunner::new(&QueryConfig {
        threads: 1,
        footer_cache: 0.into(),
        log_cache: 0.into(),
        ..QueryConfig::default()
    });
    let scope = QueryScope {
        snapshot: Snapshot {
            segments: Vec::new(),
            blocks: vec![Arc::new(block)],
        },
        from_ns: 0,
        until_ns: u64::MAX,
    };
    let mut is_readable = true;
    for query in QUERIES {
        let range = TimeRange::instant(0, u64::MAX).unwrap();
        let plan = Plan::new(&parse(query).unwrap(), range, Options::default()).unwrap();
        let outcome = runner.run(&plan, &scope).unwrap();
        is_readable &= outcome.unreadable.is_empty();
        outcome.part.finish(&plan).unwrap();
    }
    is_readable &= runner
        .attribute_names(&scope)
        .unwrap()
        .unreadable
        .is_empty();
    is_readable
        & runner
            .find_trace(&[1; 16], &scope)
            .unwrap()
            .unreadable
            .is_empty()
}
