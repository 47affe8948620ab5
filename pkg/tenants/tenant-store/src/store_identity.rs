//! Detects nodes that do not share their store, as after a missing mount: each store has a random id, which nodes gossip.
//!
//! While the ids differ, a suspension would not reach all nodes, and an invoice would lack usage. So writes and
//! reports fail on all nodes, because none can know which store is the right one.

use std::sync::Arc;
use std::time::Duration;

use document_store::{PutError, Store, StoreError};
use model::TenantId;
use parking_lot::Mutex;
use telemetry::{StoreFailures, error_chain};
use tokio::time::{Instant, sleep};

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::store_identity";

/// The name of the comparison among the operations that can fail.
const OPERATION: &str = "share the store";

/// The interval between two reads of the id, which changes if the store is replaced or unmounted.
const READ_INTERVAL: Duration = Duration::from_secs(60);

/// The interval while the id is unknown or differs. This node may be the one that has not seen a new id yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The id of all stores that have none, and in which this node cannot create one.
const NO_ID: &str = "none";

/// Maximum number of nodes that an error names.
const NAMED_NODES: usize = 5;

/// The id of this node's store. Clones share it and are cheap.
#[derive(Clone, Debug)]
pub struct StoreIdentity {
    store: Store,
    id: Arc<Mutex<Option<String>>>,
    failures: StoreFailures,
}

impl StoreIdentity {
    pub(crate) fn new(store: &Store, failures: StoreFailures) -> Self {
        Self {
            store: store.clone(),
            id: Arc::default(),
            failures,
        }
    }

    /// Returns the id; `None` until the store has responded.
    pub(crate) fn id(&self) -> Option<String> {
        self.id.lock().clone()
    }

    /// Keeps the id current, and creates it in a store that has none. Never returns. Cancel-safe.
    pub async fn run(&self) {
        let mut read_at = Instant::now();
        loop {
            if Instant::now() >= read_at || self.store.check_shared().is_err() {
                match Box::pin(self.read(rand::random())).await {
                    Ok(()) => read_at = Instant::now() + READ_INTERVAL,
                    // Polls and writes report a store that fails.
                    Err(error) => {
                        tracing::debug!(target: LOG_TARGET, error = %error_chain(&error), "cannot get the id of the store");
                    }
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Reads the id. If there is none, it stores `random` as the id, unless another node is faster.
    async fn read(&self, random: u64) -> Result<(), StoreError> {
        let key = TenantId::parse("store").map_err(|it| StoreError::Record(it.to_string()))?;
        let store = self.store.clone().of_id();
        let mut stored = store.get(&key).await?;
        if stored.is_none() {
            let bytes = format!("{random:016x}\n").into();
            if let Err(PutError::Store(error)) = store.put(&key, None, bytes).await {
                // An empty mount point may be read-only. The node must still differ from those that have an id.
                *self.id.lock() = Some(NO_ID.to_owned());
                return Err(error);
            }
            stored = store.get(&key).await?;
        }
        let bytes = stored.ok_or(StoreError::Contended)?.bytes;
        *self.id.lock() = Some(String::from_utf8_lossy(&bytes).trim().to_owned());
        Ok(())
    }

    /// Compares the id with those of the other live nodes, each after the name of its node.
    pub(crate) fn compare<'a>(&self, others: impl Iterator<Item = (&'a str, String)>) {
        let own = self.id();
        let differing = others.filter(|(_, id)| own.as_ref().is_some_and(|own| own != id));
        let names = Vec::from_iter(differing.map(|(node, _)| node));
        let differed = self.store.set_differs(!names.is_empty());
        if names.is_empty() {
            if differed {
                tracing::info!(target: LOG_TARGET, "all nodes use the same store for overrides again");
            }
            // This also ends the failures of the writes that the difference has stopped.
            return self.failures.probed(OPERATION, &Ok::<_, StoreError>(()));
        }
        let named = Vec::from_iter(names.iter().copied().take(NAMED_NODES)).join(", ");
        let nodes = match names.len().saturating_sub(NAMED_NODES) {
            0 => named,
            more => format!("{named} and {more} more"),
        };
        let error = StoreError::NotShared(nodes);
        if !differed {
            tracing::error!(target: LOG_TARGET, %error, "changes of overrides and reports of usage fail");
        }
        self.failures.failed(OPERATION, &error);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use document_store::config::StoreConfig;

    fn node(directory: &Path) -> StoreIdentity {
        let store = Store::new(&StoreConfig::default(), directory).unwrap();
        StoreIdentity::new(&store, StoreFailures::default())
    }

    #[tokio::test]
    async fn first_id_stays_and_has_a_stable_format() {
        let directory = tempfile::tempdir().unwrap();
        let (first, second) = (node(directory.path()), node(directory.path()));
        first.read(0xabc).await.unwrap();
        second.read(7).await.unwrap();
        assert_eq!(second.id().unwrap(), "0000000000000abc");
        let name = TenantId::parse("store").unwrap().directory();
        let file = directory.path().join("@id").join(name).join("id.txt");
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "id.txt");
        format.check(1, &std::fs::read(file).unwrap()).unwrap();
    }

    #[tokio::test]
    async fn empty_store_that_rejects_writes_differs_from_one_with_an_id() {
        let directory = tempfile::tempdir().unwrap();
        // Reads find nothing behind a broken link, and writes fail even for root.
        std::os::unix::fs::symlink("missing", directory.path().join("@id")).unwrap();
        let own = node(directory.path());
        own.read(1).await.unwrap_err();
        own.compare([("n", "0000000000000abc".to_owned())].into_iter());
        // A poll that recovers ends all displayed failures.
        own.failures
            .probed("poll", &Err::<(), _>(StoreError::TimedOut));
        own.failures.probed("poll", &Ok::<_, StoreError>(()));
        let written = own.store.put(&TenantId::single(), None, "{}".into()).await;
        assert!(matches!(
            written,
            Err(PutError::Store(StoreError::NotShared(_)))
        ));
    }

    #[tokio::test]
    async fn forall_clusters_writes_fail_exactly_if_directories_differ() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..20 {
            let root = tempfile::tempdir().unwrap();
            let chosen = [(); 3].map(|()| random.random_range(0..2).to_string());
            let nodes = chosen.clone().map(|name| node(&root.path().join(name)));
            let reads = nodes.iter().map(|it| it.read(random.random()));
            futures_util::future::try_join_all(reads).await.unwrap();
            for live in [3, 2, 1] {
                let is_shared = chosen[..live].iter().all(|name| *name == chosen[0]);
                for own in &nodes[..live] {
                    own.compare(nodes[..live].iter().map(|it| ("n", it.id().unwrap())));
                    assert_eq!(own.store.check_shared().is_ok(), is_shared, "{chosen:?}");
                }
            }
        }
    }
}
