//! Two admins run random commands, which are interrupted and repeated, and a [plain model](model) predicts the result.
//!
//! A proxy holds one request of a command, before or after the server has applied it. Meanwhile the other admin can
//! run a command. Then the request gets its response or an error, or the command is killed. The test keeps all
//! states of the model that agree with the server, as a checker of linearizability does: a command that fails may
//! have made any of its writes, and one that exits with 0 must have made all.
//! The model lets a rollout go on after an undo. `two_admins.rs` tests that it stops.

#![expect(
    clippy::print_stdout,
    reason = "a failure shows the commands that led to it"
)]

mod commands;
mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use anyhow::Context as _;
use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use futures_util::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use spanmill_integration::binaries::binary;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use self::commands::{Command, Generator, Kind, own_name};
use self::model::{
    DIMENSIONS, LABEL_SETS, OF_PLAN, PLAN, SERIES, Settings, World, Write, Writes, after_some,
};
use super::usage::config;
use super::*;

/// The number of steps with one seed.
const STEPS: u64 = 32;

/// The number of a record's last named changes and undos that the list of changes covers.
const LISTED_NAMES: usize = 8;

type Response = (StatusCode, HeaderMap, Bytes);

/// A request that waits in the proxy.
struct Held(Method, Uri, HeaderMap, Bytes, oneshot::Sender<Response>);

/// The fault that the proxy injects into one request of a command.
#[derive(Debug)]
struct Interruption {
    /// The number of requests before it.
    skipped: usize,
    /// Whether that number leaves out reads and dry runs.
    is_write: bool,
    is_applied: bool,
    meets_other_admin: bool,
    end: End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Response,
    Error,
    Kill,
}

/// The state of a tenant or a plan, as the API reports it.
#[derive(Debug, PartialEq, Eq)]
struct Shown {
    settings: Settings,
    labels: Vec<(String, bool)>,
    /// For a tenant that is not deleted: whether it is suspended, and its limit on series in force.
    status: Option<(bool, String)>,
}

struct Run {
    spanmill: Spanmill,
    directory: TempDir,
    generator: Generator,
    /// The possible states, each with the writes that the interrupted command has left to do.
    states: BTreeSet<(World, Writes)>,
}

#[tokio::test]
async fn forall_interruptions_a_command_that_succeeds_has_its_whole_effect() -> anyhow::Result<()> {
    let number = |name, default| std::env::var(name).map_or(Ok(default), |it| it.parse::<u64>());
    let (first, steps) = (
        number("PROPTEST_RNG_SEED", 1)?,
        number("PROPTEST_CASES", 64)?,
    );
    for seed in (first..).take(usize::try_from(steps.div_ceil(STEPS))?) {
        let result = Box::pin(run(seed)).await;
        result.with_context(|| format!("PROPTEST_RNG_SEED={seed}"))?;
    }
    Ok(())
}

async fn run(seed: u64) -> anyhow::Result<()> {
    let mut run = Run {
        spanmill: start().await?,
        directory: tempfile::tempdir()?,
        generator: Generator::new(StdRng::seed_from_u64(seed)),
        states: [Default::default()].into(),
    };
    for step in 0..STEPS {
        let world = run.world();
        let command = match step {
            0 => run.generator.apply(&world).unwrap(),
            2 | 15 => Command::export(),
            // The store is lost, and so are the changes since the last export.
            18 | 31 => {
                std::mem::replace(&mut run.spanmill, start().await?)
                    .stop()
                    .await?;
                run.change_states(|(world, _)| {
                    let empty = World {
                        backup: world.backup.clone(),
                        ..World::default()
                    };
                    Some((empty, Writes::new()))
                });
                Command::import()
            }
            _ => run.generator.command(&world),
        };
        if !Box::pin(run.interrupted(&command)).await? {
            run.undisturbed(&command).await?;
        }
        run.check_list_of_changes().await?;
    }
    run.spanmill.stop().await.map(drop)
}

async fn start() -> anyhow::Result<Spanmill> {
    let builder = Spanmill::builder().config(&config().to_string());
    builder.start().await
}

