//! Starts the nodes of a cluster, each on its own virtual host.

mod clients;
mod config;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use crate::binaries::binary;
use crate::exposition::Exposition;
use crate::http::{client, text_of};
use crate::ledger::{Ledger, with_calls_in_log};
use crate::network::{Host, Network};
use crate::polling::eventually;
use crate::process::Process;

pub use self::clients::{Clients, Counted, Sent};
pub use self::config::ClusterConfig;

const CONFIG_FILE: &str = "spanmill.yaml";

/// The longest time for a planned stop if the destination is healthy.
const MAX_STOP_DURATION: Duration = Duration::from_secs(15);

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Receives spans.
    Distributor,
    /// Turns spans into series.
    Generator,
    /// Both roles.
    All,
    /// Answers queries over the spans of generators.
    Querier,
}

/// A node: a virtual host, and a process while it is running.
#[derive(Debug)]
pub struct Node {
    host: Host,
    target: Target,
    program: PathBuf,
    /// Additional environment variables, as `NAME=value`.
    environment: Vec<String>,
    /// The bearer token for its metrics and its ring.
    token: Option<String>,
    /// It is dropped before the directory, because it then prints its log from there.
    process: Option<Process>,
    directory: TempDir,
    calls: Option<u64>,
}

impl Node {
    /// Starts a node on a host and waits until it is ready.
    ///
    /// # Errors
    ///
    /// If it does not become ready.
    pub async fn start(host: Host, target: Target, config: &ClusterConfig) -> anyhow::Result<Self> {
        Self::start_by(&binary("spanmill")?, host, target, config).await
    }

