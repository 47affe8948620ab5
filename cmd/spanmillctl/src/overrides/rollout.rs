//! A staged rollout: changes tenants in growing waves, with a health check after each.
//!
//! Its only state is the name of the change in the histories of tenants, so running it again continues it.
//!
//! An undo and a rollout each write first and then read: the rollout looks for an undo after each wave, and the undo
//! visits the tenants a second time. So at least one of them sees a tenant that gets the change meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::overrides::{ChangeRequest, UndoRequest};
use reqwest::Method;

use super::change::{Mode, NOT_DELETED, overrides_path, undo_request};
use super::later_changes::{self, LaterChanges, author_of};
use super::report::{BATCH, Report, some_of};
use super::selection::{Listing, Selection};
use super::symptoms::Symptoms;
use crate::api_client::{ApiClient, Request, for_each, is_conflict};
use crate::text_table::progress;

/// The number of tenants in the first wave.
const FIRST_WAVE: usize = 5;

/// The factor by which each wave is larger than the one before.
const GROWTH: usize = 4;

/// The number of tenants whose series a preview estimates. Each can need a trial.
const ESTIMATED: usize = 3;

/// The tenants and the pace of a rollout.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct RolloutOptions {
    #[command(flatten)]
    pub(super) selection: Selection,

    /// Change the selected tenants. Without this, the command only previews
    #[arg(long, requires = "Selection")]
    yes: bool,

    /// How long to wait after each wave before the changed tenants are checked. 0s checks nothing
    #[arg(long, value_name = "TIME", default_value = "90s", value_parser = humantime::parse_duration, requires = "Selection")]
    watch: Duration,

    /// Continue while at most this many tenants fail, overflow more than before or lose their metrics
    #[arg(
        long,
        value_name = "TENANTS",
        default_value_t = 0,
        requires = "Selection"
    )]
    tolerate: usize,

    /// The change is meant to remove a processor, or most spans or samples. The loss of all metrics still stops it
    #[arg(long, requires = "Selection")]
    fewer_metrics: bool,
}

struct Rollout<'a> {
    client: &'a ApiClient,
    options: &'a RolloutOptions,
    change: &'a ChangeRequest,
    name: &'a str,
    listing: Listing,
    /// The selected tenants without the change.
    pending: Vec<String>,
    changed: BTreeMap<String, Changed>,
    report: Report,
}

/// A tenant with the change.
struct Changed {
    /// The version from which it has the change.
    version: u64,
    /// The version up to which other changes are older than this run. Those are corrections, and stop nothing.
    accepted: u64,
    /// Its symptoms before the change.
    before: Symptoms,
}

/// The error of a rollout whose change was undone.
#[derive(Debug, thiserror::Error)]
#[error("the change was undone for {0}")]
struct Undone(String);

impl RolloutOptions {
    /// Previews or makes a change for the selected tenants.
    pub(super) async fn run(
        &self,
        client: &ApiClient,
        change: &ChangeRequest,
        is_dry_run: bool,
        trial: Duration,
    ) -> anyhow::Result<Report> {
        let name = change.name.as_deref().context(
            "a change of many tenants needs --name, by which you can continue and undo it",
        )?;
        let mut rollout = Rollout {
            client,
            options: self,
            change,
            name,
            listing: Listing::read(client).await?,
            pending: Vec::new(),
            changed: BTreeMap::new(),
            report: Report::default(),
        };
        rollout.read_progress().await?;
        if is_dry_run || !self.yes {
            rollout.preview(trial).await;
            rollout.report.is_incomplete |= !is_dry_run;
            return Ok(rollout.report);
        }
        let result = rollout.change_in_waves().await;
        let mut report = rollout.report;
        if let Some(undone) = result.as_ref().err().filter(|it| it.is::<Undone>()) {
            // These changes are no longer in force.
            report.results.clear();
            report.is_incomplete = true;
            report.summary.extend([
                format!("Stopped: {undone}."),
                format!("To see whether tenants keep it: spanmillctl overrides undo {name} --all-tenants --dry-run"),
            ]);
            return Ok(report);
        }
        report.summary.push(format!(
            "Tenants with the change {name}: {}, of which {} are new.",
            count_in_force(&rollout.changed),
            report.stored()
        ));
        if let Err(error) = result {
            report.is_incomplete = true;
            report.summary.extend([
                format!("Stopped: {error:#}."),
                format!("Run the command again to continue, or take the change back: spanmillctl overrides undo {name} --all-tenants"),
            ]);
        }
        Ok(report)
    }
}