impl Run {
    /// Runs a command through the proxy. Returns false if it has to be repeated.
    async fn interrupted(&mut self, command: &Command) -> anyhow::Result<bool> {
        let mut planned = Some(self.interruption(command));
        let (sender, mut requests) = mpsc::channel(16);
        let hold = async move |method, uri, headers, body| {
            let (respond, response) = oneshot::channel();
            drop(sender.send(Held(method, uri, headers, body, respond)).await);
            response.await.unwrap_or_else(|_| unavailable())
        };
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let mut proxy = tokio::task::JoinSet::new();
        proxy.spawn(axum::serve(listener, Router::new().fallback(hold)).into_future());
        let mut exit = Box::pin(self.spawn(command, &url)?.wait_with_output());
        self.change_states(|(world, _)| Some((world.clone(), command.writes(world))));
        let output = loop {
            let request = tokio::select! {
                output = &mut exit => break Some(output?),
                Some(request) = requests.recv() => request,
            };
            let Held(method, uri, headers, body, respond) = request;
            let is_write = method != Method::GET && !uri.to_string().contains("dry_run=true");
            let due = planned.take_if(|it| {
                let counts = is_write || !it.is_write;
                counts
                    && it
                        .skipped
                        .checked_sub(1)
                        .map(|rest| it.skipped = rest)
                        .is_none()
            });
            let forward = forward(&self.spanmill, &method, &uri, headers, body);
            let Some(interruption) = due else {
                drop(respond.send(forward.await?));
                continue;
            };
            println!("  at {method} {uri}: {interruption:?}");
            let (mut forward, mut response) = (Box::pin(forward), None);
            if interruption.is_applied {
                response = Some(forward.as_mut().await?);
            }
            if interruption.meets_other_admin {
                self.meet_other_admin(command).await?;
            }
            drop(respond.send(match (interruption.end, response) {
                (End::Kill, _) => break None,
                (End::Error, _) => unavailable(),
                (End::Response, Some(response)) => response,
                (End::Response, None) => forward.await?,
            }));
        };
        drop(exit);
        proxy.abort_all();
        let is_success = output.as_ref().is_some_and(report);
        if planned.is_some() {
            let states = std::mem::take(&mut self.states).into_iter();
            self.states = states.map(|(world, _)| (world, Writes::new())).collect();
            self.predict(command, is_success).await?;
            return Ok(true);
        }
        if is_success {
            self.states = after_some(std::mem::take(&mut self.states));
            self.change_states(|(world, writes)| {
                let mut left = writes.clone();
                left.retain(|it| !matches!(it.1, Write::Optional(_)));
                let is_done = left.iter().all(|it| it.1 == Write::SaveBackup);
                Some((is_done.then(|| world.after_all(&left))??, Writes::new()))
            });
        } else {
            self.fail_anywhere(command);
        }
        self.compare().await?;
        Ok(is_success)
    }

    fn interruption(&mut self, command: &Command) -> Interruption {
        let writes = command.writes(&self.world()).len();
        let random = &mut self.generator.random;
        let is_write = random.random_bool(0.7) && !matches!(command.kind, Kind::Export);
        let end = [End::Response, End::Response, End::Error, End::Kill][random.random_range(0..4)];
        Interruption {
            skipped: random.random_range(0..if is_write { writes } else { 2 * writes - 1 }),
            is_write,
            is_applied: random.random(),
            meets_other_admin: end == End::Response || random.random(),
            end,
        }
    }

    async fn meet_other_admin(&mut self, interrupted: &Command) -> anyhow::Result<()> {
        let all = self.states.iter().map(|it| it.1.len()).min();
        self.states = after_some(std::mem::take(&mut self.states));
        self.compare().await?;
        let other = loop {
            let other = self.generator.command(&self.world());
            // The model has room for only one running export.
            if !matches!(
                (&other.kind, &interrupted.kind),
                (Kind::Export, Kind::Export)
            ) {
                break other;
            }
        };
        self.undisturbed(&other).await?;
        // The command may not have read the installation yet. It has read its backup, though.
        if !matches!(interrupted.kind, Kind::Import | Kind::Restore(_)) {
            let again = self.states.iter().filter(|it| Some(it.1.len()) >= all);
            let again = Vec::from_iter(again.map(|(it, _)| (it.clone(), interrupted.writes(it))));
            self.states.extend(again);
        }
        Ok(())
    }

