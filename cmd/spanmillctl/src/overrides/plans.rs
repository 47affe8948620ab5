//! `spanmillctl plans`: lists plans, and changes them with the requests for the settings of tenants.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::overrides::{
    ChangeRequest, ChangeResponse, HistoryResponse, OverridesResponse, RollbackRequest,
    UndoRequest, change_name,
};
use api::plans::{DeletePlanRequest, PlansResponse};
use model::TenantId;
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;

use super::change::{
    ChangeOptions, named_entries, overrides_path, patch_of_items, patch_of_removals,
    patch_of_values, record_path,
};
use super::change_text;
use super::selection::Listing;
use crate::api_client::{ApiClient, Request, Response, for_each, is_misdirected, path};
use crate::options::Output;
use crate::text_table::{Table, printable};

const PLANS: &str = "/api/v1/plans";

/// Lists, creates and changes plans
///
/// A change reaches all tenants of the plan at once. For a staged one, create another plan, and move tenants to it with
/// "overrides set --plan". Needs the setting overrides.operator_api.enabled; changes also the role admin for all tenants.
#[derive(Clone, Debug, clap::Args)]
#[command(disable_help_subcommand = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Command {
    /// Shows the settings that the API has for a plan
    Show(Plan),
    /// Creates a plan
    Create {
        #[command(flatten)]
        change: NamedChange,
        #[command(flatten)]
        values: Values,
    },
    /// Changes settings of a plan, also of one in the runtime file, and keeps its other settings
    Set {
        #[command(flatten)]
        patch: Patch,
        #[command(flatten)]
        values: Values,
    },
    /// Removes settings from a plan, so that the files decide again
    Unset {
        #[command(flatten)]
        patch: Patch,
        /// The dotted path of a setting or of a block
        #[arg(value_name = "SETTING", required = true)]
        paths: Vec<String>,
    },
    /// Adds items to a list of a plan
    Add(Items),
    /// Removes items from a list of a plan
    Remove(Items),
    /// Lists the changes of a plan, newest first
    History(Plan),
    /// Goes back to an earlier version of a plan, also of a deleted one. This creates a new version
    Rollback {
        #[command(flatten)]
        change: Change,
        /// A version from `history` [default: undo the last change]
        #[arg(value_name = "VERSION")]
        to_version: Option<u64>,
    },
    /// Takes a named change of a plan back. Settings that were changed again keep their values, and are listed
    Undo {
        #[command(flatten)]
        change: Change,
        /// The name that the change got with --name
        #[arg(value_name = "CHANGE", value_parser = change_name)]
        name: String,
    },
    /// Deletes a plan that no tenant has. Its history stays
    Delete(NamedChange),
}

#[derive(Clone, Debug, clap::Args)]
struct Plan {
    /// The name of the plan
    #[arg(value_name = "PLAN", value_parser = key_of)]
    key: TenantId,
}

#[derive(Clone, Debug, clap::Args)]
struct Change {
    #[command(flatten)]
    plan: Plan,

    #[command(flatten)]
    options: ChangeOptions,
}

#[derive(Clone, Debug, clap::Args)]
struct NamedChange {
    #[command(flatten)]
    change: Change,

    /// A name for the history, by which `undo` finds the change
    #[arg(long, value_parser = change_name)]
    name: Option<String>,
}

#[derive(Clone, Debug, clap::Args)]
struct Patch {
    #[command(flatten)]
    change: NamedChange,

    /// Undo the change after this time, such as 24h or 7d
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    expires_in: Option<Duration>,
}

#[derive(Clone, Debug, clap::Args)]
struct Values {
    /// A dotted path and a value in YAML, such as metrics_generator.max_active_series=5000
    #[arg(value_name = "SETTING=VALUE")]
    assignments: Vec<String>,

    /// Read settings from a YAML or JSON file, in the layout of a plan in the runtime file
    #[arg(long)]
    file: Option<PathBuf>,
}

