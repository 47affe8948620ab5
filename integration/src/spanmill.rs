//! Runs a real spanmill on free ports.

mod disk_faults;
mod final_checks;
mod stopped;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::binaries::binary;
use crate::exposition::Exposition;
use crate::http::{client, text_of};
use crate::ledger::{Ledger, with_calls_in_log};
use crate::polling::eventually;
use crate::ports::Port;
use crate::process::Process;

pub use self::disk_faults::block_directory;

/// The id of the only tenant if `multitenancy_enabled` is off.
pub const SINGLE_TENANT: &str = "single-tenant";

/// The configuration file, in the working directory.
const CONFIG_FILE: &str = "spanmill.yaml";

/// The media type that a scrape must accept to get exemplars.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0";

/// A running spanmill with its own directory.
#[derive(Debug)]
pub struct Spanmill {
    process: Process,
    place: Place,
}

/// The state that remains over restarts.
#[derive(Debug)]
struct Place {
    program: Option<PathBuf>,
    environment: Vec<String>,
    token: Option<String>,
    ports: Ports,
    directory: TempDir,
    /// The number of spans that all processes so far counted in span metrics; `None` after a process
    /// was killed, because its last count is unknown.
    calls: Option<u64>,
}

#[derive(Debug)]
struct Ports {
    otlp_grpc: Port,
    otlp_http: Port,
    api: Port,
    grpc: Port,
    admin: Port,
}

/// A stopped spanmill. It can be started again with its settings and data.
#[derive(Debug)]
pub struct Stopped {
    place: Place,
    log: String,
    took: Duration,
}

/// The configuration of a spanmill that is not started yet.
#[derive(Debug)]
pub struct Builder {
    config: Vec<String>,
    program: Option<PathBuf>,
    environment: Vec<String>,
    token: Option<String>,
}

impl Spanmill {
    /// Creates a base configuration: listeners on free ports, span metrics for all tenants, and a
    /// collection every second.
    #[must_use]
    pub fn builder() -> Builder {
        Builder {
            config: Vec::new(),
            program: None,
            environment: Vec::new(),
            token: None,
        }
    }

    /// Returns the URL of a page of the HTTP API.
    #[must_use]
    pub fn api(&self, path: &str) -> String {
        format!("http://{}{path}", self.place.ports.api.address())
    }

    /// Returns `host:port` of the HTTP API, for the configuration of scrapers.
    #[must_use]
    pub fn api_address(&self) -> String {
        self.place.ports.api.address().to_string()
    }

    /// Returns the URL of a page of the admin listener.
    #[must_use]
    pub fn admin(&self, path: &str) -> String {
        format!("http://{}{path}", self.place.ports.admin.address())
    }

    /// Returns the URL for OTLP/gRPC.
    #[must_use]
    pub fn otlp_grpc(&self) -> String {
        format!("http://{}", self.place.ports.otlp_grpc.address())
    }

    /// Returns the URL for OTLP/HTTP.
    #[must_use]
    pub fn otlp_http(&self) -> String {
        format!("http://{}/v1/traces", self.place.ports.otlp_http.address())
    }

    /// Returns the URL for internal gRPC.
    #[must_use]
    pub fn internal_grpc(&self) -> String {
        format!("http://{}", self.place.ports.grpc.address())
    }

