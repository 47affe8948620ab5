//! Runs generators with real blocks against a model: a list of the blocks with their deadlines, and a budget of
//! requests for each tenant.

mod bucket;

use futures_util::TryStreamExt as _;
use model::Clock;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use overrides::{Overrides, TenantConfig};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use scheduler::Scheduler;
use span_store::log::record::{PushSummary, Selection};
use span_store::{SpanFsync, SpanStore, SpanStoreMetrics, StoreConfig};
use tempfile::TempDir;

use self::bucket::Bucket;
use super::*;
use crate::{BlockStorageConfig, BlockStorageMetrics};

const STEP_MS: u64 = SWEEP_INTERVAL.as_millis() as u64;
const TENANTS: usize = 3;

/// The requests to upload, index and delete a block.
const REQUESTS_PER_BLOCK: usize = 20;

struct Node {
    id: Arc<str>,
    storage: Arc<BlockStorage>,
    schedule: Schedule,
    _disk: TempDir,
}

#[derive(Debug)]
struct ModelBlock {
    tenant: usize,
    writer: usize,
    end_ms: u64,
    retention_hours: u64,
    uploaded_ms: u64,
    has_lost_writer: bool,
}

struct Simulation {
    seed: u64,
    random: SmallRng,
    bucket: Bucket,
    nodes: Vec<Node>,
    now_ms: u64,
    retention_hours: u64,
    blocks: Vec<ModelBlock>,
    budgets: [usize; TENANTS],
    /// The time until which work may be overdue after an outage.
    recovered_ms: u64,
}

impl Simulation {
    fn new(seed: u64, generators: usize) -> Self {
        let mut simulation = Self {
            seed,
            random: SmallRng::seed_from_u64(seed),
            bucket: Bucket {
                objects: Arc::default(),
                clock: Clock::manual(0),
                state: Arc::default(),
            },
            nodes: Vec::new(),
            now_ms: 20_000 * DAY_MS,
            retention_hours: 40,
            blocks: Vec::new(),
            budgets: [0; TENANTS],
            recovered_ms: 0,
        };
        simulation.nodes = (0..generators)
            .map(|id| simulation.node(id.to_string().into()))
            .collect();
        simulation
    }

    async fn with_one_block() -> Self {
        let mut simulation = Self::new(0, 1);
        simulation.bucket.clock.set(simulation.now_ms * 1_000_000);
        simulation.upload(0, 0, 60_000).await;
        simulation
    }

    fn node(&self, id: Arc<str>) -> Node {
        let disk = TempDir::new().unwrap();
        let store = StoreConfig {
            directory: disk.path().to_owned(),
            max_bytes: u64::MAX,
            min_free_bytes: 0,
            fsync: SpanFsync::Never,
        };
        let metrics = SpanStoreMetrics::register(&mut telemetry::new_metrics_registry());
        let mut config = BlockStorageConfig::default();
        config.local.path = disk.path().to_owned();
        let storage = BlockStorage::open(
            &config,
            Some(Arc::new(SpanStore::open(store, metrics).unwrap())),
            overrides(self.retention_hours),
            self.bucket.clock.clone(),
            Scheduler::default(),
            BlockStorageMetrics::default(),
        );
        let mut storage = storage.unwrap().unwrap();
        Arc::get_mut(&mut storage).unwrap().objects = Arc::new(self.bucket.clone());
        Node {
            id,
            storage,
            schedule: Schedule::new(),
            _disk: disk,
        }
    }

    async fn upload(&mut self, tenant: usize, writer: usize, max_age_ms: u64) {
        let end_ms = self.now_ms - self.random.random_range(0..max_age_ms);
        let end_ns = end_ms * 1_000_000;
        let summary = PushSummary {
            arrival_ns: end_ns,
            selection: Selection::ALL,
            spans: 1,
            first_start_ns: end_ns,
            last_end_ns: end_ns,
        };
        let storage = &self.nodes[writer].storage;
        let store = &storage.disk.as_ref().unwrap().store;
        assert!(store.append(&tenant_id(tenant), &summary, &request(end_ns), &[], 1));
        storage.flush_all().await.unwrap();
        self.budgets[tenant] += REQUESTS_PER_BLOCK;
        self.blocks.push(ModelBlock {
            tenant,
            writer,
            end_ms,
            retention_hours: self.retention_hours,
            uploaded_ms: self.now_ms,
            has_lost_writer: false,
        });
    }

