//! The event loop around [`streams::Reader`], on one thread that never waits for a broker or a generator.
//!
//! Records flow from `prefetch` through `merge` and `intake` into the reader. `assignment` chooses the partitions,
//! `opening` finds their starts, `offsets` polls their ends and commits, `empty` watches those without records, and
//! `progress` publishes the lag. Their calls to `brokers` run as `errand`s.

mod assignment;
mod brokers;
mod buffer_pool;
mod clients;
mod empty;
mod errand;
mod intake;
mod merge;
mod offsets;
mod opening;
mod prefetch;
mod problem;
mod progress;
mod track;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::accounts::TenantState;
use api::kafka::KafkaReader;
use distributor::Distributor;
use futures_util::future::BoxFuture;
use lifecycle::{Shutdown, TaskGroup};
use model::{Clock, TenantId};
use scheduler::MemoryLimit;
pub use streams::Peer;
use streams::{Call, Cursor, Generators, Now, Reader, Request, Response, Sharing, StreamId};
use tokio::runtime::Handle;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{oneshot, watch};

use self::assignment::{Discovery, Partition};
use self::empty::EmptyPartitions;
use self::intake::Intake;
use self::offsets::Offsets;
use self::prefetch::Prefetch;
use self::progress::Progress;
use crate::record::RecordDecoder;
use crate::{KafkaConfig, KafkaMetrics};

/// The time between two checks of the ring, the errands and the lag.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(190);

/// The longest wait at a stop for the calls in flight, and then for the last commit.
const STOP_LIMIT: Duration = Duration::from_secs(1);

/// The most memory that is useful for the queues of the reader.
const MAX_QUEUE_BYTES: usize = 64 << 20;

/// The room for keys, headers and other records in a batch with the largest record.
const BATCH_MARGIN_BYTES: usize = 1 << 20;

/// The result of a call to a generator.
type Outcome = Result<Response, String>;

/// A function that calls the generator with an id.
pub type CallGenerator = Box<dyn Fn(Arc<str>, Request) -> BoxFuture<'static, Outcome> + Send>;

/// The parts of the process that the consumer uses.
pub struct Dependencies {
    /// The validated settings.
    pub config: KafkaConfig,
    /// Whether records name their tenant.
    pub multitenancy_enabled: bool,
    /// The memory limit of the process.
    pub memory_limit: MemoryLimit,
    /// The id of this node.
    pub node: Arc<str>,
    /// Publishes the brokers that this node cannot reach, and returns the nodes that share the partitions now.
    pub readers: Box<dyn Fn(Vec<i32>) -> Vec<Peer> + Send>,
    /// The generators.
    pub generators: Box<dyn Generators + Send>,
    /// Calls one of them.
    pub call: CallGenerator,
    /// Returns whether a tenant is active, suspended or deleted.
    pub state_of: Arc<dyn Fn(&TenantId) -> TenantState + Send + Sync>,
    /// The distributor, which validates spans and accounts for them.
    pub distributor: Distributor,
    /// The wall clock.
    pub clock: Clock,
    /// The start of the process, in milliseconds since the Unix epoch. `initial_offset: latest` refers to it.
    pub started_ms: i64,
    /// The metrics.
    pub metrics: KafkaMetrics,
    /// The channel for the status of this node.
    pub status: watch::Sender<Option<KafkaReader>>,
    /// The runtime for calls.
    pub runtime: Handle,
}

struct Consumer {
    process: Dependencies,
    began: Instant,
    /// The tasks and threads of this consumer. A stop does not wait for them, because a broker can block them.
    tasks: TaskGroup,
    /// Its partitions, without those that sleep in `empty`.
    partitions: BTreeMap<StreamId, Partition>,
    empty: EmptyPartitions,
    sharing: Sharing,
    discovery: Discovery,
    offsets: Offsets,
    main: Prefetch,
    repeat: Prefetch,
    intake: Intake,
    /// The memory for the queues of the reader.
    queue_limit: MemoryLimit,
    calls: Vec<(Call, oneshot::Receiver<Outcome>)>,
    progress: Progress,
}

