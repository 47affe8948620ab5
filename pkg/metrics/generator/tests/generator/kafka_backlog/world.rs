//! A model of a topic with steady calls, a real reader and a real generator, on a manual clock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::post;
use diagnostics::ActivityReport;
use model::{Clock, Point, TenantId};
use overrides::{Processor, Processors, TenantConfig};
use prost::Message as _;
use proto::otlp::trace::Span;
use server::MemoryBudget;
use streams::{Cursor, Generators, Now, Position, Reader, Record, Repetition, StreamId};
use tempfile::TempDir;

use crate::harness::{MILLISECOND, NOW, request};
use crate::spooling_generator::{Destination, Node, receive, serve};

pub(super) const START_MS: i64 = (NOW / MILLISECOND) as i64;
const STEP_MS: i64 = 200;

/// Each tenant makes one call a second. Partition 0 has the client spans, 1 the server spans, and 2 is idle.
pub(super) struct World {
    pub(super) tenants: Vec<&'static str>,
    /// The milliseconds by which the clock of the tenant `skewed` is ahead.
    pub(super) skew_ms: i64,
    pub(super) partitions: [Partition; 3],
    pub(super) max_backlog: Duration,
    pub(super) reader: Option<Reader>,
    pub(super) node: Option<Node>,
    pub(super) state: TempDir,
    pub(super) configure: fn(&mut TenantConfig),
    pub(super) clock: Clock,
    /// The longest delay of the tenant `a` so far, in seconds.
    pub(super) longest_delay: i64,
    destination: Destination,
    url: String,
}

#[derive(Default)]
pub(super) struct Partition {
    /// The time between two records that it yields, in milliseconds; 0 if it is healthy.
    pub(super) pause_ms: i64,
    /// The tenant and the timestamp of each record.
    log: Vec<(&'static str, i64)>,
    commit: Position,
    bookmark: String,
    next: [Position; 2],
    pass: Option<Repetition>,
}

struct OneGenerator;

impl World {
    /// Starts, and runs for this many seconds.
    pub(super) async fn after(seconds: i64, configure: fn(&mut TenantConfig)) -> Self {
        let destination = Destination::default();
        destination.0.lock().0 = true;
        let mut world = Self {
            tenants: vec!["a"],
            skew_ms: 0,
            partitions: Default::default(),
            max_backlog: Duration::from_secs(3_000),
            reader: None,
            node: None,
            state: tempfile::tempdir().unwrap(),
            configure,
            clock: Clock::manual(NOW),
            longest_delay: 0,
            url: serve(
                Router::new()
                    .route("/", post(receive))
                    .with_state(destination.clone()),
            ),
            destination,
        };
        world.start();
        world.run(seconds).await;
        world
    }

    pub(super) fn node(&self) -> &Node {
        self.node.as_ref().unwrap()
    }

    pub(super) fn start(&mut self) {
        self.start_generator();
        self.start_reader();
    }

    pub(super) fn start_generator(&mut self) {
        let node = Node::start(
            &self.url,
            self.clock.clone(),
            Some(self.state.path().to_owned()),
            |config| {
                config.processors = Processors::from([
                    Processor::SpanMetrics,
                    Processor::ServiceGraphs,
                    Processor::Problems,
                ]);
                // Twice the spans of `wait`.
                config.processor.service_graphs.max_items = 40;
                (self.configure)(config);
            },
        );
        node.generator.restore().remove();
        self.node = Some(node);
    }

    pub(super) fn start_reader(&mut self) {
        let reader = self
            .reader
            .insert(Reader::new("reader", self.max_backlog, 64 << 10));
        reader.set_all_streams(3);
        for (number, partition) in (0..).zip(&mut self.partitions) {
            let start = reader.open(stream(number), partition.commit, &partition.bookmark);
            (partition.next, partition.pass) = ([start; 2], None);
        }
    }

    pub(super) async fn stop(&mut self) {
        self.node().generator.stop();
        self.node().generator.save();
        self.crash().await;
    }

    pub(super) async fn crash(&mut self) {
        self.node().deliver().await;
        (self.node, self.reader) = (None, None);
    }

    pub(super) async fn run(&mut self, seconds: i64) {
        for _ in 0..seconds * 1_000 / STEP_MS {
            let unix_ms = self.clock.unix_millis() + STEP_MS;
            self.clock.set(unix_ms as u64 * MILLISECOND);
            let elapsed = Duration::from_millis(unix_ms.abs_diff(START_MS));
            self.read(Now { elapsed, unix_ms }).await;
            if let Some(node) = &self.node {
                node.generator.advance_stream_clocks(Instant::now());
            }
            if unix_ms % 1_000 == 0 {
                self.each_second(unix_ms).await;
            }
        }
    }

    async fn each_second(&mut self, now_ms: i64) {
        for partition in &mut self.partitions[..2] {
            partition.log.extend(self.tenants.iter().map(|tenant| {
                (
                    *tenant,
                    now_ms + self.skew_ms * i64::from(*tenant == "skewed"),
                )
            }));
        }
        if let Some(node) = &self.node {
            node.generator.evaluate_query_metrics().await;
            self.longest_delay = self.longest_delay.max(self.delay());
        }
    }

