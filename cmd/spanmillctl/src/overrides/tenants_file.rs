//! `spanmillctl overrides diff` and `apply`: declarative management of plans and tenants from a file, as with `kubectl`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use api::accounts::CreateRequest;
use api::overrides::{
    ChangeRequest, ChangeResponse, OverridesResponse, SettingChange, change_name, first_removal,
};
use api::plans::{DeletePlanRequest, PlanSummary};
use api::tenants::TenantResponse;
use model::TenantId;
use reqwest::Method;
use serde_json::{Map, Value};
use tenant_store::Reconciliation;

use super::change::{Mode, NOT_DELETED, named_entries, overrides_path, record_path};
use super::report::{Report, some_of};
use super::selection::Listing;
use super::{plans, typed_settings};
use crate::api_client::{ApiClient, Request, for_each};

/// The arguments of both commands.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// YAML or JSON with the key `tenants`, and below it each tenant's plan and settings. The key `plans` defines plans
    file: PathBuf,

    /// Also unset the settings that the file does not have, and with the key `plans` delete other plans. No tenant is deleted
    #[arg(long)]
    prune: bool,

    /// A name for the history, by which `undo` finds the change, such as the id of a commit
    #[arg(long, value_parser = change_name)]
    name: Option<String>,

    /// The reason, for the history
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

/// The settings in a file.
#[derive(Debug, Default)]
struct Declared {
    tenants: BTreeMap<String, Value>,
    /// By their keys in the store; `None` if the file leaves plans to others.
    plans: Option<BTreeMap<String, Value>>,
}

/// The change of a tenant or a plan that differs from the file.
#[derive(Clone)]
struct Step {
    /// The version that was compared; `None` if the tenant or the plan has to be created.
    version: Option<u64>,
    change: ChangeRequest,
    deletes_plan: bool,
}

/// Steps by the id of their tenant or the key of their plan.
type Steps = BTreeMap<String, Step>;

/// All steps, in the order in which they are made.
#[derive(Default)]
struct Stages {
    plans: Steps,
    tenants: Steps,
    deletions: Steps,
}

/// Remarks for the summary, each with the tenants or plans that it is about.
type Notes = BTreeMap<String, Vec<String>>;

impl Args {
    /// Compares the file with the server. The report has a result for each tenant that differs.
    pub(super) async fn diff(&self, client: &ApiClient) -> anyhow::Result<Report> {
        Ok(self.plan(client).await?.1)
    }

    /// Makes the changes, if all of them are valid.
    pub(super) async fn apply(&self, client: &ApiClient) -> anyhow::Result<Report> {
        let (stages, mut report) = self.plan(client).await?;
        report.results.clear();
        if report.is_incomplete {
            report
                .summary
                .push("Nothing is stored. Correct the errors above.".to_owned());
            return Ok(report);
        }
        send(&mut report, client, &stages.plans, Mode::Store).await;
        if report.is_incomplete {
            let advice = "No tenant is changed, because a plan has failed. Run the command again.";
            report.summary.push(advice.to_owned());
            return Ok(report);
        }
        let steps = stages.tenants;
        let create = async |(tenant, step): &(&String, &Step)| {
            let plan = step.change.settings.get("plan").and_then(Value::as_str);
            let body = CreateRequest {
                plan: plan.map(str::to_owned),
                comment: step.change.comment.clone(),
            };
            let request = Request::operator(&format!("/api/v1/tenants/{tenant}/create"));
            client.send(&request.json(Method::POST, &body)?).await
        };
        let new = steps.iter().filter(|(_, step)| step.version.is_none());
        for ((tenant, _), result) in for_each(new, create).await {
            if let Err(error) = result {
                report.fail(tenant, &error);
            }
        }
        send(&mut report, client, &steps, Mode::Store).await;
        send(&mut report, client, &stages.deletions, Mode::Store).await;
        let kinds = match stages.deletions.is_empty() {
            true => "tenants",
            false => "tenants or plans",
        };
        report.summary.push(match report.problems.len() {
            0 => "The file is applied.".to_owned(),
            failed => {
                format!("The file is applied except for {failed} {kinds}. Run the command again.")
            }
        });
        Ok(report)
    }

