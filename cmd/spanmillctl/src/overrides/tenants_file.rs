//! `spanmillctl overrides diff` and `apply`: declarative management of tenants from a file, as with `kubectl`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use api::accounts::CreateRequest;
use api::overrides::{ChangeRequest, OverridesResponse, change_name, first_removal};
use model::TenantId;
use reqwest::Method;
use serde_json::{Map, Value};
use tenant_store::Reconciliation;

use super::change::{Mode, named_entries, overrides_path};
use super::report::{Report, some_of};
use super::selection::Listing;
use super::typed_settings;
use crate::api_client::{ApiClient, Request, for_each};

/// The arguments of both commands.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// YAML or JSON with the key `tenants`, and below it each tenant's plan and settings
    file: PathBuf,

    /// Also unset the settings of these tenants that the file does not have. No tenant is deleted
    #[arg(long)]
    prune: bool,

    /// A name for the history, by which `undo` finds the change, such as the id of a commit
    #[arg(long, value_parser = change_name)]
    name: Option<String>,

    /// The reason, for the history
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

/// The change of a tenant that differs from the file.
struct Step {
    /// The version that was compared; `None` if the tenant has to be created.
    version: Option<u64>,
    change: ChangeRequest,
}

impl Args {
    /// Compares the file with the server. The report has a result for each tenant that differs.
    pub(super) async fn diff(&self, client: &ApiClient) -> anyhow::Result<Report> {
        Ok(self.plan(client).await?.1)
    }

    /// Makes the changes, if all of them are valid.
    pub(super) async fn apply(&self, client: &ApiClient) -> anyhow::Result<Report> {
        let (steps, mut report) = self.plan(client).await?;
        report.results.clear();
        if report.is_incomplete {
            report
                .summary
                .push("Nothing is stored. Correct the errors above.".to_owned());
            return Ok(report);
        }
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
        report.summary.push(match report.problems.len() {
            0 => "The file is applied.".to_owned(),
            failed => {
                format!("The file is applied except for {failed} tenants. Run the command again.")
            }
        });
        Ok(report)
    }

    /// Computes the steps, and lets the server validate them.
    async fn plan(&self, client: &ApiClient) -> anyhow::Result<(BTreeMap<String, Step>, Report)> {
        let name = self.file.display().to_string();
        let declared = parse(&name, &settings::read_text(&self.file)?)?;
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
        let (mut steps, mut report) = (BTreeMap::new(), Report::default());
        let mut notes = BTreeMap::<String, Vec<&String>>::new();
        for ((tenant, settings), stored) in for_each(&declared, read).await {
            let Ok(stored) = stored.inspect_err(|error| report.fail(tenant, error)) else {
                continue;
            };
            let found = Reconciliation::new(&stored, settings, self.prune);
            let version = known.contains_key(tenant).then_some(stored.version);
            let undeclared = found
                .undeclared
                .iter()
                .map(|path| format!("{path} is not in the file, and stays without --prune"));
            let temporary = found
                .temporary
                .iter()
                .map(|path| format!("{path} is left out until its temporary change expires"));
            for note in undeclared
                .chain(temporary)
                .chain(version.is_none().then(|| "New tenants".to_owned()))
            {
                notes.entry(note).or_default().push(tenant);
            }
            if version.is_none() || !found.patch.is_empty() {
                let change = ChangeRequest {
                    settings: found.patch,
                    comment: self.comment.clone().unwrap_or_default(),
                    name: self.name.clone(),
                    ..ChangeRequest::default()
                };
                steps.insert(tenant.clone(), Step { version, change });
            }
        }
        for tenant in known.keys().filter(|it| !declared.contains_key(*it)) {
            notes
                .entry("Tenants that are not in the file, and stay".to_owned())
                .or_default()
                .push(tenant);
        }
        if let Some(name) = &self.name {
            extend_earlier_runs(&mut report, client, &mut steps, name).await;
        }
        send(&mut report, client, &steps, Mode::Validate).await;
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
        report.summary.push(format!(
            "Tenants to change: {} of {}.",
            steps.len(),
            declared.len()
        ));
        Ok((steps, report))
    }
}

/// Marks the steps of tenants that have a change with this name, which the server would take for repetitions. Only these
/// need a node that knows the mark.
async fn extend_earlier_runs(
    report: &mut Report,
    client: &ApiClient,
    steps: &mut BTreeMap<String, Step>,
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

/// Sends the patches of the tenants that have had no error.
async fn send(report: &mut Report, client: &ApiClient, steps: &BTreeMap<String, Step>, mode: Mode) {
    let tenants = Vec::from_iter(
        steps
            .keys()
            .filter(|it| !report.problems.contains_key(*it))
            .cloned(),
    );
    let request = |tenant: &str| {
        let step = steps.get(tenant).context("the tenant has no change")?;
        mode.request(&overrides_path(tenant))
            .if_match(step.version.map(|version| format!("\"{version}\"")))
            .json(Method::PATCH, &step.change)
    };
    report.send(client, &tenants, usize::MAX, request).await;
}

/// Returns the settings of each tenant in a file.
fn parse(name: &str, text: &str) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut root = settings::read_str(name, text)?;
    let mut declared = BTreeMap::new();
    for (key, tenants) in root.entries_mut() {
        ensure!(
            key == "tenants",
            "{name}: unknown key {key:?}; put the tenants below \"tenants\", and define plans in the runtime file"
        );
        for (id, entry) in tenants.entries_mut() {
            let place = format!("{}: tenant {id:?}", entry.place());
            let id = TenantId::parse(id).context(place.clone())?.to_string();
            ensure!(
                id != "*",
                "{place}: settings for all tenants belong in the runtime file"
            );
            let settings = match typed_settings::to_json(entry.clone())? {
                Value::Null => Map::new(),
                Value::Object(settings) => settings,
                _ => bail!("{place}: expected settings, such as {{plan: pro}}"),
            };
            if let Some(setting) = first_removal(&settings) {
                bail!("{place}: {setting} has no value; to unset it, remove it and use --prune");
            }
            declared.insert(id, settings.into());
        }
    }
    ensure!(
        !declared.is_empty(),
        "{name} has no tenants; expected for example tenants: {{acme: {{plan: pro}}}}"
    );
    Ok(declared)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn saved_file_works_like_a_clean_one() {
        let text = "\u{feff}tenants:\r\n  007:\r\n  b:\r\n    plan: pro\r\n    ingestion:\r\n";
        assert_eq!(
            json!(parse("f", text).unwrap()),
            json!({"007": {}, "b": {"plan": "pro", "ingestion": {}}})
        );
    }

    #[test]
    fn example_of_the_manual_is_read() {
        let page = include_str!("../../../../docs/operators/tenants-in-git.md");
        let example = page.split("```").nth(1).unwrap().trim_start_matches("yaml");
        let tenants = json!(parse("f", example).unwrap());
        assert_eq!(tenants["globex"], json!({"plan": "free"}));
    }

    #[test]
    fn mistakes_are_named() {
        for (text, want) in [
            ("", "has no tenants"),
            ("tenants: [a]", "has no tenants"),
            ("tenants: {a: {b: {c: 20.000}}}", "write 20 or 20000"),
            ("plans: {}", "runtime file"),
            ("tenants: {'*': {}}", "runtime file"),
            ("tenants: {a: pro}", "expected settings"),
            ("tenants: {a: {plan: }}", "plan has no value"),
        ] {
            let error = parse("f", text).unwrap_err().to_string();
            assert!(error.contains(want), "{text}: {error}");
        }
    }
}
