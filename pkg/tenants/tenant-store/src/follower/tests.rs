//! Followers of a store with an index. The model is the map of the stored objects.

mod bucket;

use futures_util::TryStreamExt as _;
use futures_util::future::join_all;
use model::Clock;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use self::bucket::{Bucket, Cost};
use super::index::{Entry, Head};
use super::index_writing::{LISTED_PER_POLL, MAX_INTENTS, MAX_SEGMENTS};
use super::polling::MAX_UNINDEXED_OBJECTS;
use super::*;
use crate::tombstones::TombstoneStore;

const INTERVAL: Duration = Duration::from_secs(60);

/// A layer whose document is a number.
#[derive(Default)]
struct Numbers(Mutex<BTreeMap<TenantId, u64>>);

type Node = Arc<Follower<Numbers>>;

struct Site {
    bucket: Arc<Bucket>,
    store: Store,
    clock: Clock,
    model: BTreeMap<TenantId, u64>,
    /// The number in the last write.
    last: u64,
}

impl StoredLayer for Numbers {
    const NAME: &'static str = "numbers";

    type Document = u64;

    fn parse(bytes: &[u8]) -> Result<Option<u64>, Problems> {
        serde_json::from_slice(bytes).map_err(|_| Problem::new("", "is no number").into())
    }

    fn apply(&self, documents: Vec<(TenantId, Option<u64>)>) {
        for (tenant, document) in documents {
            match document {
                Some(number) => self.0.lock().insert(tenant, number),
                None => self.0.lock().remove(&tenant),
            };
        }
    }

    fn reject(&self, _: &TenantId, _: &Problems) {}
}

impl Site {
    async fn with(tenants: usize) -> Self {
        let bucket = Arc::new(Bucket::default());
        let mut site = Self {
            store: Store::in_bucket(bucket.clone(), "").unwrap(),
            bucket,
            clock: Clock::manual(1 << 60),
            model: BTreeMap::new(),
            last: 1_000_000,
        };
        for number in 0..tenants {
            site.edit(&tenant(number)).await;
        }
        site
    }

    fn node(&self) -> Node {
        let copy = LocalCopy::new("unused".into(), self.clock.clone());
        Follower::new(Numbers::default(), self.store.clone(), <_>::default(), copy)
    }

    async fn start(&self) -> Node {
        let node = self.node();
        Box::pin(node.poll_at_start()).await.unwrap();
        node
    }

    fn next(&mut self, tenant: &TenantId) -> bytes::Bytes {
        self.last += 1;
        self.model.insert(tenant.clone(), self.last);
        self.last.to_string().into()
    }

    /// Writes an object, and nothing else.
    async fn edit(&mut self, tenant: &TenantId) {
        let bytes = self.next(tenant);
        self.bucket
            .objects
            .put(&path(tenant), bytes.into())
            .await
            .unwrap();
    }

    /// Changes some tenants concurrently.
    async fn write(&mut self, node: &Node, tenants: impl IntoIterator<Item = TenantId>) {
        let changes = Vec::from_iter(tenants.into_iter().map(|it| (self.next(&it), it)));
        let writes = changes.into_iter().map(async |(bytes, tenant)| {
            let before = node.get(&tenant).await.unwrap();
            node.publish(&tenant, before.as_ref(), bytes).await.unwrap();
        });
        join_all(writes).await;
    }

    /// Revokes a token as 0.3.0 does: it writes the object, and then the fields of the notice that it knows.
    async fn revoke_as_released(&mut self, tenant: &TenantId) {
        self.edit(tenant).await;
        let notice = json!({"writes": self.last, "tenants": [tenant.as_str()]}).to_string();
        let path = "overrides/@notice/accounts/notice.json".into();
        self.bucket.objects.put(&path, notice.into()).await.unwrap();
    }

    fn wait(&self, time: Duration) {
        let now = Duration::from_millis(self.clock.unix_millis().unsigned_abs());
        self.clock.set((now + time).as_nanos().try_into().unwrap());
    }

    /// Does one round of `poll_forever`, and checks the result.
    async fn poll(&self, node: &Node) {
        Box::pin(node.claim_listing(INTERVAL)).await;
        Box::pin(node.poll()).await.unwrap();
        self.check(node);
    }