    /// Computes the steps, and lets the server validate them.
    async fn plan(&self, client: &ApiClient) -> anyhow::Result<(Stages, Report)> {
        let name = self.file.display().to_string();
        let Declared {
            tenants: declared,
            plans,
        } = parse(&name, &settings::read_text(&self.file)?)?;
        let known = Listing::read(client).await?.tenants;
        let deleted = Listing::in_state(client, "deleted").await?.tenants;
        let read = async |(tenant, _): &(&String, &Value)| {
            ensure!(
                !deleted.contains_key(*tenant),
                "was deleted; remove it from the file, or use \"spanmillctl tenant allow\""
            );
            if !known.contains_key(*tenant)
                && let Some(other) = known
                    .keys()
                    .find(|it| it.eq_ignore_ascii_case(tenant) && !declared.contains_key(*it))
            {
                bail!(
                    "differs from the tenant {other} only in letter case; correct it, or put both into the file"
                );
            }
            let request = Request::operator(&overrides_path(tenant));
            client.send(&request).await?.parse::<OverridesResponse>()
        };
        let (mut stages, mut report, mut notes) =
            (Stages::default(), Report::default(), Notes::new());
        for ((tenant, settings), stored) in for_each(&declared, read).await {
            let Ok(stored) = stored.inspect_err(|error| report.fail(tenant, error)) else {
                continue;
            };
            let new = (!known.contains_key(tenant)).then_some("New tenants");
            let step = self.step(&stored, settings, new, &mut notes);
            stages
                .tenants
                .extend(step.map(|step| (tenant.clone(), step)));
        }
        let mut listed = Vec::new();
        if let Some(plans) = &plans {
            let old = "the node is older than this command, and cannot store plans; name an upgraded one with --url";
            listed = plans::list(client).await?.context(old)?.plans;
            self.compare_plans(client, plans, &listed, &mut stages, &mut notes)
                .await?;
        }
        for tenant in known.keys().filter(|it| !declared.contains_key(*it)) {
            notes
                .entry("Tenants that are not in the file, and stay".to_owned())
                .or_default()
                .push(tenant.clone());
        }
        if let Some(name) = &self.name {
            for steps in [
                &mut stages.plans,
                &mut stages.tenants,
                &mut stages.deletions,
            ] {
                extend_earlier_runs(&mut report, client, steps, name).await;
            }
        }
        stages.validate(&mut report, client, &known, &listed).await;
        for result in &mut report.results {
            if !known.contains_key(&result.tenant) {
                // The tenant is created before its change.
                let unknown = format!("The tenant {} is unknown", result.tenant);
                result.warnings.retain(|it| !it.starts_with(&unknown));
            }
        }
        report.summary.extend(
            notes
                .iter()
                .map(|(note, tenants)| format!("{note}: {}", some_of(tenants))),
        );
        report.summary.extend(plans.map(|plans| {
            format!(
                "Plans to change: {} of {}. To delete: {}.",
                stages.plans.len(),
                plans.len(),
                stages.deletions.len()
            )
        }));
        report.summary.push(format!(
            "Tenants to change: {} of {}.",
            stages.tenants.len(),
            declared.len()
        ));
        Ok((stages, report))
    }

    /// Returns the step from stored settings to declared ones, if any. `new` is the note if they have to be created.
    fn step(
        &self,
        stored: &OverridesResponse,
        declared: &Value,
        new: Option<&str>,
        notes: &mut Notes,
    ) -> Option<Step> {
        let found = Reconciliation::new(stored, declared, self.prune);
        let undeclared = found
            .undeclared
            .iter()
            .map(|path| format!("{path} is not in the file, and stays without --prune"));
        let temporary = found
            .temporary
            .iter()
            .map(|path| format!("{path} is left out until its temporary change expires"));
        for note in undeclared.chain(temporary).chain(new.map(str::to_owned)) {
            notes.entry(note).or_default().push(stored.tenant.clone());
        }
        (new.is_some() || !found.patch.is_empty()).then(|| Step {
            version: new.is_none().then_some(stored.version),
            change: self.change(found.patch),
            deletes_plan: false,
        })
    }

    fn change(&self, settings: Map<String, Value>) -> ChangeRequest {
        ChangeRequest {
            settings,
            comment: self.comment.clone().unwrap_or_default(),
            name: self.name.clone(),
            ..ChangeRequest::default()
        }
    }

