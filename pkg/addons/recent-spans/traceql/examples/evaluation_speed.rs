//! Measures the evaluation of queries in nanoseconds of CPU time for each span, without reading the spans
//! from disk. It works on Linux only.
//!
//! ```sh
//! cargo run --release -p spanmill-traceql --example evaluation_speed
//! ```
#![allow(
    clippy::print_stdout,
    reason = "the output is the purpose of the program"
)]

use std::error::Error;
use std::sync::Arc;

use hashbrown::HashMap;
use query_syntax::ast::Scope;
use query_syntax::parse;
use query_syntax::value::{Kind, Status, Value};
use spanmill_traceql::columns::{Column, ColumnKey, SpanColumns};
use spanmill_traceql::{Options, Plan, TimeRange};

/// The number of spans in a batch, as in a block.
const BATCH: usize = 200_000;

const SECOND: u64 = 1_000_000_000;

const START: u64 = 1_700_000_000 * SECOND;

const QUERIES: [&str; 10] = [
    "{} | rate()",
    "{ status = error } | rate() by (resource.service.name)",
    "{ kind = server } | rate() by (resource.service.name, name)",
    "{nestedSetParent<0 && true} | rate()",
    "{nestedSetParent<0 && true} | histogram_over_time(duration)",
    "{ kind = server } | quantile_over_time(duration, .5, .9, .99) by (resource.service.name)",
    "{ span.http.response.status_code >= 500 } | count_over_time() by (resource.service.name)",
    "{ status = error } >> { kind = client } | rate()",
    "{ duration > 500ms } | count_over_time() by (name)",
    "{nestedSetParent<0 && true} | compare({status = error}, 10)",
];

fn main() -> Result<(), Box<dyn Error>> {
    let batches: Vec<SpanColumns> = (0..5).map(batch).collect();
    for query in QUERIES {
        let range = if query.contains("compare") {
            TimeRange::instant(START, START + 300 * SECOND)?
        } else {
            TimeRange::graph(START, START + 300 * SECOND, 10 * SECOND)?
        };
        let mut best = u64::MAX;
        let mut series = 0;
        for _ in 0..3 {
            let plan = Plan::new(&parse(query)?, range, Options::default())?;
            let start = cpu_time_ns()?;
            let mut part = plan.start();
            for batch in &batches {
                part.add(&plan, batch)?;
            }
            series = part.finish(&plan)?.series.len();
            best = best.min(cpu_time_ns()? - start);
        }
        let spans = batches.len() * BATCH;
        println!(
            "{:6.1} ns/span {series:6} series  {query}",
            best as f64 / spans as f64
        );
    }
    Ok(())
}

/// Returns the CPU time of the main thread.
fn cpu_time_ns() -> Result<u64, Box<dyn Error>> {
    let statistics = std::fs::read_to_string("/proc/self/schedstat")?;
    Ok(statistics.split(' ').next().unwrap_or_default().parse()?)
}

/// Returns traces of 9 spans from 30 services, with 13 attributes of a span and 11 of a resource.
fn batch(number: u64) -> SpanColumns {
    let mut random = number + 1;
    let mut next = |limit: u64| {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) % limit
    };
    let mut spans = SpanColumns::default();
    for row in 0..BATCH {
        let position = row % 9;
        if position == 0 {
            let id = u128::from(number) << 100 | (row as u128) << 64 | u128::from(next(1 << 30));
            spans.traces.ids.push(id.to_be_bytes());
            spans.traces.ends.push(0);
        }
        if let Some(end) = spans.traces.ends.last_mut() {
            *end = row as u32 + 1;
        }
        let first = (row - position) as u64 + 1;
        spans
            .starts_ns
            .push(START + first * 1_000_000 % (300 * SECOND) + next(SECOND));
        spans.durations_ns.push(next(1_000) * next(1_000) * 1_000);
        spans.span_ids.push(row as u64 + 1);
        spans.parent_ids.push(if position == 0 {
            0
        } else {
            first + next(position as u64)
        });
    }

    let mut columns = HashMap::new();
    let mut add = |key: ColumnKey, distinct: u64, value: &dyn Fn(u64) -> Value| {
        let mut values = vec![Value::Nil];
        values.extend((0..distinct).map(value));
        let indexes = (0..BATCH).map(|_| 1 + next(distinct) as u32).collect();
        columns.insert(
            key,
            Column {
                values,
                indexes,
                resources: None,
            },
        );
    };
    let text = |value: u64| Value::String(format!("value {value}").into());
    let statuses = |value| {
        Value::Status(if value == 0 {
            Status::Error
        } else {
            Status::Unset
        })
    };
    add(ColumnKey::Status, 30, &statuses);
    let kinds = [Kind::Server, Kind::Client, Kind::Internal];
    add(ColumnKey::Kind, 3, &|value| {
        Value::Kind(kinds.get(value as usize).copied().unwrap_or(Kind::Internal))
    });
    add(ColumnKey::Name, 300, &text);
    add(ColumnKey::StatusMessage, 5, &text);
    add(ColumnKey::InstrumentationName, 5, &text);
    add(ColumnKey::InstrumentationVersion, 5, &text);
    let codes = |value| {
        Value::Int(if value < 38 {
            200
        } else {
            500 + value as i64 - 38
        })
    };
    add(
        ColumnKey::Attribute(Scope::Span, "http.response.status_code".into()),
        40,
        &codes,
    );
    for (key, distinct) in [
        1, 2, 5, 10, 20, 50, 100, 1_000, 10_000, 50_000, 100_000, 200_000,
    ]
    .iter()
    .enumerate()
    {
        add(
            ColumnKey::Attribute(Scope::Span, format!("key.{key}").into()),
            *distinct,
            &text,
        );
    }
    let resources: Arc<[u32]> = (0..BATCH).map(|_| next(90) as u32).collect();
    for key in [
        "service.name",
        "a",
        "b",
        "c",
        "d",
        "e",
        "f",
        "g",
        "h",
        "i",
        "host.name",
    ] {
        let mut values = vec![Value::Nil];
        values.extend((0..30).map(text));
        let indexes = (0..90).map(|row| 1 + row % 30).collect();
        let column = Column {
            values,
            indexes,
            resources: Some(resources.clone()),
        };
        columns.insert(ColumnKey::Attribute(Scope::Resource, key.into()), column);
    }
    spans.columns = columns;
    spans
}