    /// Does the same with another program than the one that was built for the tests.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub async fn start_by(
        program: &Path,
        host: Host,
        target: Target,
        config: &ClusterConfig,
    ) -> anyhow::Result<Self> {
        // The first node has to be ready before the next one starts. Other versions may not know
        // the setting.
        let config = match config.seeds.contains(&host.address()) && program == binary("spanmill")?
        {
            true => config.clone().with("memberlist: {bootstrap: true}")?,
            false => config.clone(),
        };
        let mut node = Self::new(host, target, &config)?;
        node.set_program(program);
        node.begin()?;
        node.ready().await?;
        Ok(node)
    }

    /// Creates a node without starting its process.
    ///
    /// # Errors
    ///
    /// If its configuration cannot be written.
    pub fn new(host: Host, target: Target, config: &ClusterConfig) -> anyhow::Result<Self> {
        let node = Self {
            host,
            target,
            program: binary("spanmill")?,
            environment: Vec::new(),
            token: None,
            directory: TempDir::new()?,
            process: None,
            calls: Some(0),
        };
        node.set_config(config)?;
        Ok(node)
    }

    /// Sets the configuration for the next start.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn set_config(&self, config: &ClusterConfig) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(&config.of(&self.host, self.target)?)?;
        Ok(std::fs::write(self.directory().join(CONFIG_FILE), text)?)
    }

    /// Sets additional environment variables for the next start, as `NAME=value`.
    pub fn set_environment(&mut self, environment: Vec<String>) {
        self.environment = environment;
    }

    /// Sets the bearer token for requests to its metrics and its ring.
    pub fn set_token(&mut self, token: &str) {
        self.token = Some(token.to_owned());
    }

    /// Sets the program for the next start.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    /// Starts the process without waiting until it is ready.
    ///
    /// # Errors
    ///
    /// If it cannot be started.
    pub fn begin(&mut self) -> anyhow::Result<()> {
        let mut arguments = self.environment.clone();
        arguments.push(self.program.display().to_string());
        arguments.push(format!("--config.file={CONFIG_FILE}"));
        let (program, arguments) = self.host.runs(Path::new("env"), &arguments);
        let process = Process::start("spanmill", program, &arguments, self.directory.path())?;
        self.process = Some(process);
        Ok(())
    }

    /// Waits until it is ready.
    ///
    /// # Errors
    ///
    /// If it ends, or does not become ready.
    pub async fn ready(&mut self) -> anyhow::Result<()> {
        let ready = self.api("/ready");
        let name = self.host.name().to_owned();
        let process = self.process.as_mut().context("no process")?;
        eventually(&format!("{name} to be ready"), || {
            let running = process.ensure_running();
            let ask = client().get(&ready);
            async move {
                match running {
                    Ok(()) => text_of(ask).await.map(|_| Ok(())),
                    Err(ended) => Ok(Err(ended)),
                }
            }
        })
        .await?
    }

    /// Waits until every span is accounted for, stops the process, and checks that the exit code is 0.
    /// Returns the log.
    ///
    /// # Errors
    ///
    /// If the ledger does not add up, or it ends otherwise or not at all.
    pub async fn stop(&mut self) -> anyhow::Result<String> {
        self.wait_for_ledger().await?;
        self.end().await
    }

    async fn wait_for_ledger(&self) -> anyhow::Result<()> {
        let passed = Mutex::default();
        eventually("the ledger to add up", || async {
            let metrics = self.metrics().await?;
            Ledger::check_node(&metrics, &mut passed.lock())
        })
        .await
    }

    async fn end(&mut self) -> anyhow::Result<String> {
        let mut process = self.process.take().context("no process")?;
        let begin = Instant::now();
        let status = process.stop().await?;
        eprintln!("{} ended in {:.1?}", self.host.name(), begin.elapsed());
        ensure!(
            status.code() == Some(0),
            "{} ended with {status}:\n{}",
            self.host.name(),
            process.log()
        );
        let log = process.log();
        self.calls = with_calls_in_log(self.calls, &log)?;
        Ok(log)
    }

    /// Stops the process, starts it again, and waits until it is ready. Its destination must be healthy.
    ///
    /// # Errors
    ///
    /// As [`stop`](Self::stop) and [`ready`](Self::ready), and when it takes 15 seconds to end.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        // Under load, a scrape without a push in flight can take long to come. That is no part of the stop.
        self.wait_for_ledger().await?;
        let begin = Instant::now();
        self.end().await?;
        let took = begin.elapsed();
        ensure!(
            took < MAX_STOP_DURATION,
            "{} ended in {took:?}",
            self.host.name()
        );
        self.begin()?;
        self.ready().await
    }

    /// Sends SIGKILL and waits for the end.
    ///
    /// # Errors
    ///
    /// If it has ended before.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        let mut process = self.process.take().context("no process")?;
        process.signal("KILL").await?;
        process.wait().await?;
        self.calls = None;
        Ok(())
    }

    /// Sends a signal by its name, such as `STOP`.
    ///
    /// # Errors
    ///
    /// If it has ended.
    pub async fn signal(&self, signal: &str) -> anyhow::Result<()> {
        let process = self.process.as_ref().context("no process")?;
        process.signal(signal).await
    }

    /// Returns the host.
    #[must_use]
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Returns the number of spans that all stopped processes of this node counted in span metrics;
    /// `None` if one was killed or did not log the number.
    #[must_use]
    pub fn calls(&self) -> Option<u64> {
        self.calls
    }

    /// Returns the role.
    #[must_use]
    pub fn target(&self) -> Target {
        self.target
    }

    /// Returns the working directory. Its subdirectory `data` is the data directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the URL of a page of the HTTP API.
    #[must_use]
    pub fn api(&self, path: &str) -> String {
        format!("http://{}{path}", self.at(3200))
    }

    /// Returns the URL of a page of the admin listener.
    #[must_use]
    pub fn admin(&self, path: &str) -> String {
        format!("http://{}{path}", self.at(3201))
    }

    /// Returns the URL for OTLP/HTTP.
    #[must_use]
    pub fn otlp_http(&self) -> String {
        format!("http://{}/v1/traces", self.at(4318))
    }

    /// Returns the process id.
    ///
    /// # Errors
    ///
    /// If it has ended.
    pub fn pid(&self) -> anyhow::Result<u32> {
        self.process.as_ref().context("no process")?.id()
    }

    /// Returns the CPU time since the last start, with a resolution of 10 ms.
    ///
    /// # Errors
    ///
    /// If it has ended.
    pub fn cpu(&self) -> anyhow::Result<Duration> {
        self.process.as_ref().context("no process")?.cpu()
    }

    /// Returns the number of threads.
    ///
    /// # Errors
    ///
    /// If it has ended.
    pub fn threads(&self) -> anyhow::Result<usize> {
        Ok(std::fs::read_dir(format!("/proc/{}/task", self.pid()?))?.count())
    }

    /// Returns the metrics about the node itself.
    ///
    /// # Errors
    ///
    /// If they cannot be fetched or read.
    pub async fn metrics(&self) -> anyhow::Result<Exposition> {
        let text = text_of(self.get("/metrics")).await?;
        // This takes long for hundreds of tenants, and the clients of a test run in the same task.
        spawn_blocking(move || Exposition::parse(&text)).await?
    }

    /// Returns the members that the node sees, from `/ring`.
    ///
    /// # Errors
    ///
    /// If they cannot be fetched or read.
    pub async fn ring(&self) -> anyhow::Result<Value> {
        let request = self.get("/ring").header("Accept", "application/json");
        Ok(serde_json::from_str(&text_of(request).await?)?)
    }

    /// Waits until the node sees `generators` active generators with all their tokens.
    ///
    /// # Errors
    ///
    /// If that does not happen in time.
    pub async fn wait_for_generators(&self, generators: usize) -> anyhow::Result<()> {
        let wanted = [
            ("role", json!("generator")),
            ("state", json!("active")),
            ("tokens", json!(512)),
        ];
        eventually("the ring to settle", || async {
            let ring = self.ring().await?;
            let members = ring.get("members").and_then(Value::as_array);
            let full = members.context("no members")?.iter().filter(|member| {
                wanted
                    .iter()
                    .all(|(key, value)| member.get(*key) == Some(value))
            });
            ensure!(full.count() == generators, "{ring:#}");
            Ok(())
        })
        .await
    }

    /// Waits until the node lists the member `id` as dead. A killed generator can stop being active earlier: it is
    /// `joining` as soon as the other generators report that it does not answer.
    ///
    /// # Errors
    ///
    /// If that does not happen in time.
    pub async fn wait_until_dead(&self, id: &str) -> anyhow::Result<()> {
        eventually("a member to be listed as dead", || async {
            let ring = self.ring().await?;
            let members = ring.get("members").and_then(Value::as_array);
            let is_dead = members.context("no members")?.iter().any(|member| {
                member.get("id") == Some(&json!(id)) && member.get("state") == Some(&json!("dead"))
            });
            ensure!(is_dead, "{id}: {ring:#}");
            Ok(())
        })
        .await
    }

    /// Returns the log since the last start.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.as_ref().map(Process::log).unwrap_or_default()
    }

    fn get(&self, path: &str) -> RequestBuilder {
        let request = client().get(self.api(path));
        match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    fn at(&self, port: u16) -> SocketAddr {
        (self.host.address(), port).into()
    }
}

impl Network {
    /// Adds hosts with these names.
    ///
    /// # Errors
    ///
    /// If the system does not allow it.
    pub fn add_hosts<const N: usize>(&mut self, names: [&str; N]) -> anyhow::Result<[Host; N]> {
        let hosts: Result<Vec<_>, _> = names.iter().map(|name| self.add_host(name)).collect();
        hosts?
            .try_into()
            .map_err(|_| anyhow::anyhow!("as many hosts as names"))
    }
}