impl Rollout<'_> {
    /// Finds the tenants that have the change, and those that need it.
    async fn read_progress(&mut self) -> anyhow::Result<()> {
        let (client, selection) = (self.client, &self.options.selection);
        let mut candidates = selection.clone();
        // A change of the plan takes tenants out of the selection, but they still have to be watched.
        if self.change.settings.contains_key("plan") {
            candidates.on_plan = None;
        }
        let candidates = candidates.resolve(&self.listing)?;
        progress(&format!(
            "Reading the history of {} tenants",
            candidates.len()
        ));
        let last_change = |_: &str, mut history: Vec<_>| {
            let own = history
                .iter()
                .position(|it| later_changes::has_name(it, self.name))?;
            let later = LaterChanges::since(&history, self.name, history.get(own)?.version);
            let entry = Some(history.swap_remove(own)).filter(|it| it.action != "undo")?;
            Some((entry, later.replacement))
        };
        let mut replaced = Vec::new();
        for (tenant, found) in later_changes::read(client, candidates, last_change).await {
            match found {
                Ok(Some((entry, replacement))) => {
                    replaced.extend(replacement.as_ref().map(|_| tenant.clone()));
                    let changed = Changed {
                        version: entry.version,
                        accepted: replacement.map_or(entry.version, |it| it.version),
                        before: Symptoms::in_comment(&entry.comment),
                    };
                    self.changed.insert(tenant, changed);
                }
                Ok(None) if selection.matches(&tenant, &self.listing) => self.pending.push(tenant),
                Ok(None) => {}
                Err(error) => self.report.fail(&tenant, &error),
            }
        }
        if !replaced.is_empty() {
            self.report.summary.push(format!(
                "These tenants got the change, and keep a later value: {}. To change them again, use another --name.",
                some_of(&replaced)
            ));
        }
        ensure!(
            !self.changed.is_empty() || !self.pending.is_empty() || self.report.is_incomplete,
            "no selected tenant has this plan; \"spanmillctl tenants\" lists their ids and plans"
        );
        self.check_name().await
    }

    /// Fails if the name stands for other settings. All changed tenants are asked, because the server compares
    /// results, and two changes can have the same result for some tenants.
    async fn check_name(&mut self) -> anyhow::Result<()> {
        let (client, change) = (self.client, self.change);
        let validate = async |tenant: &&&String| {
            let request = patch(Mode::Validate, tenant, change)?;
            client.send(&request).await.map(drop)
        };
        for batch in Vec::from_iter(self.changed.keys()).chunks(BATCH) {
            for (tenant, result) in for_each(batch, validate).await {
                match result {
                    Err(error) if is_conflict(&error) => return Err(error),
                    Err(error) => self.report.fail(tenant, &error),
                    Ok(()) => {}
                }
            }
        }
        Ok(())
    }

    /// Validates the change for all pending tenants, and estimates the series of the largest.
    async fn preview(&mut self, trial: Duration) {
        let series = |id: &String| self.listing.tenants.get(id).map(|it| it.series.active);
        self.pending.sort_by_key(|id| std::cmp::Reverse(series(id)));
        let (largest, others) = self.pending.split_at(ESTIMATED.min(self.pending.len()));
        let steps = largest.chunks(1).map(|one| (one, Mode::Preview(trial)));
        for (tenants, mode) in steps
            .chain([(others, Mode::Validate)])
            .filter(|(it, _)| !it.is_empty())
        {
            progress(&format!("Previewing {}", some_of(tenants)));
            let request = |tenant: &str| patch(mode, tenant, self.change);
            self.report
                .send(self.client, tenants, usize::MAX, request)
                .await;
        }
        self.report.summary.push(format!(
            "Tenants to change: {}. Changed earlier: {}. Nothing is stored; to start, use --yes without --dry-run.",
            self.pending.len(),
            self.changed.len()
        ));
    }

    async fn change_in_waves(&mut self) -> anyhow::Result<()> {
        // Tenants without series come last, because a wave of them would prove nothing.
        let is_idle = |id: &String| {
            self.listing
                .tenants
                .get(id)
                .is_none_or(|it| it.series.active == 0)
        };
        self.pending.sort_by_key(is_idle);
        let mut size = FIRST_WAVE.max(count_in_force(&self.changed));
        loop {
            self.check_health().await?;
            // A tenant may have been deleted, or have got another plan.
            self.pending
                .retain(|id| self.options.selection.matches(id, &self.listing));
            let wave = Vec::from_iter(self.pending.drain(..size.min(self.pending.len())));
            if wave.is_empty() {
                return Ok(());
            }
            progress(&format!(
                "Changing {} tenants; {} are done, and {} follow",
                wave.len(),
                self.changed.len(),
                self.pending.len()
            ));
            let written = self.write(&wave).await;
            if let Err(undone) = self.check_histories().await {
                self.take_back(wave.get(..written).unwrap_or(&wave)).await;
                return Err(undone.into());
            }
            self.pending.splice(..0, wave.into_iter().skip(written));
            size = size.saturating_mul(GROWTH);
        }
    }

    /// Changes the tenants of a wave until there are too many problems or an undo begins. Returns the number tried.
    async fn write(&mut self, wave: &[String]) -> usize {
        let mut written = 0;
        for batch in wave.chunks(BATCH) {
            let symptoms = |id: &str| {
                let status = self.listing.tenants.get(id);
                status.map(Symptoms::of).unwrap_or_default()
            };
            let request = |tenant: &str| {
                let change = ChangeRequest {
                    comment: symptoms(tenant).add_to(&self.change.comment),
                    ..self.change.clone()
                };
                patch(Mode::Store, tenant, &change)
            };
            let earlier = self.report.results.len();
            self.report.send_batch(self.client, batch, request).await;
            for result in self.report.results.iter().skip(earlier) {
                let changed = Changed {
                    version: result.version,
                    accepted: result.version,
                    before: symptoms(&result.tenant),
                };
                self.changed.insert(result.tenant.clone(), changed);
            }
            written += batch.len();
            progress(&format!("  {written} of {}", wave.len()));
            if self.check_tolerance().is_err() {
                break;
            }
            // An undo visits tenants in the order of their ids, so one history shows that it has begun.
            let first = self.read_later_changes(1).await;
            if first
                .iter()
                .any(|(_, it)| it.as_ref().is_ok_and(|it| it.undo.is_some()))
            {
                break;
            }
        }
        written
    }

    /// Reads what has happened to the first `count` changed tenants since their change.
    async fn read_later_changes(
        &self,
        count: usize,
    ) -> Vec<(String, anyhow::Result<LaterChanges>)> {
        let is_known = |id: &&String| self.listing.tenants.contains_key(*id);
        let tenants = self.changed.keys().filter(is_known).take(count).cloned();
        let later = |tenant: &str, history: Vec<_>| {
            let version = self.changed.get(tenant).map_or(0, |it| it.version);
            LaterChanges::since(&history, self.name, version)
        };
        later_changes::read(self.client, tenants, later).await
    }

    /// Fails if a tenant's change was undone. A replaced value and a history that cannot be read are problems.
    async fn check_histories(&mut self) -> Result<(), Undone> {
        let (mut tenants, mut last) = (Vec::new(), None);
        for (tenant, later) in self.read_later_changes(usize::MAX).await {
            let accepted = self.changed.get(&tenant).map_or(0, |it| it.accepted);
            match later {
                Ok(LaterChanges {
                    undo: Some(undo), ..
                }) => {
                    tenants.push(tenant);
                    last = Some(undo);
                }
                Ok(LaterChanges {
                    replacement: Some(entry),
                    ..
                }) if entry.version > accepted => {
                    let problem = format!(
                        "got another value {}; if a scheduled \"apply\" did that, pause it during the rollout",
                        author_of(&entry)
                    );
                    self.report.problems.insert(tenant, problem);
                }
                Ok(_) => {}
                Err(error) => self.report.fail(&tenant, &error),
            }
        }
        match last {
            Some(undo) => Err(Undone(format!(
                "{} {}",
                some_of(&tenants),
                author_of(&undo)
            ))),
            None => Ok(()),
        }
    }

    /// Undoes a wave, because an undo at the same time may have passed its tenants before they got the change.
    async fn take_back(&mut self, wave: &[String]) {
        let body = UndoRequest {
            name: self.name.to_owned(),
            comment: "undone during its rollout".to_owned(),
        };
        progress(&format!(
            "Taking back the last wave of {} tenants",
            wave.len()
        ));
        let request = |tenant: &str| undo_request(Mode::Store, tenant, &body);
        self.report
            .send(self.client, wave, usize::MAX, request)
            .await;
    }

    /// Waits for the change to show its effect, and fails if too many tenants have new symptoms.
    async fn check_health(&mut self) -> anyhow::Result<()> {
        self.check_tolerance()?;
        let watch = self.options.watch;
        if !self.changed.is_empty() && !watch.is_zero() {
            progress(&format!(
                "Watching {} tenants for {}",
                self.changed.len(),
                humantime::format_duration(watch)
            ));
            // Counts from before the end of the wave would dilute its effect.
            self.listing = Listing::read(self.client).await?;
            tokio::time::sleep(watch).await;
        }
        let start = std::mem::replace(&mut self.listing, Listing::read(self.client).await?);
        if watch.is_zero() {
            return Ok(());
        }
        self.check_histories().await?;
        let silent = Vec::from_iter(self.listing.missing.iter().map(|it| &it.node));
        ensure!(
            silent.is_empty(),
            "the tenants on {} cannot be checked; wait for these nodes, or skip all checks with --watch 0s",
            some_of(&silent)
        );
        for (tenant, Changed { before, .. }) in &self.changed {
            let Some(now) = self.listing.tenants.get(tenant) else {
                continue;
            };
            let mut new = before.worse(now);
            let mut advice = "";
            if new.is_empty() && !self.options.fewer_metrics {
                new = before.losses(start.tenants.get(tenant).unwrap_or(now), now);
                advice = "; if that is intended, add --fewer-metrics";
            }
            if !new.is_empty() {
                let problem = format!("since the change: {}{advice}", new.join(", "));
                self.report.problems.insert(tenant.clone(), problem);
            }
        }
        self.check_tolerance()
    }

    fn check_tolerance(&self) -> anyhow::Result<()> {
        let count = self.report.problems.len();
        ensure!(
            count <= self.options.tolerate,
            "the tenants above have problems; correct them, or accept them with --tolerate {count}"
        );
        Ok(())
    }
}

/// Counts the tenants that had no later value at the start of this run.
fn count_in_force(changed: &BTreeMap<String, Changed>) -> usize {
    let in_force = changed.values().filter(|it| it.accepted == it.version);
    in_force.count()
}

fn patch(mode: Mode, tenant: &str, change: &ChangeRequest) -> anyhow::Result<Request> {
    mode.request(&overrides_path(tenant))
        .if_match(Some(NOT_DELETED.to_owned()))
        .json(Method::PATCH, change)
}