    /// Adds the steps for the plans that differ from the file, and for those of the API that it lacks.
    async fn compare_plans(
        &self,
        client: &ApiClient,
        declared: &BTreeMap<String, Value>,
        listed: &[PlanSummary],
        stages: &mut Stages,
        notes: &mut Notes,
    ) -> anyhow::Result<()> {
        let created = listed.iter().filter(|it| it.in_api).filter_map(key_of);
        let keys = BTreeSet::from_iter(created.chain(declared.keys().cloned()));
        let read = async |key: &String| {
            let request = Request::operator(&overrides_path(key));
            client.send(&request).await?.parse::<OverridesResponse>()
        };
        for (key, stored) in for_each(keys, read).await {
            let mut stored = stored.with_context(|| key.clone())?;
            if let Some(settings) = declared.get(&key) {
                let is_new = listed.iter().all(|it| key_of(it).as_ref() != Some(&key));
                if is_new {
                    // A creation replaces the values that the API had for a plan that has left the runtime file.
                    stored.settings.clear();
                    stored.expiring.clear();
                }
                let step = self.step(&stored, settings, is_new.then_some("New plans"), notes);
                stages.plans.extend(step.map(|step| (key, step)));
            } else if self.prune {
                let step = Step {
                    version: Some(stored.version),
                    change: self.change(Map::new()),
                    deletes_plan: true,
                };
                stages.deletions.insert(key, step);
            } else {
                let note = "Plans that are not in the file, and stay without --prune";
                notes.entry(note.to_owned()).or_default().push(key);
            }
        }
        Ok(())
    }
}

impl Stages {
    /// Lets the server validate the steps. It knows nothing of the earlier stages, so what depends on them is left out.
    async fn validate(
        &self,
        report: &mut Report,
        client: &ApiClient,
        known: &BTreeMap<String, TenantResponse>,
        listed: &[PlanSummary],
    ) {
        send(report, client, &self.plans, Mode::Validate).await;
        let plan_of = |tenant: &str| known.get(tenant)?.plan.as_deref();
        let is_new = |plan: &Value| {
            let key = plan.as_str().and_then(TenantId::of_plan);
            key.and_then(|key| self.plans.get(key.as_str()))
                .is_some_and(|it| it.version.is_none())
        };
        let (mut tenants, mut new_plans) = (self.tenants.clone(), BTreeMap::new());
        for (tenant, step) in &mut tenants {
            if step.change.settings.get("plan").is_some_and(is_new) {
                new_plans.insert(tenant.clone(), step.change.settings.shift_remove("plan"));
            }
        }
        send(report, client, &tenants, Mode::Validate).await;
        for result in &mut report.results {
            let before = plan_of(&result.tenant).map(Value::from);
            let change = new_plans
                .remove(&result.tenant)
                .map(|after| plan_change(before, after));
            result.changes.extend(change);
        }
        let mut deletions = self.deletions.clone();
        for plan in listed.iter().filter(|it| !it.is_default) {
            let moves = |(tenant, step): &(&String, &Step)| {
                plan_of(tenant) == Some(&plan.plan) && step.change.settings.contains_key("plan")
            };
            let leaving = self.tenants.iter().filter(moves).count();
            if leaving >= plan.tenants.max(1)
                && let Some((key, _)) = key_of(plan).and_then(|key| deletions.remove_entry(&key))
            {
                report.results.push(ChangeResponse {
                    tenant: key,
                    changes: vec![plan_change(Some(plan.plan.as_str().into()), None)],
                    ..ChangeResponse::default()
                });
            }
        }
        send(report, client, &deletions, Mode::Validate).await;
    }
}

fn key_of(plan: &PlanSummary) -> Option<String> {
    TenantId::of_plan(&plan.plan).map(|key| key.to_string())
}

fn plan_change(before: Option<Value>, after: Option<Value>) -> SettingChange {
    SettingChange {
        path: "plan".to_owned(),
        before,
        after,
    }
}

/// Marks the steps of tenants that have a change with this name, which the server would take for repetitions. Only these
/// need a node that knows the mark.
async fn extend_earlier_runs(
    report: &mut Report,
    client: &ApiClient,
    steps: &mut Steps,
    name: &str,
) {
    let read = async |(tenant, _): &(&String, &mut Step)| named_entries(client, tenant, name).await;
    for ((tenant, step), entries) in for_each(steps, read).await {
        match entries {
            Ok(mut entries) => {
                step.change.extends = entries.next().is_some_and(|it| it.action != "undo")
            }
            Err(error) => report.fail(tenant, &error),
        }
    }
}

