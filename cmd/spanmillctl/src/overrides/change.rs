//! The arguments of `spanmillctl overrides set`, `unset`, `add`, `remove`, `undo` and `rollback`, and their requests.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::overrides::{
    ChangeRequest, ChangedLayer, HistoryEntry, HistoryResponse, RollbackRequest, UndoRequest,
    change_name, first_removal,
};
use clap::builder::NonEmptyStringValueParser;
use model::TenantId;
use reqwest::Method;
use serde_json::Value;

use super::merge_patch::MergePatch;
use super::report::{Report, some_of};
use super::rollout::RolloutOptions;
use super::selection::{Listing, Selection};
use super::{change_text, plans};
use crate::api_client::{ApiClient, Request};
use crate::options::Output;

/// Added to the usual timeout, because the server repeats a change that conflicts with another.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(40);

/// The `If-Match` of a patch that must fail if its tenant has been deleted meanwhile.
pub(super) const NOT_DELETED: &str = "*";

/// Changes settings of one tenant or of many on all nodes, and keeps their other settings
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Set {
    /// A dotted path and a value in YAML, such as metrics_generator.max_active_series=5000. A list
    /// replaces the whole list. Put a key that contains dots in double quotes
    #[arg(value_name = "SETTING=VALUE", required_unless_present_any = ["plan", "file"])]
    assignments: Vec<String>,

    /// Select a plan
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    plan: Option<String>,

    /// Read settings from a YAML or JSON file, in the layout of a tenant's entry in the runtime file
    #[arg(long)]
    file: Option<PathBuf>,

    #[command(flatten)]
    pub(super) options: PatchOptions,
}

/// Removes settings that `set` has made, so that the plan or the files decide again
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Unset {
    /// The dotted path of a setting or of a block, or `plan`
    #[arg(value_name = "SETTING", required = true)]
    paths: Vec<String>,

    #[command(flatten)]
    pub(super) options: PatchOptions,
}

/// The arguments of `add` and `remove`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Items {
    /// The dotted path of a list, and an item or a list of items in YAML, such as
    /// metrics_generator.processors=service-graphs
    #[arg(value_name = "SETTING=ITEM", required = true)]
    assignments: Vec<String>,

    #[command(flatten)]
    pub(super) options: PatchOptions,
}

/// Goes back to an earlier version. This creates a new version
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Rollback {
    /// A version from `history`, or 0 for no settings [default: undo the last change]
    #[arg(value_name = "VERSION")]
    to_version: Option<u64>,

    /// Roll back the settings that the tenant made itself
    #[arg(long)]
    own_settings: bool,

    #[command(flatten)]
    options: ChangeOptions,
}

/// Takes a named change back, and stops its rollout. Settings that were changed again keep their values, and are listed
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Undo {
    /// The name that the change got with --name
    #[arg(value_parser = change_name)]
    name: String,

    /// The reason, for the history
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,

    /// List the settings that would go back and the conflicts, but change nothing
    #[arg(long)]
    dry_run: bool,

    /// Has no effect. People add it because `set` needs it, and a remedy must not fail for that
    #[arg(long = "yes", hide = true)]
    _yes: bool,

    #[command(flatten)]
    pub(super) selection: Selection,
}

