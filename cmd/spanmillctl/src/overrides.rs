//! `spanmillctl overrides`: shows and changes the settings of a tenant.

use std::process::ExitCode;

use api::overrides::ChangeRequest;

use crate::api_client::{ApiClient, Request};
use crate::options::{Output, TenantArgument};

mod change;
pub(crate) mod change_text;
mod later_changes;
mod merge_patch;
pub(crate) mod plans;
mod report;
mod rollout;
mod selection;
mod settings_table;
mod symptoms;
mod tenants_file;
mod typed_settings;

pub(crate) use self::report::some_of;

/// The exit code of `diff` after an error, because 1 means that there are differences.
const DIFF_FAILURE: u8 = 2;

/// Shows and changes the settings of a tenant
///
/// Without a subcommand, lists the settings with their values and sources. Changes need the setting
/// overrides.operator_api.enabled, and the role admin for all tenants.
#[derive(Clone, Debug, clap::Args)]
#[command(disable_help_subcommand = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    #[command(flatten)]
    pub(crate) tenant: TenantArgument,

    /// Also list the settings that have their built-in default
    #[arg(long)]
    all: bool,

    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Command {
    Set(change::Set),
    Unset(change::Unset),
    /// Adds items to a list of one tenant or of many, and keeps the other items, also those of a plan
    Add(change::Items),
    /// Removes items from a list of one tenant or of many, and keeps the other items, also those of a plan
    Remove(change::Items),
    /// Lists the changes through the API, newest first
    History,
    Rollback(change::Rollback),
    Undo(change::Undo),
    /// Shows what `apply` would change. Exits with 0 if nothing, with 1 otherwise, and with 2 after an error
    Diff(tenants_file::Args),
    /// Creates the plans and tenants of a file, and gives them its settings
    Apply(tenants_file::Args),
}

impl Args {
    /// Returns the exit code after an error.
    pub(crate) fn failure(&self) -> ExitCode {
        match self.command {
            Some(Command::Diff(_)) => DIFF_FAILURE.into(),
            _ => ExitCode::FAILURE,
        }
    }

    /// Returns whether the command selects its tenants itself.
    pub(crate) fn is_for_many(&self) -> bool {
        match &self.command {
            Some(Command::Set(set)) => set.options.rollout.selection.is_given(),
            Some(Command::Unset(unset)) => unset.options.rollout.selection.is_given(),
            Some(Command::Add(items) | Command::Remove(items)) => {
                items.options.rollout.selection.is_given()
            }
            Some(Command::Undo(undo)) => undo.selection.is_given(),
            Some(Command::Diff(_) | Command::Apply(_)) => true,
            Some(Command::History | Command::Rollback(_)) | None => false,
        }
    }
}

/// Runs the command, and returns the text to print and the exit code.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<(String, ExitCode)> {
    let output = args.output;
    let path = async || anyhow::Ok(change::overrides_path(client.tenant().await?.as_str()));
    let text = match &args.command {
        None => {
            let tenant = client.tenant().await?;
            let request = Request::operator(&format!("/status/overrides/{tenant}?format=json"));
            output.format(&client.send(&request).await?, |settings| {
                settings_table::text(settings, args.all)
            })
        }
        Some(Command::History) => {
            let request = Request::operator(&format!("{}/history", path().await?));
            output.format(&client.send(&request).await?, change_text::history)
        }
        Some(Command::Rollback(rollback)) => {
            let request = rollback.request(&path().await?)?;
            output.format(&client.send(&request).await?, change_text::result)
        }
        Some(Command::Set(set)) => {
            let body = ChangeRequest {
                settings: set.patch()?.0,
                ..ChangeRequest::default()
            };
            return set.options.run(body, client, output).await;
        }
        Some(Command::Unset(unset)) => {
            let body = ChangeRequest {
                settings: unset.patch()?.0,
                ..ChangeRequest::default()
            };
            return unset.options.run(body, client, output).await;
        }
        Some(Command::Add(items)) => {
            let body = ChangeRequest {
                add: items.patch()?.0,
                ..ChangeRequest::default()
            };
            return items.options.run(body, client, output).await;
        }
        Some(Command::Remove(items)) => {
            let body = ChangeRequest {
                remove: items.patch()?.0,
                ..ChangeRequest::default()
            };
            return items.options.run(body, client, output).await;
        }
        Some(Command::Undo(undo)) => return undo.run(client).await?.finish(output),
        Some(Command::Apply(file)) => return file.apply(client).await?.finish(output),
        Some(Command::Diff(file)) => {
            let report = file.diff(client).await?;
            let code = if report.is_incomplete {
                DIFF_FAILURE
            } else {
                u8::from(!report.results.is_empty())
            };
            return Ok((report.finish(output)?.0, code.into()));
        }
    };
    Ok((text?, ExitCode::SUCCESS))
}