    /// Allows each tenant with blocks two listings, and a read for each block's index.
    fn allow_check(&mut self) {
        for (tenant, budget) in self.budgets.iter_mut().enumerate() {
            let blocks = self.blocks.iter().filter(|it| it.tenant == tenant).count();
            *budget += blocks + 2 * blocks.min(1);
        }
    }

    async fn random_events(&mut self) {
        let tenant = self.random.random_range(0..TENANTS);
        let node = self.random.random_range(0..self.nodes.len());
        match self.random.random_range(0..20) {
            0 => {
                self.upload(tenant, node, self.retention_hours * HOUR_MS)
                    .await
            }
            1 => self.upload(tenant, node, 60_000).await,
            2 => {
                self.upload(tenant, node, 60_000).await;
                self.upload(tenant, 0, 60_000).await;
            }
            3 => {}
            _ => return,
        }
        match self.random.random_range(0..16) {
            // A generator loses its memory and disk. With a new id, tenants also move.
            event @ (0 | 1) => {
                let id = format!("{}{}", self.nodes[node].id, "+".repeat(event));
                self.nodes[node] = self.node(id.into());
                for block in &mut self.blocks {
                    block.has_lost_writer |= block.writer == node;
                }
            }
            2 => {
                self.retention_hours = [3, 12, 40, 60][self.random.random_range(0..4)];
                for node in &mut self.nodes {
                    Arc::get_mut(&mut node.storage).unwrap().overrides =
                        overrides(self.retention_hours);
                }
            }
            3 | 4 => {
                let mut state = self.bucket.state.lock();
                let requests = self.random.random_range(0..self.nodes.len().min(16) + 6);
                state.fails_after = Some(state.requests.len() + requests);
                self.recovered_ms = self.now_ms + 2 * STEP_MS;
            }
            5 => {
                let storage = &self.nodes[node].storage;
                storage
                    .delete_tenant(&tenant_id(tenant), true)
                    .await
                    .unwrap();
                self.blocks.retain(|block| block.tenant != tenant);
                self.budgets[tenant] += 2;
            }
            _ => return,
        }
        self.allow_check();
    }

    async fn step(&mut self, has_events: bool) {
        self.now_ms += STEP_MS;
        self.bucket.clock.set(self.now_ms * 1_000_000);
        if has_events {
            self.random_events().await;
        }
        if self
            .now_ms
            .is_multiple_of(DAY_MS.min(self.retention_hours * HOUR_MS))
        {
            self.allow_check();
        }
        let active: Vec<_> = self.nodes.iter().map(|node| Arc::clone(&node.id)).collect();
        for node in &mut self.nodes {
            let generators = Generators {
                own: Arc::clone(&node.id),
                active: active.clone(),
            };
            node.storage.sweep(&generators, &mut node.schedule).await;
            node.storage.index_round().await;
        }
        self.bucket.state.lock().fails_after = None;
        self.check_requests();
        for tenant in 0..TENANTS {
            self.check_objects(tenant).await;
        }
        self.bucket.state.lock().requests.clear();
    }

    fn check_requests(&mut self) {
        let (state, storage, seed) = (self.bucket.state.lock(), &self.nodes[0].storage, self.seed);
        let of_root = state.requests.iter().filter(|name| **name == storage.root);
        assert!(of_root.count() <= 16, "seed {seed}: too many sweepers");
        for (tenant, budget) in self.budgets.iter_mut().enumerate() {
            let directory = storage.directory_of(&tenant_id(tenant));
            let requests = state.requests.iter();
            let count = requests
                .filter(|name| name.prefix_matches(&directory))
                .count();
            assert!(count <= *budget, "seed {seed}: {:#?}", state.requests);
            *budget -= count;
        }
    }

    async fn names(&self, tenant: usize) -> Vec<Path> {
        let directory = self.nodes[0].storage.directory_of(&tenant_id(tenant));
        let objects = self.bucket.objects.list(Some(&directory));
        objects
            .map_ok(|it| it.location)
            .try_collect()
            .await
            .unwrap()
    }

