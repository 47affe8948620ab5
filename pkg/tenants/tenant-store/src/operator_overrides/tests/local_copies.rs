//! Starts from the local copy, and from the copies of other nodes.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::{CopyCursor, user_configurable};

/// Starts a node with its own data directory, and the store in `root`.
async fn node(root: &Path, number: usize, hour: u64) -> Process {
    let mut config = OverridesConfig::default();
    config.user_configurable_overrides.client.local.path = root.join("overrides");
    let storage = root.join(number.to_string());
    Box::pin(Process::start_with(&storage, hour, "{}", config))
        .await
        .unwrap()
}

async fn poll_and_save(process: &Process) {
    let own = process.layers.own.as_ref().unwrap().follower();
    process.api.records.follower.poll().await.unwrap();
    own.poll().await.unwrap();
    process.api.follower().save();
    own.save();
}

/// Returns acme's limit on series, its own interval in seconds, and whether it is suspended.
fn rules(process: &Process) -> (u64, u64, bool) {
    let config = process.overrides.for_tenant(&acme());
    (
        config.max_active_series,
        config.collection_interval.as_secs(),
        process.layers.accounts().is_suspended(&acme()),
    )
}

async fn catch_up(process: &Process, other: &Process) {
    let pages = other
        .layers
        .copy_after(CopyCursor::default())
        .await
        .unwrap();
    process
        .layers
        .adopt(from_value(json!(pages)).unwrap())
        .await;
}

/// The model is the list of the store's states, and the last one that each node has seen.
#[tokio::test]
async fn forall_missed_changes_a_start_in_an_outage_gets_the_newest_rules() {
    let (mut random, root) = (StdRng::seed_from_u64(1), tempfile::tempdir().unwrap());
    let (root, mut seen) = (root.path(), [0; 3]);
    let (store, aside) = (root.join("overrides"), root.join("aside"));
    for number in 0..3 {
        node(root, number, 0).await;
    }
    let writer = node(root, 3, 0).await;
    let (mut states, mut digest) = (vec![rules(&writer)], writer.overrides.digester());
    for hour in 1..40 {
        writer.limits_at(hour);
        match random.random_range(0..6) {
            0 => Box::pin(writer.layers.delete_tenant(&acme()))
                .await
                .unwrap(),
            1 => writer.suspend().await,
            2 | 3 => {
                writer
                    .set_own(20 + hour, Some(Attribution::default()))
                    .await
            }
            _ => _ = writer.set(series(100 + hour), None).await,
        }
        states.push(rules(&writer));
        let [reader, first, second] = [(); 3].map(|()| random.random_range(0..3));
        let current = node(root, reader, hour).await;
        assert_eq!(current.overrides.digester()(), digest(), "hour {hour}");
        seen[reader] = states.len() - 1;

        fs::create_dir_all(&store).unwrap();
        fs::rename(&store, &aside).unwrap();
        fs::write(&store, "not a directory").unwrap();
        let (started, peer) = (
            node(root, first, hour).await,
            node(root, second, hour).await,
        );
        assert!(!started.layers.has_read_store());
        assert_eq!(rules(&started), states[seen[first]], "hour {hour}");
        catch_up(&started, &peer).await;
        assert_eq!(
            rules(&started),
            states[seen[first].max(seen[second])],
            "hour {hour}"
        );
        fs::remove_file(&store).unwrap();
        fs::rename(&aside, &store).unwrap();
    }
}

#[tokio::test]
async fn start_and_change_touch_only_the_changed_record() {
    let root = tempfile::tempdir().unwrap();
    let process = node(root.path(), 0, 0).await;
    process.set(series(100), None).await;
    // These fill more than one page.
    let record = json!({
        "format": 2, "settings": {"permanent": {}},
        "account": {"is_suspended": false, "tokens": [], "later": "x".repeat(30_000)},
    });
    for number in 0..50 {
        let tenant = TenantId::parse(&number.to_string()).unwrap();
        let directory = root.path().join("overrides").join(tenant.directory());
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("operator.json"), record.to_string()).unwrap();
    }
    poll_and_save(&process).await;
    process.set(series(200), None).await;

    let process = node(root.path(), 0, 0).await;
    assert_eq!(process.api.follower().metrics.fetches.get(), 1);
    assert_eq!(process.layers.accounts().tenants().len(), 50);
    assert_eq!(rules(&process).0, 200);
    let copy = root.path().join("0").join(applied_layer::COPY_FILE);
    let before = fs::read_to_string(&copy).unwrap();
    process.set(series(300), None).await;
    process.api.follower().save();
    let after = fs::read_to_string(&copy).unwrap();
    assert_eq!(after.strip_prefix(&before).unwrap().lines().count(), 1);
}