    fn check(&self, node: &Node) {
        let own = node.layer.0.lock();
        let tenants = own.keys().chain(self.model.keys());
        let wrong = BTreeSet::from_iter(tenants.filter(|it| own.get(*it) != self.model.get(*it)));
        assert!(wrong.is_empty(), "{wrong:?} after write {}", self.last);
    }

    async fn index_objects(&self) -> Vec<Path> {
        let objects = self.bucket.objects.list(Some(&"overrides/@index".into()));
        objects
            .map_ok(|it| it.location)
            .try_collect()
            .await
            .unwrap()
    }

    async fn head(&self) -> Head {
        let head = Index::new(&self.store).head(&mut None).await;
        head.unwrap().unwrap()
    }
}

fn tenant(number: usize) -> TenantId {
    TenantId::parse(&format!("t{number:05}")).unwrap()
}

fn path(tenant: &TenantId) -> Path {
    format!("overrides/{tenant}/overrides.json").into()
}

#[tokio::test(start_paused = true)]
async fn forall_writers_and_faults_one_poll_finds_the_stored_objects() {
    for seed in 0..2 {
        let mut random = StdRng::seed_from_u64(seed);
        // The store gets its index on the way.
        let mut site = Site::with(MAX_UNINDEXED_OBJECTS - 5).await;
        let mut nodes = [site.start().await, site.start().await, site.start().await];
        for _ in 0..150 {
            // Half of the tenants are new.
            let number = MAX_UNINDEXED_OBJECTS - 40 + random.random_range(0..80);
            let (one, chosen) = (tenant(number), random.random_range(0..3));
            let node = Arc::clone(&nodes[chosen]);
            match random.random_range(0..12) {
                0..3 => site.write(&node, (number..number + 30).map(tenant)).await,
                // The writer crashes before or after its write, and a poll sees the intent first.
                3 | 4 => {
                    let before = node.get(&one).await.unwrap();
                    let text = (site.last + 1).to_string();
                    node.log_intent(&one, before.as_ref(), Some(&text)).await;
                    site.poll(&nodes[(chosen + 1) % 3]).await;
                    if random.random() {
                        site.edit(&one).await;
                    }
                    nodes[chosen] = site.start().await;
                    site.check(&nodes[chosen]);
                }
                5 => site.revoke_as_released(&one).await,
                // A node of 0.3.0 writes no notice, but gossip shows that it runs.
                6 => {
                    site.edit(&one).await;
                    node.note_unindexed_writer();
                    site.poll(&node).await;
                }
                // An operator edits or removes an object, and the next scheduled listing finds that.
                7 => {
                    site.edit(&one).await;
                    if random.random() {
                        site.bucket.objects.delete(&path(&one)).await.unwrap();
                        site.model.remove(&one);
                    }
                    site.wait(INTERVAL * 10);
                    site.poll(&node).await;
                }
                8 => {
                    site.write(&node, [one.clone()]).await;
                    site.bucket.unlisted.lock().insert(path(&one));
                    node.note_unindexed_writer();
                    site.poll(&node).await;
                    site.bucket.unlisted.lock().clear();
                }
                9 => {
                    *site.bucket.failing.lock() = Some("@index".to_owned());
                    site.write(&node, [one]).await;
                    *site.bucket.failing.lock() = None;
                    site.poll(&node).await;
                }
                10 => {
                    let objects = site.index_objects().await;
                    if let Some(name) = objects.get(random.random_range(0..=objects.len())) {
                        match random.random() {
                            true => site.bucket.objects.delete(name).await.unwrap(),
                            false => _ = site.bucket.objects.put(name, "{".into()).await.unwrap(),
                        }
                    }
                }
                _ => site.check(&site.start().await),
            }
            // The others fall behind, and these compete to compact.
            join_all(
                nodes
                    .iter()
                    .filter(|_| random.random_bool(0.4))
                    .map(|it| site.poll(it)),
            )
            .await;
        }
        assert!(site.head().await.snapshot.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn requests_do_not_grow_with_the_store() {
    let mut costs = Vec::new();
    for tenants in [1_000, 9_000] {
        let mut site = Site::with(tenants).await;
        let writer = site.start().await;
        site.bucket.take_cost();
        let reader = site.start().await;
        let start = site.bucket.take_cost();
        site.check(&reader);
        // The head, the snapshot and the notice.
        assert_eq!((start.requests, start.listed), (3, 0));

        site.wait(INTERVAL);
        site.poll(&reader).await;
        let idle = Cost {
            requests: 2,
            ..Cost::default()
        };
        assert_eq!(site.bucket.take_cost(), idle);

        for number in 0..2 * MAX_INTENTS {
            site.write(&writer, [tenant(number)]).await;
            site.poll(&writer).await;
            site.poll(&reader).await;
        }
        let changes = site.bucket.take_cost();
        assert_eq!(changes.listed, 0);
        assert!(
            changes.bytes < 2 * MAX_INTENTS as u64 * 20_000,
            "{changes:?}"
        );
        assert_eq!(site.head().await.segments.len(), 2);
        costs.push(changes.requests);

        // One node lists the store when that is due.
        site.wait(INTERVAL * u32::try_from(tenants / LISTED_PER_POLL).unwrap());
        tokio::join!(site.poll(&writer), site.poll(&reader));
        let listed = site.bucket.take_cost().listed;
        assert!((tenants..tenants + 20).contains(&listed), "{listed}");
        assert_eq!(site.index_objects().await.len(), 2);
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test(start_paused = true)]
async fn start_needs_few_requests_after_any_number_of_changes() {
    let mut site = Site::with(1_000).await;
    let (node, mut most) = (site.start().await, 0);
    for number in 0..MAX_SEGMENTS + 2 {
        // A change that only gossip has brought becomes a segment of its own.
        site.edit(&tenant(number)).await;
        node.refresh(tenant(number)).await;
        site.poll(&node).await;
        most = site.index_objects().await.len().max(most);
    }
    assert_eq!(most, MAX_SEGMENTS + 2);
    site.bucket.take_cost();
    let started = site.start().await;
    site.check(&started);
    assert_eq!(site.bucket.take_cost().requests, 4);
}

// A download that is not polled while a busy node reads another part would time out.
#[tokio::test(start_paused = true)]
async fn start_reads_no_part_while_another_is_downloaded() {
    let mut site = Site::with(1_000).await;
    let writer = site.start().await;
    for number in 0..3 {
        site.edit(&tenant(number)).await;
        writer.refresh(tenant(number)).await;
        site.poll(&writer).await;
    }
    site.bucket.take_cost();
    *site.bucket.index_delay.lock() = Duration::from_millis(100);
    let (node, mut most) = (site.node(), 0);
    let mut start = Box::pin(node.poll_at_start());
    while timeout(Duration::from_millis(10), &mut start)
        .await
        .is_err()
    {
        let downloads = *site.bucket.downloads.lock();
        assert!(downloads == 0 || node.tenants() == 0, "{downloads}");
        most = downloads.max(most);
    }
    assert_eq!(most, 4);
    site.check(&node);
}

#[tokio::test(start_paused = true)]
async fn start_outlasts_a_slow_listing() {
    let site = Site::with(1_000).await;
    *site.bucket.listing_delay.lock() = Duration::from_millis(200);
    site.check(&site.start().await);
}

#[tokio::test(start_paused = true)]
async fn poll_repeats_a_fetch_that_has_failed() {
    let mut site = Site::with(1_000).await;
    let node = site.start().await;
    site.edit(&tenant(7)).await;
    *site.bucket.failing.lock() = Some(tenant(7).to_string());
    node.refresh(tenant(7)).await;
    node.poll().await.unwrap_err();
    *site.bucket.failing.lock() = None;
    site.poll(&node).await;
}

#[tokio::test(start_paused = true)]
async fn new_node_reports_an_invalid_object_that_the_index_knows() {
    let site = Site::with(1_000).await;
    site.bucket
        .objects
        .put(&path(&tenant(7)), "{".into())
        .await
        .unwrap();
    site.start().await;
    assert_eq!(site.start().await.metrics.refused_documents.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn index_that_went_back_causes_a_listing() {
    let mut site = Site::with(1_000).await;
    let node = site.start().await;
    let (older, model) = (site.bucket.objects.fork(), site.model.clone());
    site.write(&node, [tenant(7)]).await;
    site.poll(&node).await;
    for object in older.list(None).try_collect::<Vec<_>>().await.unwrap() {
        let bytes = older
            .get(&object.location)
            .await
            .unwrap()
            .bytes()
            .await
            .unwrap();
        site.bucket
            .objects
            .put(&object.location, bytes.into())
            .await
            .unwrap();
    }
    site.model = model;
    site.poll(&node).await;
}

#[tokio::test(start_paused = true)]
async fn change_reaches_new_and_running_nodes_while_the_index_rejects_writes() {
    let mut site = Site::with(1_000).await;
    let (writer, reader) = (site.start().await, site.start().await);
    *site.bucket.unwritable.lock() = Some("@index".to_owned());
    site.write(&writer, [tenant(7)]).await;
    site.poll(&writer).await;
    site.check(&site.start().await);
    site.poll(&reader).await;
}

#[tokio::test(start_paused = true)]
async fn failed_commits_leave_no_parts() {
    let mut site = Site::with(1_000).await;
    let node = site.start().await;
    let before = site.index_objects().await;
    *site.bucket.unwritable.lock() = Some("/head/".to_owned());
    site.write(&node, [tenant(7)]).await;
    site.poll(&node).await;
    assert_eq!(site.index_objects().await, before);
}

#[tokio::test(start_paused = true)]
async fn intent_stays_open_if_an_older_version_overtakes_its_fetch() {
    let mut site = Site::with(1_000).await;
    let (writer, reader) = (site.start().await, site.start().await);
    // This request begins after those of the next poll, but is answered before the write.
    let mut older = reader.fetch(tenant(7), None).await.unwrap();
    older.sequence += 1_000;
    reader.apply(vec![older]).await;
    site.write(&writer, [tenant(7)]).await;
    Box::pin(reader.poll()).await.unwrap();
    reader.sequence.fetch_add(1_000, Ordering::Relaxed);
    site.poll(&reader).await;
}

#[tokio::test]
async fn tombstones_are_sent_once_and_outlast_an_older_store() {
    let (site, storage) = (Site::with(0).await, tempfile::tempdir().unwrap());
    let open = || TombstoneStore::open(&site.store, storage.path());
    let deleted =
        serde_json::from_value(json!({"acme": {"deleted_ms": 7, "allowed_ms": 0}})).unwrap();
    open().await.merge(&deleted).await.unwrap();
    let reader = open().await;
    site.bucket.take_cost();
    assert!(reader.version().await.unwrap().is_some());
    assert_eq!(site.bucket.take_cost().bytes, 0);
    let name = "overrides/@deletions/tenants/deletions.json".into();
    site.bucket.objects.delete(&name).await.unwrap();
    assert_eq!(reader.merge(&BTreeMap::new()).await.unwrap(), deleted);
}

#[test]
fn index_has_a_stable_format() {
    let head = Head {
        format: index::FORMAT,
        snapshot: Some(vec!["a".to_owned()]),
        segments: vec!["b".to_owned()],
        log: vec![index::Intent {
            id: 7,
            tenant: "acme".to_owned(),
            replaces: "c".to_owned(),
            hash: 8,
        }],
        ..Head::default()
    };
    let name = tenant(1).directory();
    let document = change_feed::CopiedDocument {
        tenant: name.clone(),
        seen_ms: 9,
        tag: Some("d".to_owned()),
        text: "1".to_owned(),
    };
    let entries = [
        Entry::Valid(document),
        Entry::Invalid(name.clone()),
        Entry::Removed(name),
    ];
    let part = zstd::decode_all(&index::encode(&entries).unwrap()[..]).unwrap();
    let mut notice = ChangeNotice::default();
    notice.seal = Some(5);
    let text = format!(
        "{}\n{}\n{}\n",
        json!(head),
        String::from_utf8(part).unwrap(),
        json!(notice)
    );
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "index");
    format.check(index::FORMAT, text.as_bytes()).unwrap();
}