    async fn check_objects(&mut self, tenant: usize) {
        let (storage, id) = (&self.nodes[0].storage, tenant_id(tenant));
        let names = self.names(tenant).await;
        let stored: Vec<_> = names.iter().filter_map(BlockName::of_object).collect();
        // An index rules its blocks out for an unknown trace.
        let lookup = storage.blocks_with_trace(&id, &[9; 16], (0, u64::MAX), &[]);
        let unindexed = lookup.await.unwrap().blocks;
        let (now_ms, seed) = (self.now_ms, self.seed);
        let has_recovered = now_ms >= self.recovered_ms;
        self.blocks.retain(|block| {
            if block.tenant != tenant {
                return true;
            }
            let files = stored
                .iter()
                .filter(|it| it.summary.last_end_ms == block.end_ms)
                .count();
            let kept_ms = block.end_ms + block.retention_hours.max(self.retention_hours) * HOUR_MS;
            assert!(
                files == 2 || now_ms > kept_ms,
                "seed {seed}: lost {block:?}"
            );

            let may_be_unknown = block.has_lost_writer && now_ms < block.uploaded_ms + DAY_MS;
            let was_late = block.uploaded_ms > block.end_ms + 600_000;
            if has_recovered && now_ms >= kept_ms + HOUR_MS && !(may_be_unknown && was_late) {
                assert_eq!(files, 0, "seed {seed}: kept {block:?}");
            }
            if has_recovered && now_ms > block.uploaded_ms && !may_be_unknown {
                let is_read = unindexed
                    .iter()
                    .any(|it| it.summary.last_end_ms == block.end_ms);
                assert!(!is_read, "seed {seed}: no index for {block:?}");
            }
            files > 0
        });
        for window in names.iter().filter_map(Window::of_index) {
            let has_block = stored.iter().any(|block| block.window() == window);
            assert!(has_block || !has_recovered, "seed {seed}: {names:#?}");
        }
    }
}

fn tenant_id(number: usize) -> TenantId {
    TenantId::parse(&format!("t{number}")).unwrap()
}

fn overrides(retention_hours: u64) -> Overrides {
    let mut config = TenantConfig::default();
    config.processor.local_blocks.flush_to_storage = true;
    config.processor.local_blocks.storage_retention = Duration::from_secs(retention_hours * 3600);
    Overrides::fixed(config)
}

/// Returns an OTLP request with one span that has only ids and times.
fn request(time_ns: u64) -> Vec<u8> {
    let bytes = |field: u8, value: &[u8]| [&[(field << 3) | 2, value.len() as u8], value].concat();
    let time = |field: u8| [&[(field << 3) | 1][..], &time_ns.to_le_bytes()].concat();
    let span = [bytes(1, &[1; 16]), bytes(2, &[1; 8]), time(7), time(8)];
    bytes(1, &bytes(2, &bytes(2, &span.concat())))
}

#[tokio::test]
#[ignore = "slow"]
async fn forall_histories_blocks_are_indexed_and_expire_in_time_within_a_budget_of_requests() {
    for (seed, generators) in (0..8).zip([1, 2, 3, 24].into_iter().cycle()) {
        let mut simulation = Simulation::new(seed, generators);
        for step in 0..5 * DAY_MS / STEP_MS {
            simulation.step(step < 2 * DAY_MS / STEP_MS).await;
        }
        assert!(simulation.blocks.is_empty(), "seed {seed}");
    }
}

#[tokio::test]
async fn damaged_block_is_indexed_once_and_lookups_still_read_it() {
    let simulation = Simulation::with_one_block().await;
    let (storage, bucket) = (&simulation.nodes[0].storage, &simulation.bucket);
    for name in simulation.names(0).await {
        bucket.put(&name, vec![0_u8; 100].into()).await.unwrap();
    }
    for _ in 0..2 {
        // A new schedule starts with the daily check.
        storage
            .sweep(&Generators::default(), &mut Schedule::new())
            .await;
        storage.index_round().await;
        bucket.state.lock().requests.clear();
        storage.index_round().await;
        assert!(bucket.state.lock().requests.is_empty());
        assert_eq!(storage.metrics.failures.get(), 1);
    }
    let tenant = tenant_id(0);
    let lookup = storage.blocks_with_trace(&tenant, &[1; 16], (0, u64::MAX), &[]);
    assert_eq!(lookup.await.unwrap().blocks.len(), 1);
}

#[tokio::test]
async fn expired_blocks_are_deleted_although_the_rest_of_the_listing_fails() {
    let simulation = Simulation::with_one_block().await;
    let (storage, bucket) = (&simulation.nodes[0].storage, &simulation.bucket);
    assert_eq!(simulation.names(0).await.len(), 2);
    bucket
        .clock
        .set((simulation.now_ms + 2 * DAY_MS) * 1_000_000);
    bucket.state.lock().breaks_listings = true;
    let mut schedule = Schedule::new();
    assert!(!storage.sweep(&Generators::default(), &mut schedule).await);
    assert!(simulation.names(0).await.is_empty());
}
