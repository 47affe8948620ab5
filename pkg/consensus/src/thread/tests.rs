use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;

use super::*;
use crate::{
    Answer, Claim, Collection, Command, Config, Log, Member, Operation, Outcome, ProposeError,
    Role, Standing,
};

#[derive(Default)]
struct Nodes(Mutex<BTreeMap<String, Log>>);

impl Transport for Nodes {
    fn call(&self, to: &str, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        let log = self.0.lock().get(to).cloned();
        Box::pin(async move {
            let log = log.ok_or(io::ErrorKind::ConnectionRefused)?;
            log.answer(request).await.map_err(io::Error::other)
        })
    }
}

impl Nodes {
    fn start(self: &Arc<Self>, directory: &Path, name: &str) -> Log {
        // The small limit causes snapshots.
        let config = Config {
            log_bytes: 1_000,
            ..Config::new(name.to_owned(), Role::Generator)
        };
        let log = Log::start(config, directory.join(name).join("log"), self.clone()).unwrap();
        self.0.lock().insert(name.to_owned(), log.clone());
        log
    }

    async fn gossip_until<T>(&self, result: impl Fn() -> Option<T>) -> T {
        for _ in 0..6_000 {
            let logs = self.0.lock().clone();
            let members = logs.iter().map(|(name, log)| Member {
                name: name.clone(),
                zone: String::new(),
                role: Role::Generator,
                standing: Standing::Present,
                announcement: log.announcement(),
            });
            let members: Arc<[_]> = members.collect();
            logs.values().for_each(|it| it.set_members(members.clone()));
            if let Some(result) = result() {
                return result;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("timeout: {:?}", self.0.lock());
    }

    async fn decide(
        &self,
        log: &Log,
        term: u64,
        operation: Operation,
    ) -> Result<Answer, ProposeError> {
        let identity = self.gossip_until(|| log.status().log).await;
        log.submit(identity.number(), Command::new("x", term, operation));
        self.gossip_until(|| log.take_answers().pop()).await.1
    }
}

#[tokio::test]
async fn collections_survive_a_stop_of_all_nodes_in_real_files() {
    let (directory, nodes) = (tempfile::tempdir().unwrap(), Arc::<Nodes>::default());
    let [a, b, c] = ["a", "b", "c"].map(|name| nodes.start(directory.path(), name));
    a.adopt(
        &nodes
            .gossip_until(|| a.plan(1).filter(|it| it.voters().count() == 3))
            .await,
    );
    nodes
        .decide(&a, 0, Operation::Claim(Claim::default()))
        .await
        .unwrap();
    for number in 1..=60 {
        let commit = Operation::Commit(Collection {
            number,
            ..Collection::default()
        });
        assert_eq!(
            nodes.decide(&a, 1, commit).await.unwrap().outcome(),
            Outcome::Accepted
        );
    }
    tokio::join!(a.stop(), b.stop(), c.stop());
    assert_eq!(
        nodes.decide(&a, 0, Operation::Read(())).await,
        Err(ProposeError::Unavailable)
    );

    nodes.0.lock().clear();
    let [b, c] = ["b", "c"].map(|name| nodes.start(directory.path(), name));
    let answer = nodes
        .decide(&b, 1, Operation::Claim(Claim::default()))
        .await
        .unwrap();
    assert_eq!(
        answer.record.unwrap().confirmed.unwrap().collection.number,
        60
    );
    tokio::join!(b.stop(), c.stop());
    assert_eq!(
        fs::metadata(directory.path().join("b/log")).unwrap().len(),
        4 << 20
    );
}

#[tokio::test]
async fn failure_names_the_file_and_ends_with_its_cause() {
    let (directory, nodes) = (tempfile::tempdir().unwrap(), Arc::<Nodes>::default());
    fs::write(directory.path().join("a"), "not a directory").unwrap();
    let log = nodes.start(directory.path(), "a");
    assert!(
        nodes
            .gossip_until(|| log.status().failure.clone())
            .await
            .contains("a/log: ")
    );
    fs::remove_file(directory.path().join("a")).unwrap();
    nodes.gossip_until(|| log.plan(1)).await;
    assert_eq!(log.status().failure, None);
    log.stop().await;
}
