//! `spanmillctl trace-span`: explains which series spans reach, or which rule discards them.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, anyhow, ensure};
use api::accounts::TenantState;
use api::tenants::{EffectiveSetting, TenantResponse};
use app::config::Loaded;
use app::{Options, StartError};
use distributor::conversion::zipkin;
use generator::explain::{ExplainRequest, explain};
use model::TenantId;
use overrides::TenantConfig;

use crate::api_client::{ApiClient, Request};
use crate::text_table::progress;

mod explanation_text;
mod input;

/// Explains which series spans reach, or which rule discards them
///
/// The spans of the file pass through spanmill's processors, as the first spans of a new tenant.
/// Nothing is sent, and no running spanmill is needed. The reasons are those that spanmill counts
/// in /metrics. Settings and plans from `overrides set` apply only with --live.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// OTLP in protobuf or JSON, such as a file of the Collector's file exporter. Or the JSON of Zipkin or
    /// Jaeger. Or one span in JSON, with its `resource` as an extra field. `-` reads standard input
    file: PathBuf,

    /// The tenant whose settings apply, from the global option.
    #[arg(skip = TenantId::single())]
    tenant: TenantId,

    /// The configuration file. Its runtime file is read, too. Without this option, spanmill's
    /// defaults apply
    #[arg(long = "config.file", value_name = "FILE")]
    config_file: Option<PathBuf>,

    /// File with the tenant's own settings in JSON, as GET /api/overrides returns them
    #[arg(long, value_name = "FILE")]
    own_settings: Option<PathBuf>,

    /// Use the tenant's settings that are in force in a running spanmill, with those from both APIs
    #[arg(long, conflicts_with = "own_settings")]
    pub(crate) live: bool,

    /// Replace ${NAME} and ${NAME:-default} in both files by environment variables
    #[arg(long = "config.expand-env")]
    expand_env: bool,

    /// Time at which the spans arrive, such as 2026-01-31T12:00:00Z. By default, each arrives when
    /// it ends
    #[arg(long, value_name = "TIME", value_parser = unix_nanos)]
    now: Option<u64>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Args {
    /// Sets the tenant, if one is named.
    pub(crate) fn for_tenant(mut self, tenant: Option<&str>) -> anyhow::Result<Self> {
        if let Some(tenant) = tenant {
            self.tenant = TenantId::parse(tenant).with_context(|| format!("tenant {tenant:?}"))?;
        }
        Ok(self)
    }
}

/// Runs the command and returns the text to print.
pub(crate) fn run(args: &Args) -> anyhow::Result<String> {
    explain_with(args, None)
}

/// Runs the command with the settings of a server.
pub(crate) async fn run_live(mut args: Args, client: &ApiClient) -> anyhow::Result<String> {
    args.tenant = client.tenant().await?;
    let request = Request::operator(&format!("/api/v1/tenants/{}/settings", args.tenant));
    let listed: Vec<EffectiveSetting> = client.send(&request).await?.parse()?;
    let config = overrides::config_in_force(&listed)
        .context("cannot read the server's settings; use the spanmillctl of its version")?;
    let request = Request::operator(&format!("/api/v1/tenants/{}", args.tenant));
    let status = client
        .send(&request)
        .await
        .and_then(|it| it.parse::<TenantResponse>());
    let notice = match status.map(|it| it.state) {
        Ok(TenantState::Active) => "",
        Ok(_) => "The tenant is suspended or deleted, so its spans are rejected. Otherwise:\n\n",
        Err(error) => {
            progress(&format!(
                "warning: the tenant's state is unknown: {error:#}"
            ));
            ""
        }
    };
    Ok(notice.to_owned() + &explain_with(&args, Some(config))?)
}

/// Reads a file of JSON as editors and shells save it.
fn read_json(file: &Path) -> anyhow::Result<Vec<u8>> {
    let text = settings::read_text(file)?;
    let json = text.trim_start_matches('\u{feff}');
    serde_json::from_str::<serde::de::IgnoredAny>(json)
        .with_context(|| format!("{} is not JSON", file.display()))?;
    Ok(json.into())
}

fn explain_with(args: &Args, in_force: Option<TenantConfig>) -> anyhow::Result<String> {
    let options = Options {
        config_file: args.config_file.clone(),
        expand_env: args.expand_env,
        ..Options::default()
    };
    let loaded = app::load(&options);
    let request = input::read(&args.file, zipkin_options(loaded.as_ref().ok()))?;
    let own_settings = args.own_settings.as_deref().map(read_json).transpose()?;
    let invalid = |error: StartError| anyhow!("{}", error.report());
    let loaded = loaded.map_err(invalid)?;
    if in_force.is_none() && loaded.config.overrides.operator_api.enabled {
        progress(
            "warning: plans and settings from the API for operators are left out; add --live to use them",
        );
    }
    let config = match in_force {
        Some(config) => Ok(config.into()),
        None => overrides::inspect_tenant(&loaded.overrides, &args.tenant, own_settings.as_deref()),
    };
    let question = ExplainRequest {
        config: config.map_err(StartError::Config).map_err(invalid)?,
        instance_label: loaded.config.instance_id().into(),
        tenant: args.tenant.clone(),
        request: &request,
        now_unix_nanos: args.now,
        knows_shared_ids: true,
    };
    let explanation = explain(&question).with_context(|| args.file.display().to_string())?;
    ensure!(
        !explanation.spans.is_empty(),
        "{}: no spans",
        args.file.display()
    );
    match args.json {
        true => {
            let json = serde_json::to_string_pretty(&explanation);
            Ok(json.context("cannot write JSON")? + "\n")
        }
        false => Ok(explanation_text::explanation_text(&explanation)),
    }
}

/// Returns the options of the Zipkin receiver; the defaults without a valid configuration.
fn zipkin_options(loaded: Option<&Loaded>) -> zipkin::Options<'static> {
    let receiver = loaded.and_then(|loaded| loaded.config.distributor.receivers.zipkin.as_ref());
    zipkin::Options {
        parse_string_tags: receiver.is_some_and(|receiver| receiver.parse_string_tags),
        resource_tags: &[],
    }
}

fn unix_nanos(text: &str) -> Result<u64, String> {
    let time = humantime::parse_rfc3339_weak(text).map_err(|error| error.to_string())?;
    let since = time.duration_since(UNIX_EPOCH);
    let since = since.map_err(|_| "the time is before 1970".to_owned())?;
    // OTLP's times are nanoseconds since 1970 in 64 bits, which end in 2554.
    u64::try_from(since.as_nanos()).map_err(|_| "the time is after the year 2554".to_owned())
}

#[cfg(test)]
mod tests;