    /// Returns the working directory. Its subdirectory `data` is the data directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.place.directory.path()
    }

    /// Returns the process id.
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub fn pid(&self) -> anyhow::Result<u32> {
        self.process.id()
    }

    /// Returns the CPU time that the process has used.
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub fn cpu(&self) -> anyhow::Result<std::time::Duration> {
        self.process.cpu()
    }

    /// Returns the current resident memory in bytes.
    ///
    /// # Errors
    ///
    /// If it has ended.
    pub fn resident_bytes(&self) -> anyhow::Result<u64> {
        self.memory("VmRSS:")
    }

    /// Returns the peak of the resident memory in bytes.
    ///
    /// # Errors
    ///
    /// If it has ended.
    pub fn peak_resident_bytes(&self) -> anyhow::Result<u64> {
        self.memory("VmHWM:")
    }

    fn memory(&self, name: &str) -> anyhow::Result<u64> {
        let id = self.process.id()?;
        let status = std::fs::read_to_string(format!("/proc/{id}/status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|line| line.split_whitespace().next());
        let kib = kib.with_context(|| format!("no {name}"))?;
        Ok(kib.parse::<u64>()? * 1_024)
    }

    /// Returns the log so far.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Waits until the log contains `text`.
    ///
    /// # Errors
    ///
    /// As [`Process::logged`].
    pub async fn logged(&self, text: &str) -> anyhow::Result<()> {
        self.process.logged(text).await
    }

    /// Returns the metrics about spanmill itself.
    ///
    /// # Errors
    ///
    /// If they cannot be fetched or read.
    pub async fn metrics(&self) -> anyhow::Result<Exposition> {
        self.exposition(client().get(self.api("/metrics"))).await
    }

    /// Returns the generated series of a tenant, with exemplars.
    ///
    /// # Errors
    ///
    /// If they cannot be fetched or read.
    pub async fn generated(&self, tenant: &str) -> anyhow::Result<Exposition> {
        let request = client()
            .get(self.api("/metrics/generated"))
            .header("X-Scope-OrgID", tenant)
            .header("Accept", OPENMETRICS);
        self.exposition(request).await
    }

    async fn exposition(&self, mut request: RequestBuilder) -> anyhow::Result<Exposition> {
        if let Some(token) = &self.place.token {
            request = request.bearer_auth(token);
        }
        Exposition::parse(&text_of(request).await?)
    }

    /// Waits until every received span is accounted for, and returns the ledger.
    ///
    /// # Errors
    ///
    /// The first equation that does not hold.
    pub async fn ledger(&self) -> anyhow::Result<Ledger> {
        eventually("the ledger to add up", || async {
            Ledger::check(&self.metrics().await?)
        })
        .await
    }

    /// Sends a signal by its name, such as `TERM`.
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub async fn signal(&self, signal: &str) -> anyhow::Result<()> {
        self.process.signal(signal).await
    }

    /// Checks the ledger, sends SIGTERM, and checks that the exit code is 0. Returns the log.
    ///
    /// # Errors
    ///
    /// If the ledger does not add up, or it ends otherwise or not at all.
    pub async fn stop(self) -> anyhow::Result<String> {
        Ok(self.stop_for_now().await?.log)
    }

    /// Stops and starts the process, with the same ports, settings and data. Also returns the log of
    /// the stopped process.
    ///
    /// # Errors
    ///
    /// As [`stop`](Self::stop), or when it does not get ready again.
    pub async fn restart(self) -> anyhow::Result<(Self, String)> {
        let stopped = self.stop_for_now().await?;
        let log = stopped.log().to_owned();
        Ok((stopped.start().await?, log))
    }

    /// Does the same as [`stop`](Self::stop), but allows a later start.
    ///
    /// # Errors
    ///
    /// As [`stop`](Self::stop).
    pub async fn stop_for_now(mut self) -> anyhow::Result<Stopped> {
        self.ledger().await?;
        let begin = Instant::now();
        let status = self.process.stop().await?;
        let took = begin.elapsed();
        ensure!(
            status.code() == Some(0),
            "spanmill ended with {status}; it logged\n{}",
            self.log()
        );
        self.place.calls = with_calls_in_log(self.place.calls, &self.process.log())?;
        Ok(self.stopped(took))
    }

    /// Simulates a crash: sends SIGKILL and waits for the end.
    ///
    /// # Errors
    ///
    /// If it has ended before.
    pub async fn kill(mut self) -> anyhow::Result<Stopped> {
        self.process.ensure_running()?;
        let begin = Instant::now();
        self.process.signal("KILL").await?;
        self.process.wait().await?;
        let took = begin.elapsed();
        self.place.calls = None;
        Ok(self.stopped(took))
    }

    fn stopped(self, took: Duration) -> Stopped {
        Stopped {
            log: self.process.log(),
            place: self.place,
            took,
        }
    }

    /// Sends SIGTERM, and again when the shutdown has started. Returns the exit code.
    ///
    /// # Errors
    ///
    /// If it does not end.
    pub async fn terminate_twice(mut self) -> anyhow::Result<Option<i32>> {
        self.signal("TERM").await?;
        let ready = self.api("/ready");
        eventually("spanmill to stop being ready", || async {
            let response = text_of(client().get(&ready)).await;
            ensure!(response.is_err(), "still ready");
            Ok(())
        })
        .await?;
        self.signal("TERM").await?;
        Ok(self.process.wait().await?.code())
    }
}

impl Builder {
    /// Adds YAML to the configuration. Mappings are merged, other values replaced.
    #[must_use]
    pub fn config(mut self, yaml: &str) -> Self {
        self.config.push(yaml.to_owned());
        self
    }

    /// Sets the program to run, instead of the one that was built for the tests.
    #[must_use]
    pub fn program(mut self, program: &Path) -> Self {
        self.program = Some(program.to_owned());
        self
    }

    /// Sets additional environment variables, as `NAME=value`.
    #[must_use]
    pub fn environment(mut self, environment: Vec<String>) -> Self {
        self.environment = environment;
        self
    }

    /// Sets the bearer token for requests to the metrics pages.
    #[must_use]
    pub fn token(mut self, token: &str) -> Self {
        self.token = Some(token.to_owned());
        self
    }

    /// Starts it and waits until it is ready.
    ///
    /// # Errors
    ///
    /// If it cannot be built or started, or ends before it is ready.
    pub async fn start(self) -> anyhow::Result<Spanmill> {
        let directory = TempDir::new()?;
        let ports = Ports::reserve()?;
        self.write_config(&ports, directory.path())?;
        let place = Place {
            program: self.program,
            environment: self.environment,
            token: self.token,
            ports,
            directory,
            calls: Some(0),
        };
        place.start().await
    }

    /// Runs a process that ends by itself, such as one with an invalid configuration. Returns the
    /// exit code and the log.
    ///
    /// # Errors
    ///
    /// If it cannot be started, or does not end.
    pub async fn run(self) -> anyhow::Result<(Option<i32>, String)> {
        let directory = TempDir::new()?;
        let ports = Ports::reserve()?;
        let file = self.write_config(&ports, directory.path())?;
        run_with(&directory, &[format!("--config.file={}", file.display())]).await
    }

    fn write_config(&self, ports: &Ports, directory: &Path) -> anyhow::Result<PathBuf> {
        let mut config = ports.base_config();
        for layer in &self.config {
            let layer: Value = serde_saphyr::from_str(layer).context("the test's YAML")?;
            merge(&mut config, layer);
        }
        let file = directory.join(CONFIG_FILE);
        // JSON is YAML, too.
        std::fs::write(&file, serde_json::to_string_pretty(&config)?)?;
        Ok(file)
    }
}

impl Place {
    /// Starts the program with the existing configuration file.
    async fn start(self) -> anyhow::Result<Spanmill> {
        let program = match &self.program {
            Some(program) => program.canonicalize()?,
            None => binary("spanmill")?,
        };
        let mut arguments = self.environment.clone();
        arguments.push(program.display().to_string());
        arguments.push(format!("--config.file={CONFIG_FILE}"));
        let directory = self.directory.path();
        let mut process = Process::start("spanmill", Path::new("env"), &arguments, directory)?;
        let ready = format!("http://{}/ready", self.ports.api.address());
        eventually("spanmill to be ready", || {
            let running = process.ensure_running();
            let ask = client().get(&ready);
            async move {
                match running {
                    Ok(()) => text_of(ask).await.map(Ok),
                    Err(ended) => Ok(Err(ended)),
                }
            }
        })
        .await??;
        Ok(Spanmill {
            process,
            place: self,
        })
    }
}

/// Runs spanmill with exactly this configuration, without the base configuration. It must end by
/// itself. Returns the exit code and the log.
///
/// # Errors
///
/// If it cannot be started, or does not end.
pub async fn run_with_file(config: &str) -> anyhow::Result<(Option<i32>, String)> {
    let directory = TempDir::new()?;
    std::fs::write(directory.path().join("spanmill.yaml"), config)?;
    run_with(&directory, &["--config.file=spanmill.yaml".into()]).await
}

async fn run_with(
    directory: &TempDir,
    arguments: &[String],
) -> anyhow::Result<(Option<i32>, String)> {
    let program = binary("spanmill")?;
    let mut process = Process::start("spanmill", &program, arguments, directory.path())?;
    let status = process.wait().await?;
    Ok((status.code(), process.log()))
}

impl Ports {
    fn reserve() -> anyhow::Result<Self> {
        Ok(Self {
            otlp_grpc: Port::reserve()?,
            otlp_http: Port::reserve()?,
            api: Port::reserve()?,
            grpc: Port::reserve()?,
            admin: Port::reserve()?,
        })
    }

    fn base_config(&self) -> Value {
        json!({
            "server": {
                "http_listen_address": "127.0.0.1",
                "http_listen_port": self.api.number(),
                "grpc_listen_address": "127.0.0.1",
                "grpc_listen_port": self.grpc.number(),
                "admin_listen_port": self.admin.number(),
            },
            "distributor": { "receivers": { "otlp": { "protocols": {
                "grpc": { "endpoint": self.otlp_grpc.address() },
                "http": { "endpoint": self.otlp_http.address() },
            } } } },
            "overrides": { "defaults": { "metrics_generator": {
                "processors": ["span-metrics"],
                "collection_interval": "1s",
            } } },
        })
    }
}

/// Merges `over` into `under`. Mappings are merged, other values replaced.
pub(crate) fn merge(under: &mut Value, over: Value) {
    match (under, over) {
        (Value::Object(under), Value::Object(over)) => {
            for (key, value) in over {
                merge(under.entry(key).or_insert(Value::Null), value);
            }
        }
        (under, over) => *under = over,
    }
}