/// Reads from Kafka until the shutdown. Blocks.
pub fn run(process: Dependencies, shutdown: &Shutdown) {
    kafka_ffi::keep_openssl_at_exit();
    let runtime = process.runtime.clone();
    let _entered = runtime.enter();
    let mut consumer = Consumer::new(process);
    let mut next_upkeep = Duration::ZERO;
    while !shutdown.is_triggered() {
        let now = consumer.now();
        consumer.finish_calls(now);
        if now.elapsed >= next_upkeep {
            next_upkeep = now.elapsed + UPKEEP_INTERVAL;
            let queue_bytes = consumer.queue_limit.bytes();
            consumer.intake.reader.set_max_bytes(queue_bytes);
            consumer.update_assignment(now);
            consumer.update_offsets(now);
            consumer.update_empty_partitions(now);
            consumer.publish_progress(now);
        }
        let main_has_more = consumer.main.advance(&mut consumer.intake, now);
        let repeat_has_more = consumer.repeat.advance(&mut consumer.intake, now);
        consumer.start_calls(now);
        if !main_has_more && !repeat_has_more {
            // Records and responses unpark the thread.
            let tick = consumer.intake.reader.next_tick();
            std::thread::park_timeout(tick.saturating_sub(consumer.began.elapsed()));
        }
    }
    consumer.stop();
}

impl Consumer {
    fn new(process: Dependencies) -> Self {
        let queue_limit = process
            .memory_limit
            .map(|bytes| (bytes / 16).min(MAX_QUEUE_BYTES));
        let fetched_limit = queue_limit.map(|bytes| 2 * bytes);
        let min_batch_bytes = process.config.max_record_bytes.as_usize() + BATCH_MARGIN_BYTES;
        let batch_limit = fetched_limit.map(move |bytes| bytes.max(min_batch_bytes));
        let reader = Reader::new(
            &process.node,
            process.config.max_backlog,
            queue_limit.bytes(),
        );
        let decoder = RecordDecoder::new(&process.config, process.multitenancy_enabled);
        let tasks = TaskGroup::new();
        Self {
            began: Instant::now(),
            partitions: BTreeMap::new(),
            empty: EmptyPartitions::default(),
            sharing: Sharing::new(Arc::clone(&process.node)),
            discovery: Discovery::default(),
            offsets: Offsets::default(),
            main: Prefetch::new(
                Cursor::Main,
                fetched_limit,
                batch_limit.clone(),
                tasks.clone(),
            ),
            repeat: Prefetch::new(
                Cursor::Repeat,
                queue_limit.clone(),
                batch_limit,
                tasks.clone(),
            ),
            intake: Intake::new(reader, decoder, &process),
            queue_limit,
            calls: Vec::new(),
            progress: Progress::default(),
            tasks,
            process,
        }
    }

    fn now(&self) -> Now {
        Now {
            elapsed: self.began.elapsed(),
            unix_ms: self.process.clock.corrected_millis(),
        }
    }

    fn start_calls(&mut self, now: Now) {
        let is_tick = now.elapsed >= self.intake.reader.next_tick();
        for call in self.intake.reader.calls(&*self.process.generators, now) {
            let response = (self.process.call)(Arc::clone(&call.to), call.request.clone());
            let ((sender, receiver), consumer) = (oneshot::channel(), std::thread::current());
            self.tasks.spawn("kafka-push", async move {
                // The receiver is gone if a stop has given up on this call.
                let _ = sender.send(response.await);
                consumer.unpark();
            });
            self.calls.push((call, receiver));
        }
        if is_tick {
            for (id, partition) in &self.partitions {
                self.repeat
                    .follow(*id, &partition.topic, self.intake.reader.repetition(*id));
            }
        }
    }

    fn finish_calls(&mut self, now: Now) {
        for (call, mut receiver) in std::mem::take(&mut self.calls) {
            let outcome = match receiver.try_recv() {
                Ok(outcome) => outcome,
                Err(TryRecvError::Closed) => Err("the call has ended unexpectedly".to_owned()),
                Err(TryRecvError::Empty) => {
                    self.calls.push((call, receiver));
                    continue;
                }
            };
            self.intake
                .reader
                .finish(call, outcome, now, |tenant, request, spans| {
                    self.process
                        .distributor
                        .count_records(tenant, request, spans);
                });
        }
    }

    fn stop(mut self) {
        self.main.disconnect();
        self.repeat.disconnect();
        self.empty.disconnect(&self.tasks);
        // The last responses can move the safe positions, which closing the partitions then commits.
        self.wait_until(|consumer, now| {
            consumer.finish_calls(now);
            consumer.calls.is_empty()
        });
        self.close_partitions(|_, _| true);
        self.wait_until(Self::flush_commits);
    }

    fn wait_until(&mut self, is_done: impl Fn(&mut Self, Now) -> bool) {
        let (mut now, deadline) = (self.now(), self.began.elapsed() + STOP_LIMIT);
        while !is_done(self, now) && now.elapsed < deadline {
            std::thread::park_timeout(Duration::from_millis(10));
            now = self.now();
        }
    }
}