    /// Runs a command while nothing else happens.
    async fn undisturbed(&mut self, command: &Command) -> anyhow::Result<()> {
        let child = self.spawn(command, &self.spanmill.admin(""))?;
        let is_success = report(&child.wait_with_output().await?);
        self.predict(command, is_success).await
    }

    /// Checks the exit code and the effect of a command that was not interrupted.
    async fn predict(&mut self, command: &Command, is_success: bool) -> anyhow::Result<()> {
        for (world, waiting) in std::mem::take(&mut self.states) {
            let writes = command.writes(&world);
            match (world.after_all(&writes), is_success) {
                (Some(after), true) => drop(self.states.insert((after, waiting))),
                (None, false) if matches!(command.kind, Kind::Export) => {
                    self.states.insert((world, waiting));
                }
                (None, false) => {
                    let parts = after_some([(world, writes)].into()).into_iter();
                    self.states
                        .extend(parts.map(|(it, _)| (it, waiting.clone())));
                }
                _ => {}
            }
        }
        ensure!(!self.states.is_empty(), "the model has the other exit code");
        self.compare().await
    }

    /// Lets the interrupted command end after any of its writes.
    fn fail_anywhere(&mut self, command: &Command) {
        self.states = after_some(std::mem::take(&mut self.states));
        // A rollout that notices an undo takes its last wave back.
        if let Kind::RollOut(_, name) = &command.kind {
            self.change_states(|(world, _)| {
                let undo = (name.clone(), true);
                let mut tenants = world.tenants();
                tenants.retain(|_| world.records.values().any(|it| it.labels().contains(&undo)));
                let undos = tenants
                    .into_iter()
                    .map(|it| (it, Write::Undo(name.clone())));
                Some((world.clone(), undos.collect()))
            });
            self.states = after_some(std::mem::take(&mut self.states));
        }
        self.change_states(|(world, _)| {
            let mut world = world.clone();
            world.exported.clear();
            Some((world, Writes::new()))
        });
    }

    /// Keeps the states that agree with the server, and fails if there is none.
    async fn compare(&mut self) -> anyhow::Result<()> {
        ensure!(!self.states.is_empty(), "the command should have failed");
        let ids = BTreeSet::from_iter(self.states.iter().flat_map(|it| it.0.records.keys()));
        let (mut list, mut plans) = tokio::try_join!(self.get("tenants"), self.get("plans"))?;
        list["plans"] = plans["plans"].take();
        let shown = try_join_all(ids.iter().map(|id| self.shown(id, &list))).await?;
        let differences = |world: &World| {
            let both = ids
                .iter()
                .zip(&shown)
                .map(|(id, it)| (id, expected(world, id), it));
            Vec::from_iter(both.filter(|(_, want, got)| want != *got))
        };
        let agreeing = self
            .states
            .iter()
            .filter(|it| differences(&it.0).is_empty());
        let agreeing = BTreeSet::from_iter(agreeing.cloned());
        if agreeing.is_empty() {
            let nearest = self
                .states
                .iter()
                .map(|it| differences(&it.0))
                .min_by_key(Vec::len);
            anyhow::bail!("the nearest state of the model, and the server: {nearest:#?}");
        }
        self.states = agreeing;
        Ok(())
    }