    async fn read(&mut self, now: Now) {
        let (Some(reader), Some(node)) = (&mut self.reader, &self.node) else {
            return;
        };
        let oldest_ms = now.unix_ms - self.max_backlog.as_millis() as i64;
        for (number, partition) in (0..).zip(&mut self.partitions) {
            partition.read(stream(number), reader, oldest_ms, now);
        }
        for call in reader.calls(&OneGenerator, now) {
            let response = node
                .generator
                .count_records(call.request.clone(), &MemoryBudget::unlimited())
                .await;
            reader.finish(call, Ok(response), now, |_, _, _| ());
        }
    }

    /// Returns the activity of the tenant `a`.
    pub(super) fn activity(&self) -> Option<ActivityReport> {
        self.node()
            .generator
            .activity(&TenantId::parse("a").unwrap(), None, None)
    }

    /// Returns its delay in seconds.
    pub(super) fn delay(&self) -> i64 {
        self.activity().map_or(0, |report| {
            (self.clock.unix_millis() - report.until_ms) / 1_000
        })
    }

    /// Returns the series whose labels contain a text, with the second and the value of each sample. Checks that all
    /// series are in order.
    pub(super) async fn series(&self, tenant: &str, text: &str) -> Vec<Vec<(f64, f64)>> {
        self.node().deliver().await;
        let mut found = Vec::new();
        for ((owner, labels), samples) in &self.destination.0.lock().1 {
            assert!(
                samples.is_sorted_by(|earlier, later| earlier.0 < later.0),
                "{labels}: {samples:?}"
            );
            if owner == tenant && labels.contains(text) {
                let values = samples
                    .iter()
                    .filter(|(_, bits)| *bits != Point::stale(0).value.to_bits());
                found.push(
                    values
                        .map(|(ms, bits)| ((ms - START_MS) as f64 / 1e3, f64::from_bits(*bits)))
                        .collect(),
                );
            }
        }
        found
    }

    /// Checks that all calls are paired, and that each sample has exactly the calls from `since` to its time.
    pub(super) async fn assert_true_chart(&self, tenant: &str, since: f64) {
        let mut series = self.series(tenant, "calls_total").await;
        series.extend(self.series(tenant, "graph_request_total").await);
        assert_eq!(series.len(), 3, "{series:?}");
        let now = (self.clock.unix_millis() - START_MS) as f64 / 1e3;
        for samples in series {
            let is_true =
                |(second, calls): &(f64, f64)| ((second - since).max(0.0) - calls).abs() <= 3.0;
            assert!(samples.iter().all(is_true), "wrong: {samples:?}");
            let has_gap = samples[1..]
                .windows(2)
                .any(|pair| pair[1].0 - pair[0].0 > 15.1);
            assert!(
                !has_gap && samples[1].0 < since + 17.0 && samples.last().unwrap().0 > now - 17.0,
                "gap: {samples:?}"
            );
        }
        assert!(self.series(tenant, "traces_problem").await.is_empty());
    }
}

impl Partition {
    fn read(&mut self, stream: StreamId, reader: &mut Reader, oldest_ms: i64, now: Now) {
        if std::mem::replace(&mut self.pass, reader.repetition(stream)) != self.pass {
            self.next[1] = self.pass.map(|pass| pass.start).unwrap_or_default();
        }
        let cursors = [Some(Cursor::Main), self.pass.map(|_| Cursor::Repeat)];
        for (cursor, next) in cursors.into_iter().flatten().zip(&mut self.next) {
            let mut is_ready = self.pause_ms == 0 || now.unix_ms % self.pause_ms == 0;
            while is_ready && reader.has_room(stream, cursor) {
                let Some(&(tenant, timestamp_ms)) = self.log.get(next.offset as usize) else {
                    reader.reached_end(stream, cursor, next.offset, now.unix_ms);
                    break;
                };
                let record = Record {
                    stream,
                    cursor,
                    position: *next,
                    timestamp_ms,
                };
                let tenant = TenantId::parse(tenant).unwrap();
                if reader.read(&record, Some(&tenant), now)
                    && timestamp_ms >= oldest_ms
                    && reader.wants(&record, &tenant)
                {
                    reader.add(
                        &record,
                        &tenant,
                        &side(stream.partition == 0, timestamp_ms),
                        1,
                    );
                }
                (*next, is_ready) = (next.next(), self.pause_ms == 0);
            }
        }
        if let Some(status) = reader.status(stream) {
            (self.commit, self.bookmark) = (status.commit, reader.bookmark(stream));
        }
    }
}

impl Generators for OneGenerator {
    fn all(&self) -> Vec<Arc<str>> {
        vec!["generator".into()]
    }

    fn first_of(&self, _: &TenantId) -> Option<Arc<str>> {
        self.all().pop()
    }
}

pub(super) fn stream(partition: i32) -> StreamId {
    StreamId {
        partition,
        ..StreamId::default()
    }
}

/// Returns one span of a call. The two partitions have different orders, so spans wait for a second.
fn side(is_client: bool, end_ms: i64) -> Vec<u8> {
    let call = (end_ms - START_MS) / 1_000 + 1;
    let (service, kind, trace, parent) = if is_client {
        ("web", 3, call, Vec::new())
    } else {
        ("shop", 2, call ^ 1, vec![3; 8])
    };
    let span = Span {
        trace_id: i128::from(trace).to_be_bytes().to_vec(),
        span_id: vec![kind; 8],
        parent_span_id: parent,
        name: "pay".to_owned(),
        kind: kind.into(),
        start_time_unix_nano: (end_ms as u64 - 5) * MILLISECOND,
        end_time_unix_nano: end_ms as u64 * MILLISECOND,
        ..Span::default()
    };
    request(&[("service.name", service)], vec![span]).encode_to_vec()
}
