//! The options that commands share: the server, the tenant and the output format.

use anyhow::ensure;
use model::TenantId;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api_client::Response;

/// The server and the tenant of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "Server and tenant")]
pub(crate) struct Target {
    /// URL of spanmill's HTTP API or admin listener; either works [env: SPANMILL_URL] [default:
    /// 127.0.0.1 with port 3200 or 3201]
    #[arg(long, global = true)]
    pub(crate) url: Option<String>,

    /// The tenant. Can be left out if there is only one [env: SPANMILL_TENANT]
    #[arg(long, global = true)]
    pub(crate) tenant: Option<String>,
}

/// The short form of `--tenant`, for commands without another argument.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TenantArgument {
    /// Short for --tenant TENANT
    #[arg(id = "tenant_argument", value_name = "TENANT", value_parser = TenantId::parse)]
    tenant: Option<TenantId>,
}

/// The output format.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Output {
    /// Print the response of spanmill as JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

impl Target {
    /// Takes the tenant of an argument, and rejects one that contradicts `--tenant`.
    pub(crate) fn add_argument(&mut self, argument: &TenantArgument) -> anyhow::Result<()> {
        if let Some(tenant) = &argument.tenant {
            let named = self.tenant.get_or_insert_with(|| tenant.to_string());
            ensure!(
                named == tenant.as_str(),
                "the command names two tenants, {named:?} and \"{tenant}\": remove one, or see --help \
                 for subcommands"
            );
        }
        Ok(())
    }
}

impl Output {
    /// Formats a response: as indented JSON with `--json`, otherwise by `text`.
    pub(crate) fn format<T: DeserializeOwned>(
        self,
        response: &Response,
        text: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<String> {
        if self.json {
            return Ok(format!("{:#}\n", response.parse::<Value>()?));
        }
        Ok(text(&response.parse()?))
    }
}

/// Returns a `--tenant` that the help leaves out, for commands that reject it. It replaces the global
/// option because it has the same id, and its value still arrives in [`Target`].
pub(crate) fn hidden_tenant() -> clap::Arg {
    clap::Arg::new("tenant")
        .long("tenant")
        .global(true)
        .hide(true)
}

/// Returns an environment variable without spaces around it. An empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}