    async fn shown(&self, id: &str, list: &Value) -> anyhow::Result<Shown> {
        let path = match id.strip_prefix(OF_PLAN) {
            Some(plan) => format!("plans/{plan}/overrides"),
            None => format!("tenants/{id}/overrides"),
        };
        let history = format!("{path}/history");
        let (stored, history) = tokio::try_join!(self.get(&path), self.get(&history))?;
        let setting = |path: &'static str| {
            let value = stored["settings"].pointer(&format!("/{}", path.replace('.', "/")))?;
            Some((path, value.to_string()))
        };
        let label = |it: &Value| Some((it["name"].as_str()?.to_owned(), it["action"] == "undo"));
        let entries = history["entries"].as_array().context("no history")?;
        let mut tenants = list["tenants"].as_array().context("no tenants")?.iter();
        let status = tenants.find(|it| it["tenant"] == id);
        let mut plans = list["plans"].as_array().context("no plans")?.iter();
        let is_plan = plans.any(|it| it["plan"].as_str() == id.strip_prefix(OF_PLAN));
        Ok(Shown {
            settings: [PLAN, SERIES, LABEL_SETS, DIMENSIONS]
                .into_iter()
                .filter_map(setting)
                .chain(is_plan.then(|| own_name(id)))
                .collect(),
            labels: entries.iter().rev().filter_map(label).collect(),
            status: status.map(|it| {
                (
                    it["state"] == "suspended",
                    it["series"]["limit"].to_string(),
                )
            }),
        })
    }

    /// Compares the numbers of tenants and plans that have each named change, and have it undone.
    async fn check_list_of_changes(&self) -> anyhow::Result<()> {
        let mut want = BTreeMap::<String, [u64; 2]>::new();
        for record in self.world().records.values() {
            let (labels, mut is_undone) = (record.labels(), BTreeMap::new());
            for (name, is_undo) in labels.rchunks(LISTED_NAMES).next().unwrap_or_default() {
                if !is_undo || is_undone.contains_key(name) {
                    is_undone.insert(name, *is_undo);
                }
            }
            for (name, is_undone) in is_undone {
                let [total, undone] = want.entry(name.clone()).or_default();
                (*total, *undone) = (*total + 1, *undone + u64::from(is_undone));
            }
        }
        let list = self.get("changes?named=true&limit=200").await?;
        let entries = list["entries"].as_array().context("no changes")?.iter();
        let got = entries
            .filter(|it| it["entry"]["action"] != "undo")
            .map(|it| {
                let counts = ["total", "undone"].map(|key| it[key].as_u64().unwrap());
                (it["entry"]["name"].as_str().unwrap().to_owned(), counts)
            });
        let got = BTreeMap::from_iter(got);
        ensure!(got == want, "model:  {want:?}\nserver: {got:?}");
        Ok(())
    }

    fn spawn(&self, command: &Command, url: &str) -> anyhow::Result<tokio::process::Child> {
        println!("spanmillctl {}", command.line);
        if let Some((name, text)) = command.file() {
            println!("  {text}");
            std::fs::write(self.directory.path().join(name), text)?;
        }
        Ok(tokio::process::Command::new(binary("spanmillctl")?)
            .args(command.line.split_whitespace())
            .args(["--url", url])
            .current_dir(&self.directory)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?)
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        json_of(client().get(self.spanmill.admin(&format!("/api/v1/{path}")))).await
    }

    fn change_states(&mut self, change: impl Fn(&(World, Writes)) -> Option<(World, Writes)>) {
        self.states = self.states.iter().filter_map(change).collect();
    }

    /// Returns one of the possible states. They look the same from outside.
    fn world(&self) -> World {
        self.states.first().unwrap().0.clone()
    }
}

fn expected(world: &World, id: &str) -> Shown {
    let record = world.records.get(id).cloned().unwrap_or_default();
    let limit = world.in_force(&record, SERIES);
    let is_listed = world.tenants().iter().any(|it| it == id);
    Shown {
        settings: record.settings(),
        labels: record.labels(),
        status: is_listed.then(|| (record.is_suspended, limit.unwrap_or_else(|| "0".to_owned()))),
    }
}

fn forward(
    spanmill: &Spanmill,
    method: &Method,
    uri: &Uri,
    mut headers: HeaderMap,
    body: Bytes,
) -> impl Future<Output = anyhow::Result<Response>> + use<> {
    headers.remove("host");
    let request = client().request(method.clone(), spanmill.admin(&uri.to_string()));
    async move {
        let response = request.headers(headers).body(body).send().await?;
        Ok((response.status(), HeaderMap::new(), response.bytes().await?))
    }
}

fn unavailable() -> Response {
    (StatusCode::BAD_GATEWAY, HeaderMap::new(), Bytes::new())
}

/// Prints the output of a command, and returns whether it has succeeded.
fn report(output: &std::process::Output) -> bool {
    for text in [&output.stderr, &output.stdout] {
        for line in String::from_utf8_lossy(text).lines() {
            println!("  | {line}");
        }
    }
    println!("  {}", output.status);
    output.status.success()
}
