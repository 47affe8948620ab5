//! Spans, written by the real store and read back by queries. This file has the shared set-up.

mod attribute_lists;
mod caches;
mod failures;
mod metrics_queries;
mod pruning;
mod random_spans;
mod round_trip;
mod rows;
mod whole_traces;

use model::TenantId;
use proptest::prelude::*;
use prost::Message as _;
use proto::otlp::common::{AnyValue, KeyValue, any_value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status, TracesData, span};
use query_syntax::Value;
use query_syntax::ast::Scope;
use scheduler::{JobClass, Scheduler};
use traceql::{Options, Plan, TimeRange};

use super::*;
use crate::testing::{attribute, int, list, record, service, span, text as string};
use crate::{SpanFsync, SpanStore, SpanStoreMetrics, StoreConfig};
use random_spans::{pushes, some_span, with_distinct_ids};
use rows::{CollectRows, Row, everything, expected_rows, names, text};

const START_NS: u64 = 1_766_600_000_000_000_000;

/// A store with one tenant.
struct Store {
    store: SpanStore,
    tenant: TenantId,
    directory: tempfile::TempDir,
}

impl Store {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = StoreConfig {
            directory: directory.path().to_owned(),
            max_bytes: u64::MAX,
            min_free_bytes: 0,
            fsync: SpanFsync::Never,
        };
        Self {
            store: SpanStore::open(config, SpanStoreMetrics::default()).unwrap(),
            tenant: TenantId::single(),
            directory,
        }
    }

    /// Appends pushes. After each that is marked, everything so far is converted to a block.
    fn with_pushes(pushes: &[Vec<ResourceSpans>], blocks: u64) -> Self {
        let store = Self::new();
        for (index, push) in pushes.iter().enumerate() {
            let record = record(push.clone());
            assert!(store.store.append(
                &store.tenant,
                &record.summary,
                &record.request,
                &[],
                u64::MAX
            ));
            if blocks >> index & 1 == 1 {
                store.store.convert_all().unwrap();
            }
        }
        store
    }

    fn scope(&self) -> QueryScope {
        QueryScope {
            snapshot: self.store.tenant(&self.tenant).unwrap().snapshot(),
            from_ns: 0,
            until_ns: u64::MAX,
        }
    }
}

fn runner() -> QueryRunner {
    QueryRunner::new(&QueryConfig {
        threads: 2,
        ..QueryConfig::default()
    })
}

/// Runs a metrics query over the first half of the time in which random spans start.
fn metrics(text: &str, store: &Store) -> traceql::ResultSet {
    let range = TimeRange::instant(START_NS - 1, START_NS + 1_000_000).unwrap();
    metrics_in(text, range, store)
}

fn metrics_in(text: &str, range: TimeRange, store: &Store) -> traceql::ResultSet {
    let plan = Plan::new(
        &query_syntax::parse(text).unwrap(),
        range,
        Options::default(),
    )
    .unwrap();
    let scope = QueryScope {
        from_ns: range.after_ns(),
        until_ns: range.until_ns(),
        ..store.scope()
    };
    let outcome = runner().run(&plan, &scope).unwrap();
    assert!(outcome.unreadable.is_empty());
    outcome.part.finish(&plan).unwrap()
}

/// Makes one trace for each name. Their spans start one second after the other.
fn traces(names: &[&str]) -> Vec<Vec<ResourceSpans>> {
    let push = |(index, name): (u64, &&str)| {
        let start_ns = START_NS + index * 1_000_000_000;
        let mut span = span(index as u8 + 1, index + 1, 0, start_ns, name);
        span.attributes = vec![string("region", name), int("size", index as i64)];
        span.kind = 2;
        span.events = vec![span::Event {
            name: "retry".to_owned(),
            attributes: vec![string("reason", name)],
            ..span::Event::default()
        }];
        vec![service("shop", vec![span])]
    };
    (0..).zip(names).map(push).collect()
}
