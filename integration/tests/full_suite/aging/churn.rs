//! Gives a cluster its living tenants and its past, through the API and real processes.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use model::Clock;
use serde_json::{Value, json};
use spanmill_integration::time_lapse::TimeLapse;
use spanmill_integration::{Node, Target, eventually};
use tokio::try_join;

use super::installation::{Installation, SPANS_PER_SERVICE};

/// The living tenants that send nothing. With them, even the young store is large enough for an index.
pub(super) const QUIET_TENANTS: usize = 400;
/// The living tenants that send spans, deploy, and rotate a token each month.
pub(super) const CUSTOMERS: usize = 4;
/// The tenants that sign up, send spans and are deleted in each month.
pub(super) const TRIALS: usize = 15;
/// The services that a deploy replaces by others with new names.
const PREVIEWS: usize = 8;

/// The time in which all remains of a month must end. The longest lifetimes are an hour.
const EXPIRY_TIME: Duration = Duration::from_mins(75);

const CALLS: &str = "traces_spanmetrics_calls_total";

/// A tenant with one of its tokens.
#[derive(Clone)]
pub(super) struct Customer {
    pub(super) id: String,
    pub(super) token: String,
    token_id: String,
}

/// What has happened in a month.
pub(super) struct Month {
    /// Such as `2026-01`.
    pub(super) name: String,
    /// The deleted tenants, each with its last token.
    pub(super) deleted: Vec<Customer>,
    /// The tokens that a rotation has ended.
    pub(super) revoked: Vec<Customer>,
}

impl Customer {
    fn with_token(id: &str, response: &Value) -> anyhow::Result<Self> {
        let field = |key| response["issued"][key].as_str().context("no token");
        Ok(Self {
            id: id.to_owned(),
            token: field("token")?.to_owned(),
            token_id: field("id")?.to_owned(),
        })
    }
}

impl Installation {
    /// Creates the living tenants, and lets some months pass.
    pub(super) async fn live(&mut self, months: usize) -> anyhow::Result<()> {
        let begin = Instant::now();
        try_join_all(self.nodes.iter_mut().map(Node::ready)).await?;
        let this = &*self;
        let create = async |number| {
            let tenant = format!("quiet-{number:03}");
            this.change(&tenant, "create", json!({})).await.map(drop)
        };
        let quiet = stream::iter(0..QUIET_TENANTS).map(create);
        quiet.buffer_unordered(16).try_collect::<()>().await?;
        let customers = (0..CUSTOMERS).map(|number| self.sign_up(format!("customer-{number}")));
        self.customers = try_join_all(customers).await?;
        eprintln!(
            "{}: living tenants after {:.0?}",
            self.name,
            begin.elapsed()
        );
        for _ in 0..months {
            let month = self.live_a_month().await?;
            eprintln!(
                "{}: {} after {:.0?}",
                self.name,
                month.name,
                begin.elapsed()
            );
            self.past.push(month);
        }
        self.replaced_pod.take().context("no pod")?.kill().await
    }

    /// A distributor starts in one month, gets spans in the next one, and ends in the third.
    async fn live_a_month(&mut self) -> anyhow::Result<Month> {
        let name = self.skip_month().await?;
        let mut next = self.begin(Target::Distributor)?;
        let (previous, crashes) = (self.replaced_pod.take(), self.past.len() % 2 == 1);
        let end_previous = async {
            match previous {
                Some(mut pod) if crashes => pod.kill().await,
                Some(mut pod) => pod.stop().await.map(drop),
                None => Ok(()),
            }
        };
        let trials = (0..TRIALS).map(|number| self.try_out(format!("trial-{name}-{number:02}")));
        let rotate_and_deploy = async {
            let customers = try_join_all(self.customers.iter().map(|it| self.rotate(it))).await?;
            self.deploy(&customers, &name).await.map(|()| customers)
        };
        let (deleted, customers, (), ()) = try_join!(
            try_join_all(trials),
            rotate_and_deploy,
            supervise_start(&mut next),
            end_previous
        )?;
        self.replaced_pod = self.pod.replace(next);
        Ok(Month {
            name,
            deleted,
            revoked: std::mem::replace(&mut self.customers, customers),
        })
    }