#[derive(Clone, Debug, clap::Args)]
struct Items {
    #[command(flatten)]
    patch: Patch,

    /// The dotted path of a list, and an item or a list of items in YAML
    #[arg(value_name = "SETTING=ITEM", required = true)]
    assignments: Vec<String>,
}

/// Runs the command, and returns the text to print.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<String> {
    let get = async |path: &str| client.send(&Request::operator(path)).await;
    let (output, mut body) = (args.output, ChangeRequest::default());
    let response = match &args.command {
        None => return output.format(&get(PLANS).await?, table),
        Some(Command::Show(Plan { key })) => {
            let plans = get(PLANS).await?.parse::<PlansResponse>()?.plans;
            let plan = plans
                .iter()
                .find(|it| Some(it.plan.as_str()) == key.plan_name());
            let plan = plan.context("there is no such plan; \"spanmillctl plans\" lists them")?;
            let text = |it: &OverridesResponse| settings_text(it, plan.in_file);
            return output.format(&get(&overrides_path(key.as_str())).await?, text);
        }
        Some(Command::History(Plan { key })) => {
            let history = get(&format!("{}/history", overrides_path(key.as_str()))).await?;
            if history.parse::<HistoryResponse>()?.entries.is_empty() {
                let list = get(PLANS).await?.parse::<PlansResponse>()?;
                let mut names = list.plans.iter().map(|it| &it.plan).chain(&list.former);
                ensure!(
                    names.any(|it| Some(it.as_str()) == key.plan_name()),
                    "there is no such plan, and the API never had one; \"spanmillctl plans\" lists them"
                );
            }
            return output.format(&history, change_text::history);
        }
        Some(Command::Create { change, values }) => {
            body.settings = values.settings()?;
            change
                .change
                .send(client, Method::POST, "create", &change.complete(body))
                .await?
        }
        Some(Command::Set { patch, values }) => {
            ensure!(
                values.file.is_some() || !values.assignments.is_empty(),
                "name a plan, and then SETTING=VALUE or --file"
            );
            body.settings = values.settings()?;
            patch.send(client, body).await?
        }
        Some(Command::Unset { patch, paths }) => {
            body.settings = patch_of_removals(paths)?.0;
            patch.send(client, body).await?
        }
        Some(Command::Add(items)) => {
            body.add = patch_of_items(&items.assignments)?.0;
            items.patch.send(client, body).await?
        }
        Some(Command::Remove(items)) => {
            body.remove = patch_of_items(&items.assignments)?.0;
            items.patch.send(client, body).await?
        }
        Some(Command::Rollback { change, to_version }) => {
            let body = RollbackRequest {
                version: *to_version,
                layer: None,
                comment: change.comment(),
            };
            change
                .send(client, Method::POST, "overrides/rollback", &body)
                .await?
        }
        Some(Command::Undo { change, name }) => {
            let body = UndoRequest {
                name: name.clone(),
                comment: change.comment(),
            };
            let response = change
                .send(client, Method::POST, "overrides/undo", &body)
                .await?;
            let result = response.parse::<ChangeResponse>()?;
            ensure!(
                result.of_version.is_some(),
                "this plan has no change {name}; check the name with \"spanmillctl plans history\". {}",
                result.warnings.join(" ")
            );
            response
        }
        Some(Command::Delete(NamedChange { change, name })) => {
            let body = DeletePlanRequest {
                comment: change.comment(),
                name: name.clone(),
                extends: false,
            };
            change.send(client, Method::POST, "delete", &body).await?
        }
    };
    output.format(&response, change_text::result)
}

/// Returns the plans; `None` if the server is too old to list them.
pub(crate) async fn list(client: &ApiClient) -> anyhow::Result<Option<PlansResponse>> {
    match client.send(&Request::operator(PLANS)).await {
        // Version 0.3.0 asks for the role read at an unknown path. Callers have listed tenants, which needs the same
        // rights as this request.
        Err(error) if is_misdirected(&error) => Ok(None),
        response => response?.parse().map(Some),
    }
}

