//! The replicated log in whole processes, with real gossip, calls and files.

use super::*;

pub(super) const FILE: &str = "data/raft-log";
const CALLS: &str = "traces_spanmetrics_calls_total";

impl Process {
    async fn until_voters(&self, want: &[&str]) {
        let log = self.mode.cluster().unwrap().voter.log().unwrap();
        eventually(&format!("the voters {want:?}"), async || {
            let status = log.status();
            let mut voters = Vec::from_iter(status.voters().map(|it| it.name.as_str()));
            voters.sort_unstable();
            status.leader.is_some() && voters == want
        })
        .await;
    }

    /// A scrape shows only what the log has committed.
    async fn until_calls(&self, want: f64) {
        eventually("the counter", async || self.counts(CALLS).await == want).await;
    }
}

#[tokio::test]
async fn distributor_votes_beside_two_generators_and_is_replaced_when_it_stops() {
    let data = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let a = start(&data[0], &node("generator", "a", &[]).text()).await;
    let b = start(&data[1], &node("generator", "b", &[&a]).text()).await;
    let d = start(&data[2], &node("distributor", "d", &[&a]).text()).await;
    a.until_voters(&["a", "b", "d"]).await;
    d.takes(0..10, Side::Server).await;
    let e = start(&data[3], &node("distributor", "e", &[&a]).text()).await;
    d.stop().await;
    a.until_voters(&["a", "b", "e"]).await;
    e.takes(10..15, Side::Server).await;
    e.until_calls(15.0).await;
    assert!(
        a.own_metric("spanmill_node_client_bytes_total{purpose=\"log\"")
            .await
            > 0.0
    );
    let files = data.each_ref().map(|it| it.path().join(FILE).exists());
    assert_eq!(files, [true, true, false, false]);
    for process in [e, b, a] {
        process.stop().await;
    }
}

#[tokio::test]
async fn generator_whose_log_cannot_be_opened_starts_and_votes_after_the_repair() {
    let data = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let a = start(&data[0], &node("all", "a", &[]).text()).await;
    a.until_voters(&["a"]).await;
    let obstacle = data[1].path().join(FILE);
    fs::create_dir_all(&obstacle).unwrap();
    let b = start(&data[1], &node("all", "b", &[&a]).text()).await;
    eventually("the failure", async || {
        b.own_metric("spanmill_log_failed").await == 1.0
    })
    .await;
    b.takes(0..10, Side::Server).await;
    b.until_calls(10.0).await;
    fs::remove_dir(obstacle).unwrap();
    let c = start(&data[2], &node("all", "c", &[&a]).text()).await;
    b.until_voters(&["a", "b", "c"]).await;
    for process in [c, b, a] {
        process.stop().await;
    }
}

#[tokio::test]
async fn single_process_has_no_log() {
    let data = tempfile::tempdir().unwrap();
    let process = start(&data, "").await;
    process.takes(0..10, Side::Server).await;
    process.until_calls(10.0).await;
    process.stop().await;
    assert!(!data.path().join(FILE).exists());
}
