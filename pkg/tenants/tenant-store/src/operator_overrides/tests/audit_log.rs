//! Each kind of change meets each fault of its write. The model is the history: a change in it has exactly one line
//! in the log, and the line says "may have" only if the request did not succeed.

use std::cell::RefCell;
use std::io;

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;

use super::backup::{issue, revoke};
use super::*;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Issue,
    Rotate,
    Revoke,
    Suspend,
    Overrides,
    RollbackOfOwnSettings,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    Canceled,
    StoreFails,
    Conflict,
}

type Request<'a> = LocalBoxFuture<'a, Result<(), UserOverridesError>>;

thread_local! {
    /// A test's tasks all run on its thread, so it sees no lines of other tests.
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct ThreadLog;

impl io::Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn capture_log() {
    // The subscriber is global, because `tracing` caches for all threads whether a line is enabled.
    let subscriber = tracing_subscriber::fmt().with_writer(|| ThreadLog).finish();
    let _ = tracing::subscriber::set_global_default(subscriber);
}

/// Returns the audit lines since the last call.
fn take_lines() -> Vec<String> {
    let log = String::from_utf8(LOG.take()).unwrap().replace('"', "");
    let lines = log.lines().filter(|line| line.contains("peer=client"));
    lines.map(str::to_owned).collect()
}

/// A process whose tenant has a token, and two versions of its own settings.
struct Case {
    process: Process,
    token: String,
    record: PathBuf,
    _storage: tempfile::TempDir,
}

impl Case {
    async fn new() -> Self {
        capture_log();
        let storage = tempfile::tempdir().unwrap();
        let process = Process::start(storage.path(), 0).await.unwrap();
        let token = process.step(issue()).await.unwrap();
        let directory = storage.path().join("overrides").join(acme().directory());
        let files = fs::read_dir(directory)
            .unwrap()
            .map(|it| it.unwrap().path());
        let record = files.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
        for seconds in [20, 30] {
            process.set_own(seconds, Some(Attribution::default())).await;
        }
        Self {
            process,
            token,
            record,
            _storage: storage,
        }
    }

    /// Returns a request, and the text that its line must have.
    fn request(&self, kind: Kind, hash: &'static str) -> (Request<'_>, String) {
        let (api, id) = (&self.process.api, &self.token);
        let author = || {
            Attribution::new(Some("support"), "")
                .unwrap()
                .with_peer("client")
        };
        let account = |change: AccountChange| {
            let changed = async move {
                let tenant = acme();
                let changed = api.change_account(&tenant, &change, Some(7), "", hash, author());
                Box::pin(changed).await.map(drop)
            };
            changed.boxed_local()
        };
        let settings = |change: OperatorChange| {
            async move { api.change(&acme(), &change, None, author()).await.map(drop) }
                .boxed_local()
        };
        let new = "new_token_id=0000000000000007";
        match kind {
            Kind::Issue => (account(issue()), format!("action=issue_token {new}")),
            Kind::Rotate => (
                account(AccountChange::Rotate(
                    from_value(json!({"id": id})).unwrap(),
                )),
                format!("old_token_id={id} {new}"),
            ),
            Kind::Revoke => (account(revoke(id)), format!("old_token_id={id}")),
            Kind::Suspend => (
                account(AccountChange::Suspend(from_value(json!({})).unwrap())),
                "action=suspend".to_owned(),
            ),
            Kind::Overrides => {
                let patch = json!({"settings": {"metrics_generator": {"max_active_series": 9}}});
                (
                    settings(OperatorChange::Patch(from_value(patch).unwrap())),
                    "version=4 settings=metrics_generator.max_active_series".to_owned(),
                )
            }
            Kind::RollbackOfOwnSettings => (
                settings(OperatorChange::Rollback(RollbackRequest {
                    version: Some(2),
                    ..RollbackRequest::default()
                })),
                "version=4 settings=metrics_generator.collection_interval".to_owned(),
            ),
        }
    }

    /// Runs a request until it has spawned the task that writes. That task starts at the caller's next `await`.
    async fn run_until_write(&self, request: &mut Request<'_>) {
        let tasks = &self.process.api.tasks;
        while tasks.running() == 0 {
            tokio::task::yield_now().await;
            assert!(request.now_or_never().is_none());
        }
    }

    /// Stores a record as another writer would. The space gives it a version of its own.
    fn overwrite(&self, record: &str) {
        fs::write(&self.record, format!("{record} ")).unwrap();
    }
}

async fn check(kind: Kind, fault: Fault) {
    let case = Case::new().await;
    let before = case.process.history().await.len();
    let (mut request, want) = case.request(kind, "first");
    case.run_until_write(&mut request).await;
    match fault {
        Fault::None => {}
        Fault::Canceled => request = async { Err(UserOverridesError::Stopping) }.boxed_local(),
        Fault::StoreFails => {
            let lock = case.record.with_file_name("lock");
            fs::remove_file(&lock).unwrap();
            fs::create_dir(lock).unwrap();
        }
        Fault::Conflict => case.overwrite(&fs::read_to_string(&case.record).unwrap()),
    }
    let result = request.await;
    let tasks = &case.process.api.tasks;
    assert!(tasks.join(Duration::from_secs(120)).await.is_empty());

    let lines = take_lines();
    let context = format!("{kind:?}, {fault:?}: {result:?}, {lines:?}");
    let succeeds = matches!(fault, Fault::None | Fault::Conflict);
    assert_eq!(result.is_ok(), succeeds, "{context}");
    let stored = case.process.history().await.len() - before;
    assert_eq!(stored, usize::from(fault != Fault::StoreFails), "{context}");
    assert_eq!(lines.len(), 1, "{context}");
    assert!(lines[0].contains(&want), "{context}");
    // The task that writes a tenant's own settings logs them, so it knows the outcome of a canceled request.
    let is_known = succeeds
        || matches!(
            (kind, fault),
            (Kind::RollbackOfOwnSettings, Fault::Canceled)
        );
    let doubt = if is_known { "" } else { "may have " };
    let (target, object) = match kind {
        Kind::Overrides | Kind::RollbackOfOwnSettings => ("operator_api", "overrides"),
        _ => ("accounts", "account"),
    };
    let start = format!(
        "spanmill_http_api::{target}: an operator {doubt}changed a tenant's {object} tenant=acme credential=support"
    );
    assert!(lines[0].contains(&start), "{context}");
}

#[tokio::test]
async fn each_write_has_one_line_whatever_interrupts_it() {
    for kind in [
        Kind::Issue,
        Kind::Rotate,
        Kind::Revoke,
        Kind::Suspend,
        Kind::Overrides,
        Kind::RollbackOfOwnSettings,
    ] {
        for fault in [
            Fault::None,
            Fault::Canceled,
            Fault::StoreFails,
            Fault::Conflict,
        ] {
            // That rollback reads the record again in the task that writes, so it would see no conflict.
            if !matches!(
                (kind, fault),
                (Kind::RollbackOfOwnSettings, Fault::Conflict)
            ) {
                Box::pin(check(kind, fault)).await;
            }
        }
    }
}

#[tokio::test]
async fn repeated_request_is_not_logged_but_a_write_that_looks_like_a_conflict_is() {
    let case = Case::new().await;
    let before = fs::read_to_string(&case.record).unwrap();
    for (hash, want) in [("first", 1), ("second", 0)] {
        case.request(Kind::Rotate, hash).0.await.unwrap();
        assert_eq!(take_lines().len(), want);
    }

    // The first request's write is in the store at a conflict. Either its response was lost and another writer
    // followed, or the second request has lost a race with it.
    let after = fs::read_to_string(&case.record).unwrap();
    for (hash, want) in [("first", 1), ("second", 0)] {
        case.overwrite(&before);
        let (mut request, _) = case.request(Kind::Rotate, hash);
        case.run_until_write(&mut request).await;
        case.overwrite(&after);
        request.await.unwrap();
        let lines = take_lines();
        assert_eq!(lines.len(), want, "{lines:?}");
        assert!(!lines.concat().contains("may have"), "{lines:?}");
    }
}

#[tokio::test]
async fn other_lines_have_the_targets_that_filters_for_overrides_select() {
    capture_log();
    let storage = tempfile::tempdir().unwrap();
    fs::write(storage.path().join("unwritten-usage.json"), "damaged").unwrap();
    Process::start(storage.path(), 0).await.unwrap();
    let log = String::from_utf8(LOG.take()).unwrap();
    let want = " spanmill_overrides::usage_store: cannot read unwritten usage";
    assert!(log.contains(want), "{log}");
}