    /// Returns the name of the new month, once all nodes trust their clocks again.
    async fn skip_month(&mut self) -> anyhow::Result<String> {
        self.time.skip_month()?;
        eventually("all nodes to be in the new month", || async {
            let now = Duration::from_nanos(Clock::system().unix_nanos()) + self.time.ahead();
            let name = humantime::format_rfc3339(UNIX_EPOCH + now).to_string()[..7].to_owned();
            for node in &self.nodes {
                let month = &Self::get(node, "tenants/customer-0/usage").await?["month"];
                ensure!(*month == name, "{month} instead of {name}");
            }
            Ok(name)
        })
        .await
    }

    async fn sign_up(&self, id: String) -> anyhow::Result<Customer> {
        self.change(&id, "create", json!({})).await?;
        let token = json!({"name": "collectors", "roles": ["write"]});
        Customer::with_token(&id, &self.change(&id, "tokens", token).await?)
    }

    async fn rotate(&self, customer: &Customer) -> anyhow::Result<Customer> {
        let old = json!({"id": customer.token_id});
        let response = self.change(&customer.id, "tokens/rotate", old).await?;
        Customer::with_token(&customer.id, &response)
    }

    /// Takes a tenant from its sign-up to its deletion.
    async fn try_out(&self, id: String) -> anyhow::Result<Customer> {
        let first = self.sign_up(id).await?;
        self.push_and_wait(&first, &["shop".to_owned()], "1")
            .await?;
        let last = self.rotate(&first).await?;
        let body = json!({"tenant": last.id});
        self.change(&last.id, "delete", body).await?;
        Ok(last)
    }

    /// Replaces the services of customers, and waits for their first samples.
    pub(super) async fn deploy(&self, customers: &[Customer], release: &str) -> anyhow::Result<()> {
        let services = services(release);
        let pushes = customers
            .iter()
            .map(|it| self.push_and_wait(it, &services, release));
        try_join_all(pushes).await.map(drop)
    }

    /// Pushes spans, and waits until the destination has the calls of the last service, which must be new.
    async fn push_and_wait(
        &self,
        customer: &Customer,
        services: &[String],
        release: &str,
    ) -> anyhow::Result<()> {
        self.push(customer, services, release).await?;
        let labels = [("service", services.last().unwrap().as_str())];
        let what = format!("the calls of {} with {labels:?}", customer.id);
        let counted = self.sink.eventually(&what, |received| {
            let calls = received.sum(&customer.id, CALLS, &labels);
            ensure!(calls == SPANS_PER_SERVICE as f64, "{calls} calls");
            Ok(())
        });
        counted.await
    }

    /// Lets time pass without churn. The customers keep sending, so that they do not retire.
    pub(super) async fn let_the_past_expire(&mut self) -> anyhow::Result<()> {
        let release = self.past.last().context("no past")?.name.clone();
        let services = services(&release);
        for _ in 0..EXPIRY_TIME.as_secs() / TimeLapse::STEP.as_secs() {
            self.time.step()?;
            let pushes = (self.customers.iter()).map(|it| self.push(it, &services, &release));
            try_join_all(pushes).await?;
            try_join_all(self.running().map(wait_for_gossip)).await?;
        }
        Ok(())
    }
}

/// Returns the services of a release: one that stays, and others with new names.
fn services(release: &str) -> Vec<String> {
    let previews = (0..PREVIEWS).map(|number| format!("preview-{release}-{number}"));
    ["shop".to_owned()].into_iter().chain(previews).collect()
}

/// Waits until a node has made up for the rounds of gossip that it has missed, and gossips at its usual rate.
async fn wait_for_gossip(node: &Node) -> anyhow::Result<()> {
    let datagrams = async || {
        let metrics = node.metrics().await?;
        anyhow::Ok(metrics.sum("spanmill_ring_gossip_datagrams_total", &[]))
    };
    eventually("gossip to calm down", || async {
        let before = datagrams().await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let new = datagrams().await? - before;
        ensure!((1.0..100.0).contains(&new), "{new} datagrams in a second");
        Ok(())
    })
    .await
}

/// Starts a pod again, as Kubernetes would, if it ends because the store is too slow. The trials of both clusters can keep
/// the S3 server from answering a listing in time.
async fn supervise_start(pod: &mut Node) -> anyhow::Result<()> {
    for _ in 0..3 {
        match pod.ready().await {
            Err(error) if error.to_string().contains("responds: no response in time") => {
                pod.begin()?;
            }
            result => return result,
        }
    }
    pod.ready().await
}