#[tokio::test]
async fn own_settings_outlast_a_missing_mount_and_a_crash_but_no_deletion() {
    let root = tempfile::tempdir().unwrap();
    let process = node(root.path(), 0, 0).await;
    process.suspend().await;
    for seconds in [20, 30, 40] {
        process.set_own(seconds, None).await;
        poll_and_save(&process).await;
    }
    let copy = root.path().join("0").join(user_configurable::COPY_FILE);
    let bytes = fs::read(&copy).unwrap();
    fs::write(&copy, &bytes[..bytes.len() - 9]).unwrap();
    let (store, aside) = (root.path().join("overrides"), root.path().join("aside"));
    fs::rename(&store, &aside).unwrap();
    let process = node(root.path(), 0, 0).await;
    assert_eq!(rules(&process).1, 30);

    fs::rename(&aside, &store).unwrap();
    poll_and_save(&process).await;
    assert_eq!(
        (rules(&process).1, process.layers.has_read_store()),
        (40, true)
    );
    Box::pin(process.layers.delete_tenant(&acme()))
        .await
        .unwrap();
    assert!(!fs::read_to_string(&copy).unwrap().contains("interval"));
    let records = fs::read_to_string(copy.with_file_name(applied_layer::COPY_FILE));
    assert!(!records.unwrap().contains("is_suspended"));
}

#[tokio::test]
async fn damaged_copy_of_own_settings_leaves_the_disk() {
    let storage = tempfile::tempdir().unwrap();
    let copy = storage.path().join(user_configurable::COPY_FILE);
    fs::write(&copy, "canary").unwrap();
    Process::start(storage.path(), 0).await.unwrap();
    assert!(!fs::read_to_string(copy).unwrap().contains("canary"));
}

fn break_store(root: &Path) {
    fs::remove_dir_all(root.join("overrides")).unwrap();
    fs::write(root.join("overrides"), "not a directory").unwrap();
}

#[tokio::test]
async fn clock_that_is_ahead_does_not_undo_a_suspension() {
    let root = tempfile::tempdir().unwrap();
    let (root, writer) = (root.path(), node(root.path(), 0, 0).await);
    for limit in 100..112 {
        writer.set(series(limit), None).await;
    }
    node(root, 1, 1).await;
    writer.suspend().await;
    poll_and_save(&writer).await;
    break_store(root);
    let (current, ahead) = (node(root, 0, 0).await, node(root, 1, 1).await);
    catch_up(&current, &ahead).await;
    catch_up(&ahead, &current).await;
    assert_eq!([rules(&current).2, rules(&ahead).2], [true; 2]);
}

#[tokio::test]
async fn start_in_an_outage_knows_the_deletions_of_the_store() {
    let root = tempfile::tempdir().unwrap();
    let open = async |number| {
        node(root.path(), number, 0)
            .await
            .layers
            .tombstones
            .unwrap()
    };
    let deleted = from_value(json!({"acme": {"deleted_ms": 7, "allowed_ms": 0}})).unwrap();
    open(0).await.merge(&deleted).await.unwrap();
    open(1).await;
    break_store(root.path());
    assert_eq!(*open(1).await.at_start, deleted);
}

#[tokio::test]
async fn copy_and_its_pages_have_stable_formats() {
    let storage = tempfile::tempdir().unwrap();
    fs::write(storage.path().join("overrides"), "not a directory").unwrap();
    let copy = storage.path().join(applied_layer::COPY_FILE);
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), applied_layer::COPY_FILE);
    // Real records have random ids, so the content comes from the first format.
    fs::write(&copy, &format.kept().unwrap()[0].1).unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    format.check(2, &fs::read(copy).unwrap()).unwrap();
    let cursor = CopyCursor::default();
    let call = json!([cursor, process.layers.copy_after(cursor).await.unwrap()]);
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "stored-overrides-call");
    format.check(1, call.to_string().as_bytes()).unwrap();
}