/// The way in which the server handles a change.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mode {
    Store,
    Validate,
    /// It also estimates the series, with a trial of this length.
    Preview(Duration),
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct PatchOptions {
    /// A name for the history, by which `undo` finds the change. A tenant gets it only once
    #[arg(long, value_parser = change_name)]
    name: Option<String>,

    /// Undo the change after this time, such as 24h or 7d
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    expires_in: Option<Duration>,

    #[command(flatten)]
    change: ChangeOptions,

    #[command(flatten)]
    pub(super) rollout: RolloutOptions,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct ChangeOptions {
    /// The reason, for the history
    #[arg(long, value_name = "TEXT")]
    pub(super) comment: Option<String>,

    /// Validate the change and estimate its effect on the series, but change nothing
    #[arg(long)]
    pub(super) dry_run: bool,

    /// How long a dry run tries the settings on arriving spans, if that is needed
    // Not `--for`, which reads like the expiry of a change.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime::parse_duration, requires = "dry_run")]
    trial: Duration,

    /// Fail if the settings have been changed since this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
}

impl Set {
    /// Returns the patch that the arguments describe.
    pub(super) fn patch(&self) -> anyhow::Result<MergePatch> {
        patch_of_values(
            self.file.as_deref(),
            self.plan.as_deref(),
            &self.assignments,
            "overrides",
        )
    }
}

impl Unset {
    /// Returns the patch that the arguments describe.
    pub(super) fn patch(&self) -> anyhow::Result<MergePatch> {
        patch_of_removals(&self.paths)
    }
}

impl Items {
    /// Returns the lists that the arguments describe.
    pub(super) fn patch(&self) -> anyhow::Result<MergePatch> {
        patch_of_items(&self.assignments)
    }
}

impl Rollback {
    /// Returns the request for the tenant's overrides at `path`.
    pub(super) fn request(&self, path: &str) -> anyhow::Result<Request> {
        let body = RollbackRequest {
            version: self.to_version,
            layer: self.own_settings.then_some(ChangedLayer::Api),
            comment: self.options.comment.clone().unwrap_or_default(),
        };
        self.options
            .request(&format!("{path}/rollback"))
            .json(Method::POST, &body)
    }
}

impl Undo {
    /// Undoes the change for one tenant or for the selected ones.
    pub(super) async fn run(&self, client: &ApiClient) -> anyhow::Result<Report> {
        let (tenants, others) = if self.selection.is_given() {
            let listing = Listing::read(client).await?;
            let selected = self.selection.resolve(&listing)?;
            listing
                .tenants
                .into_keys()
                .partition(|id| selected.contains(id))
        } else {
            let tenant = client
                .tenant()
                .await
                .context("--all-tenants is not given")?;
            (vec![tenant.to_string()], Vec::new())
        };
        let body = UndoRequest {
            name: self.name.clone(),
            comment: self.comment.clone().unwrap_or_default(),
        };
        let mode = if self.dry_run {
            Mode::Validate
        } else {
            Mode::Store
        };
        let request = |mode: Mode, tenant: &str| undo_request(mode, tenant, &body);
        let (mut report, mut of_plans) = (Report::default(), Report::default());
        // Tenants may need a deleted plan back. A created plan can only go after them, so it gets a second attempt.
        if self.selection.is_everything() {
            let keys = plans::with_change(client, &self.name).await?;
            of_plans
                .send_batch(client, &keys, |id| request(mode, id))
                .await;
        }
        // An undo is a remedy, so a tenant that fails must not hold up the others.
        report
            .send(client, &tenants, usize::MAX, |id| request(mode, id))
            .await;
        // A running rollout may have changed tenants behind this pass, and ended before it could see an undo.
        if report.stored() > 0 {
            let unchanged = report.results.extract_if(.., |it| !it.stored);
            let unchanged = Vec::from_iter(unchanged.map(|it| it.tenant));
            report
                .send(client, &unchanged, usize::MAX, |id| request(mode, id))
                .await;
            report.results.sort_by(|a, b| a.tenant.cmp(&b.tenant));
        }
        let undone = report
            .results
            .iter()
            .filter(|it| it.stored && (it.conflicts.is_empty() || !it.changes.is_empty()))
            .count();
        let found = report
            .results
            .iter()
            .filter(|it| it.of_version.is_some())
            .count();
        let conflicts = report
            .results
            .iter()
            .filter(|it| !it.conflicts.is_empty())
            .count();
        report.summary.push(format!(
            "Tenants that got {}: {found}. Undone now: {undone}. With conflicts: {conflicts}.",
            self.name
        ));
        let found = found + of_plans.results.len() + of_plans.problems.len();
        if self.dry_run {
            add_dry_run_of_plans(&mut report, of_plans);
        } else {
            report.results.append(&mut of_plans.results);
            let failed = Vec::from_iter(of_plans.problems.into_keys());
            report
                .send_batch(client, &failed, |id| request(mode, id))
                .await;
        }
        // The selection of the change itself misses a tenant that has got another plan since.
        let mut outside = Report::default();
        outside
            .send(client, &others, usize::MAX, |id| {
                request(Mode::Validate, id)
            })
            .await;
        let missed = outside.results.iter().filter(|it| !it.changes.is_empty());
        let missed = Vec::from_iter(missed.map(|it| &it.tenant));
        if !missed.is_empty() {
            report.summary.push(format!(
                "Outside the selection, these tenants keep it: {}. --all-tenants includes them.",
                some_of(&missed)
            ));
        }
        let advice = if report.is_incomplete {
            "Correct the errors above, and run the command again."
        } else if found == 0 {
            report.is_incomplete = true;
            "Check the name with \"spanmillctl overrides history\", and the selection."
        } else if self.dry_run {
            "This was a dry run, so nothing is stored."
        } else {
            return Ok(report);
        };
        report.summary.push(advice.to_owned());
        Ok(report)
    }
}

impl PatchOptions {
    /// Changes one tenant or the selected ones. Returns the text to print and the exit code.
    pub(super) async fn run(
        &self,
        body: ChangeRequest,
        client: &ApiClient,
        output: Output,
    ) -> anyhow::Result<(String, ExitCode)> {
        let change = &self.change;
        let body = ChangeRequest {
            expires_in: self.expires_in.map(|time| format!("{}s", time.as_secs())),
            comment: change.comment.clone().unwrap_or_default(),
            name: self.name.clone(),
            ..body
        };
        if self.rollout.selection.is_given() {
            ensure!(
                change.if_version.is_none(),
                "each tenant has its own versions: remove --if-version"
            );
            return self
                .rollout
                .run(client, &body, change.dry_run, change.trial)
                .await?
                .finish(output);
        }
        let request = change.request(&overrides_path(client.tenant().await?.as_str()));
        let response = client.send(&request.json(Method::PATCH, &body)?).await?;
        Ok((
            output.format(&response, change_text::result)?,
            ExitCode::SUCCESS,
        ))
    }
}

impl ChangeOptions {
    /// Returns the request for a change, without method and body.
    pub(super) fn request(&self, path: &str) -> Request {
        let mode = if self.dry_run {
            Mode::Preview(self.trial)
        } else {
            Mode::Store
        };
        mode.request(path)
            .if_match(self.if_version.map(|version| format!("\"{version}\"")))
    }
}

impl Mode {
    /// Returns the request for a change, without method and body.
    pub(super) fn request(self, path: &str) -> Request {
        let start = if path.contains('?') { '&' } else { '?' };
        let (query, trial) = match self {
            Self::Store => (String::new(), Duration::ZERO),
            Self::Validate => (
                format!("{start}dry_run=true&skip_preview=true"),
                Duration::ZERO,
            ),
            Self::Preview(trial) => (
                format!("{start}dry_run=true&for={}ms", trial.as_millis()),
                trial,
            ),
        };
        Request::operator(&format!("{path}{query}"))
            .extra_timeout(trial.saturating_add(EXTRA_TIMEOUT))
    }
}

/// Adds the dry run of the plans' undo to that of the tenants. Neither has seen the effect of the other, so the errors
/// that this effect can end become remarks.
fn add_dry_run_of_plans(report: &mut Report, mut of_plans: Report) {
    let changes = of_plans.results.iter().flat_map(|it| &it.changes);
    for plan in changes.filter_map(|it| it.after.as_ref().filter(|_| it.path == "plan")) {
        let error = format!("the plan {plan} was deleted");
        let waiting = report.problems.extract_if(.., |_, it| it.contains(&error));
        let waiting = Vec::from_iter(waiting.map(|(tenant, _)| tenant));
        if !waiting.is_empty() {
            report.summary.push(format!(
                "These tenants get the plan {plan} back after it is restored: {}.",
                some_of(&waiting)
            ));
        }
    }
    for (plan, error) in of_plans.problems {
        match error
            .split_once("in use by ")
            .and_then(|it| it.1.split_once(';'))
        {
            Some((tenants, _)) => report.summary.push(format!(
                "The undo removes {plan}, or fails if one of its tenants keeps it: {tenants}."
            )),
            None => _ = report.problems.insert(plan, error),
        }
    }
    report.results.append(&mut of_plans.results);
    report.is_incomplete = !report.problems.is_empty();
}

/// Returns the patch that sets values. `command` is the one whose `unset` removes them.
pub(super) fn patch_of_values(
    file: Option<&Path>,
    plan: Option<&str>,
    assignments: &[String],
    command: &str,
) -> anyhow::Result<MergePatch> {
    let mut patch = file.map(MergePatch::read).transpose()?.unwrap_or_default();
    if let Some(plan) = plan {
        patch.insert("plan", plan.into())?;
    }
    for assignment in assignments {
        patch.assign(assignment)?;
    }
    // A block whose lines are commented out must not remove all settings below it.
    if let Some(setting) = first_removal(&patch.0) {
        anyhow::bail!("{setting} has no value: use \"{command} unset\" to remove it");
    }
    Ok(patch)
}

/// Returns the patch that removes the settings with these dotted paths.
pub(super) fn patch_of_removals(paths: &[String]) -> anyhow::Result<MergePatch> {
    let mut patch = MergePatch::default();
    for setting in paths {
        patch.insert(setting, Value::Null)?;
    }
    Ok(patch)
}

/// Returns the lists that arguments of `add` or `remove` describe.
pub(super) fn patch_of_items(assignments: &[String]) -> anyhow::Result<MergePatch> {
    let mut patch = MergePatch::default();
    for assignment in assignments {
        patch.assign_items(assignment)?;
    }
    Ok(patch)
}

/// Returns the path of the operator's settings for a tenant, or for the key of a plan.
pub(super) fn overrides_path(key: &str) -> String {
    format!("{}/overrides", record_path(key))
}

/// Returns the path of a tenant, or of the plan with a key.
pub(super) fn record_path(key: &str) -> String {
    match TenantId::parse_key(key)
        .as_ref()
        .and_then(TenantId::plan_name)
    {
        Some(plan) => format!("/api/v1/plans/{plan}"),
        None => format!("/api/v1/tenants/{key}"),
    }
}

/// Returns the request that undoes a change of a tenant.
pub(super) fn undo_request(
    mode: Mode,
    tenant: &str,
    body: &UndoRequest,
) -> anyhow::Result<Request> {
    mode.request(&format!("{}/undo", overrides_path(tenant)))
        .json(Method::POST, body)
}

/// Returns the entries of a tenant's history that make or undo a named change, newest first.
pub(super) async fn named_entries(
    client: &ApiClient,
    tenant: &str,
    name: &str,
) -> anyhow::Result<std::vec::IntoIter<HistoryEntry>> {
    let mut entries = history(client, tenant).await?;
    entries.retain(|it| it.name.as_deref() == Some(name));
    Ok(entries.into_iter())
}

/// Returns a tenant's history, newest first.
pub(super) async fn history(client: &ApiClient, tenant: &str) -> anyhow::Result<Vec<HistoryEntry>> {
    let request = Request::operator(&format!("{}/history", overrides_path(tenant)));
    let HistoryResponse { entries, .. } = client.send(&request).await?.parse()?;
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn set_removes_nothing() {
        let matches = Set::augment_args(clap::Command::new("set"))
            .try_get_matches_from(["set", "a={b: 1, c: null}"]);
        let set = Set::from_arg_matches(&matches.unwrap()).unwrap();
        let error = set.patch().map(drop).unwrap_err().to_string();
        assert!(error.starts_with("a.c has no value"), "{error}");
    }
}