/// Returns the keys of the plans, also of deleted ones, whose history has a named change.
pub(super) async fn with_change(client: &ApiClient, change: &str) -> anyhow::Result<Vec<String>> {
    let list = list(client).await?.unwrap_or_default();
    let names = list.plans.iter().map(|it| &it.plan).chain(&list.former);
    let keys = names.filter_map(|name| Some(TenantId::of_plan(name)?.to_string()));
    let read = async |key: &String| named_entries(client, key, change).await;
    let mut found = Vec::new();
    for (key, entries) in for_each(keys, read).await {
        // An undo is a remedy, so it is tried even if the history cannot be read.
        if entries.map_or(true, |mut it| it.next().is_some()) {
            found.push(key);
        }
    }
    Ok(found)
}

/// Returns the key of a plan.
pub(super) fn key_of(name: &str) -> anyhow::Result<TenantId> {
    TenantId::of_plan(name).context(
        "the name of a plan must begin with a letter or digit, and have at most 64 letters, digits, dots, - and _",
    )
}

impl Change {
    fn comment(&self) -> String {
        self.options.comment.clone().unwrap_or_default()
    }

    /// Sends a request to a path below the plan. A dry run estimates the series of the plan's largest tenant.
    async fn send(
        &self,
        client: &ApiClient,
        method: Method,
        below: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<Response> {
        let key = &self.plan.key;
        let mut url = format!("{}/{below}", record_path(key.as_str()));
        if self.options.dry_run {
            let tenants = Listing::read(client).await?.tenants.into_values();
            let sending =
                tenants.filter(|it| it.plan.as_deref() == key.plan_name() && it.series.active > 0);
            if let Some(largest) = sending.max_by_key(|it| it.series.active) {
                url = path(&url, &[("for_tenant", &largest.tenant)])?;
            }
        }
        client
            .send(&self.options.request(&url).json(method, body)?)
            .await
    }
}

impl NamedChange {
    fn complete(&self, body: ChangeRequest) -> ChangeRequest {
        ChangeRequest {
            comment: self.change.comment(),
            name: self.name.clone(),
            ..body
        }
    }
}

impl Patch {
    async fn send(&self, client: &ApiClient, mut body: ChangeRequest) -> anyhow::Result<Response> {
        body.expires_in = self.expires_in.map(|time| format!("{}s", time.as_secs()));
        let (change, body) = (&self.change.change, self.change.complete(body));
        change.send(client, Method::PATCH, "overrides", &body).await
    }
}

impl Values {
    fn settings(&self) -> anyhow::Result<serde_json::Map<String, Value>> {
        Ok(patch_of_values(self.file.as_deref(), None, &self.assignments, "plans")?.0)
    }
}

fn table(response: &PlansResponse) -> String {
    if response.plans.is_empty() {
        return "There are no plans. \"spanmillctl plans create\" adds one.\n".to_owned();
    }
    let mut text = String::new();
    Table::of(response.plans.iter())
        .left("PLAN", |it| &it.plan)
        .left("DEFINED IN", |it| match (it.in_file, it.in_api) {
            (true, true) => "file and API",
            (true, false) => "file",
            (false, _) => "API",
        })
        .left("USED BY", |it| it.describe_tenants())
        .append_to(&mut text);
    text.trim_start().to_owned()
}

/// Formats the settings as JSON, which `--file` reads again.
fn settings_text(response: &OverridesResponse, is_in_file: bool) -> String {
    let mut text = format!("# {}, version {}\n", response.tenant, response.version);
    if is_in_file {
        text.push_str(
            "# The runtime file has this plan too. These values take precedence over it.\n",
        );
    }
    for setting in &response.expiring {
        let _ = writeln!(
            text,
            "# {} goes back at {}",
            printable(&setting.path),
            setting.expires_at
        );
    }
    let _ = writeln!(text, "{:#}", Value::from(response.settings.clone()));
    text
}
