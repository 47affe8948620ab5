//! Nodes write, fetch and poll at the same time, and each request takes a random time. The model is the store:
//! a node has at least the version that it wrote last, and in the end all nodes have the stored one.

use std::fmt;

use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::*;
use crate::follower::change_notice::ChangeNotice;

/// A bucket with a random delay before and after each read and write.
#[derive(Debug)]
struct SlowBucket {
    objects: InMemory,
    random: Mutex<StdRng>,
    /// Whether reads hang once there is an object.
    hangs_after_a_write: bool,
}

/// A layer whose document is the number of writes so far.
#[derive(Default)]
struct Counter(Mutex<u32>);

type Node = Arc<Follower<Counter>>;

impl SlowBucket {
    async fn delay(&self) {
        let millis = 1 << self.random.lock().random_range(0..8);
        sleep(Duration::from_millis(millis)).await;
    }

    async fn slowly<T>(&self, request: impl Future<Output = T>) -> T {
        self.delay().await;
        let response = request.await;
        self.delay().await;
        response
    }
}

impl fmt::Display for SlowBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("slow bucket")
    }
}

#[async_trait::async_trait]
impl ObjectStore for SlowBucket {
    async fn put_opts(&self, name: &Path, body: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.slowly(self.objects.put_opts(name, body, how)).await
    }

    async fn get_opts(&self, name: &Path, how: GetOptions) -> Result<GetResult> {
        let response = self.slowly(self.objects.get_opts(name, how)).await?;
        if self.hangs_after_a_write {
            std::future::pending::<()>().await;
        }
        Ok(response)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("the objects are small")
    }

    fn delete_stream(
        &self,
        _: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        panic!("nothing is deleted")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        panic!("listings have no delimiter")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("nothing is copied")
    }
}

impl StoredLayer for Counter {
    const NAME: &'static str = "counters";

    type Document = u32;

    fn parse(bytes: &[u8]) -> Result<Option<u32>, Problems> {
        let (count, _nonce): (u32, u64) = serde_json::from_slice(bytes).unwrap();
        Ok(Some(count))
    }

    fn apply(&self, documents: Vec<(TenantId, Option<u32>)>) {
        for (_, document) in documents {
            *self.0.lock() = document.unwrap_or_default();
        }
    }

    fn reject(&self, _: &TenantId, problems: &Problems) {
        panic!("{problems:?}")
    }
}

fn unused_copy() -> LocalCopy {
    LocalCopy::new("unused".into(), model::Clock::manual(0))
}

/// Adds 1 to the stored number, and returns the new one.
async fn increment(node: &Node) -> u32 {
    loop {
        let before = node.get(&tenant("a")).await.unwrap();
        let old = before.as_ref().map(|it| Counter::parse(&it.bytes).unwrap());
        let new = old.flatten().unwrap_or_default() + 1;
        // A writer takes an object with its own bytes for its own write, so real documents have a nonce, too.
        let bytes = json!([new, rand::random::<u64>()]).to_string().into();
        match node.publish(&tenant("a"), before.as_ref(), bytes).await {
            Ok(()) => return new,
            Err(PutError::Changed) => {}
            Err(PutError::Store(error)) => panic!("{error}"),
        }
    }
}

/// Passes the notices of the other nodes to a node, as gossip does. Never returns.
async fn gossip(node: &Node, nodes: &[Node], bucket: &SlowBucket) {
    let mut seen = vec![ChangeNotice::default(); nodes.len()];
    loop {
        bucket.delay().await;
        for (other, seen) in nodes.iter().zip(&mut seen) {
            if !Arc::ptr_eq(node, other) {
                let before = std::mem::replace(seen, other.notice());
                node.follow(&before, seen);
            }
        }
    }
}

async fn run(seed: u64, writes: [u32; 3], polls: u32) {
    let bucket = Arc::new(SlowBucket {
        objects: InMemory::new(),
        random: Mutex::new(StdRng::seed_from_u64(seed)),
        hangs_after_a_write: false,
    });
    let store = Store::in_bucket(bucket.clone(), "").unwrap();
    let nodes = writes.map(|_| {
        Follower::new(
            Counter::default(),
            store.clone(),
            <_>::default(),
            unused_copy(),
        )
    });
    let follow = nodes.iter().map(async |node| {
        // Regular polls would hide a change that a node has missed.
        let following = node.run(Duration::from_secs(3_600));
        tokio::join!(following, gossip(node, &nodes, &bucket))
    });
    let poll = nodes.iter().map(async |node| {
        for _ in 0..polls {
            bucket.slowly(node.poll()).await.unwrap();
        }
    });
    let write = nodes.iter().zip(writes).map(async |(node, writes)| {
        let mut written = 0;
        for _ in 0..writes {
            bucket.delay().await;
            assert!(*node.layer.0.lock() >= written);
            written = increment(node).await;
            assert!(*node.layer.0.lock() >= written);
        }
    });
    let work = async {
        tokio::join!(join_all(poll), join_all(write));
        sleep(Duration::from_secs(2)).await;
    };
    tokio::select! {
        biased;
        () = work => {}
        _ = join_all(follow) => panic!("a follower has ended"),
    }
    let in_force = nodes.each_ref().map(|node| *node.layer.0.lock());
    assert_eq!(in_force, [writes.iter().sum::<u32>(); 3]);
}

#[tokio::test(start_paused = true)]
async fn change_applies_although_the_store_hangs_after_it() {
    let bucket = SlowBucket {
        objects: InMemory::new(),
        random: Mutex::new(StdRng::seed_from_u64(0)),
        hangs_after_a_write: true,
    };
    let store = Store::in_bucket(Arc::new(bucket), "").unwrap();
    let node = Follower::new(Counter::default(), store, <_>::default(), unused_copy());
    let written = tokio::time::timeout(Duration::from_secs(2), increment(&node)).await;
    assert_eq!((written, *node.layer.0.lock()), (Ok(1), 1));
}

proptest! {
    #[test]
    fn forall_delays_of_requests_each_node_gets_the_last_change(
        seed: u64,
        writes in [0..4_u32, 0..4_u32, 0..4_u32],
        polls in 0..3_u32,
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(seed, writes, polls));
    }
}