/// Sends the steps of the tenants and plans that have had no error.
async fn send(report: &mut Report, client: &ApiClient, steps: &Steps, mode: Mode) {
    let tenants = Vec::from_iter(
        steps
            .keys()
            .filter(|it| !report.problems.contains_key(*it))
            .cloned(),
    );
    let request = |tenant: &str| {
        let step = steps.get(tenant).context("the tenant has no change")?;
        let request = |below: &str| {
            mode.request(&format!("{}/{below}", record_path(tenant)))
                .if_match(step.version.map(|version| format!("\"{version}\"")))
        };
        if step.deletes_plan {
            let (comment, name, extends) = (
                step.change.comment.clone(),
                step.change.name.clone(),
                step.change.extends,
            );
            request("delete").json(
                Method::POST,
                &DeletePlanRequest {
                    comment,
                    name,
                    extends,
                },
            )
        } else if step.version.is_none() && TenantId::parse(tenant).is_err() {
            request("create").json(Method::POST, &step.change)
        } else if step.version.is_none() {
            request("overrides")
                .if_match(Some(NOT_DELETED.to_owned()))
                .json(Method::PATCH, &step.change)
        } else {
            request("overrides").json(Method::PATCH, &step.change)
        }
    };
    report.send(client, &tenants, usize::MAX, request).await;
}

/// Returns the settings of each tenant and plan in a file.
fn parse(name: &str, text: &str) -> anyhow::Result<Declared> {
    let mut root = settings::read_str(name, text)?;
    let mut file = Declared::default();
    for (key, block) in root.entries_mut() {
        let (kind, example, declared) = match key {
            "tenants" => ("tenant", "{plan: pro}", &mut file.tenants),
            "plans" => (
                "plan",
                "{metrics_generator: {max_active_series: 5000}}",
                file.plans.insert(BTreeMap::new()),
            ),
            _ => bail!("{name}: unknown key {key:?}; expected \"tenants\" or \"plans\""),
        };
        // Pruning would take a list or a blank block for the wish to have no plans.
        ensure!(
            key == "tenants" || block.is_mapping(),
            "{name}: expected plans by their names below \"plans\", or {{}} for none"
        );
        for (id, entry) in block.entries_mut() {
            let place = format!("{}: {kind} {id:?}", entry.place());
            let id = match key {
                "plans" => plans::key_of(id),
                _ => TenantId::parse(id).map_err(Into::into),
            };
            let id = id.context(place.clone())?.to_string();
            ensure!(
                id != "*",
                "{place}: settings for all tenants belong in the runtime file"
            );
            let settings = match typed_settings::to_json(entry.clone())? {
                Value::Null => Map::new(),
                Value::Object(settings) => settings,
                _ => bail!("{place}: expected settings, such as {example}"),
            };
            if let Some(setting) = first_removal(&settings) {
                bail!("{place}: {setting} has no value; to unset it, remove it and use --prune");
            }
            declared.insert(id, settings.into());
        }
    }
    ensure!(
        !file.tenants.is_empty() || file.plans.as_ref().is_some_and(|it| !it.is_empty()),
        "{name} has no tenants; expected for example tenants: {{acme: {{plan: pro}}}}"
    );
    Ok(file)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn saved_file_works_like_a_clean_one() {
        let text = "\u{feff}tenants:\r\n  007:\r\n  b:\r\n    plan: pro\r\n    ingestion:\r\n";
        assert_eq!(
            json!(parse("f", text).unwrap().tenants),
            json!({"007": {}, "b": {"plan": "pro", "ingestion": {}}})
        );
    }

    #[test]
    fn example_of_the_manual_is_read() {
        let page = include_str!("../../../../docs/operators/tenants-in-git.md");
        let example = page.split("```").nth(1).unwrap().trim_start_matches("yaml");
        let tenants = json!(parse("f", example).unwrap().tenants);
        assert_eq!(tenants["globex"], json!({"plan": "free"}));
    }

    #[test]
    fn mistakes_are_named() {
        for (text, want) in [
            ("", "has no tenants"),
            ("tenants: [a]", "has no tenants"),
            ("tenants: {a: {b: {c: 20.000}}}", "write 20 or 20000"),
            ("plans: {}", "has no tenants"),
            ("plans: [a]", "expected plans by their names"),
            ("plans: {a/b: {}}", "plan \"a/b\""),
            ("overrides: {}", "unknown key"),
            ("tenants: {'*': {}}", "runtime file"),
            ("tenants: {a: pro}", "expected settings"),
            ("tenants: {a: {plan: }}", "plan has no value"),
        ] {
            let error = parse("f", text).unwrap_err().to_string();
            assert!(error.contains(want), "{text}: {error}");
        }
    }
}
