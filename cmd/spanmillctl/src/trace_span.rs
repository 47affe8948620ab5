//! `spanmillctl trace-span`: explains which series spans reach, or which rule discards them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, anyhow, ensure};
use api::accounts::TenantState;
use api::receivers::ReceiversResponse;
use api::tenants::{EffectiveSetting, TenantResponse};
use app::config::Loaded;
use app::{Options, StartError};
use distributor::TenantAttributes;
use distributor::config::{RequestTenantSource, TenantSourceConfig};
use distributor::conversion::zipkin;
use generator::explain::{ExplainRequest, Explanation, explain};
use model::TenantId;
use overrides::TenantConfig;

use self::by_attribute::{Assignment, ExplainedPart, Part};
use crate::api_client::{ApiClient, Request, is_forbidden};
use crate::text_table::progress;

mod by_attribute;
mod explanation_text;
mod input;

/// The notice for the spans of a tenant that the credential may not read.
const FORBIDDEN_NOTICE: &str = "This credential may not read the tenant's settings, so these spans are not explained. \
    If their client names its tenant by a header or a credential, add --tenant.";

/// Explains which series spans reach, or which rule discards them
///
/// The spans of the file pass through spanmill's processors, as the first spans of a new tenant.
/// Nothing is sent, and no running spanmill is needed. The reasons are those that spanmill counts
/// in /metrics. Settings and plans from `overrides set` apply only with --live. If tenants come from
/// a resource attribute and no --tenant is given, each span is explained in its own tenant.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// OTLP in protobuf or JSON, such as a file of the Collector's file exporter. Or the JSON of Zipkin or
    /// Jaeger. Or one span in JSON, with its `resource` as an extra field. `-` reads standard input
    file: PathBuf,

    /// The tenant whose settings apply, from the global option.
    #[arg(skip)]
    tenant: Option<TenantId>,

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

/// The spans to explain, and the configuration.
struct Input<'a> {
    args: &'a Args,
    loaded: Loaded,
    /// An OTLP request in protobuf.
    request: Vec<u8>,
    /// `None` if only the header names tenants.
    assignment: Option<Assignment>,
}

impl Args {
    /// Sets the tenant, if one is named.
    pub(crate) fn for_tenant(mut self, tenant: Option<&str>) -> anyhow::Result<Self> {
        if let Some(tenant) = tenant {
            self.tenant =
                Some(TenantId::parse(tenant).with_context(|| format!("tenant {tenant:?}"))?);
        }
        Ok(self)
    }
}

impl<'a> Input<'a> {
    /// Reads the files. `of_server` applies if the configuration takes no tenants from attributes.
    fn read(args: &'a Args, of_server: Option<TenantAttributes>) -> anyhow::Result<Self> {
        let options = Options {
            config_file: args.config_file.clone(),
            expand_env: args.expand_env,
            ..Options::default()
        };
        let loaded = app::load(&options);
        let of_file = loaded.as_ref().ok();
        let attributes =
            of_file.and_then(|it| TenantAttributes::new(&it.config.distributor.tenant));
        let attributes = attributes.or(of_server);
        let request = input::read(&args.file, zipkin_options(of_file, attributes.as_ref()))?;
        // The explanation reports a request that cannot be read.
        let assignment = attributes.and_then(|it| Assignment::new(&it, &request).ok());
        Ok(Self {
            args,
            loaded: loaded.map_err(invalid)?,
            request,
            assignment,
        })
    }

    /// Returns the spans by tenant; none if they all belong to a named or the only tenant.
    fn parts(&self) -> anyhow::Result<Vec<Part>> {
        match (&self.assignment, &self.args.tenant) {
            (Some(assignment), None) => Ok(assignment.parts(&self.request)?),
            _ => Ok(Vec::new()),
        }
    }

    /// Returns a tenant's settings by the files.
    fn configured(&self, tenant: &TenantId) -> anyhow::Result<Arc<TenantConfig>> {
        let own = self
            .args
            .own_settings
            .as_deref()
            .map(read_json)
            .transpose()?;
        let config = overrides::inspect_tenant(&self.loaded.overrides, tenant, own.as_deref());
        config.map_err(StartError::Config).map_err(invalid)
    }

    fn explain(
        &self,
        tenant: &TenantId,
        config: Arc<TenantConfig>,
        request: &[u8],
    ) -> anyhow::Result<Explanation> {
        let question = ExplainRequest {
            config,
            instance_label: self.loaded.config.instance_id().into(),
            tenant: tenant.clone(),
            request,
            now_unix_nanos: self.args.now,
            knows_shared_ids: true,
        };
        let file = self.args.file.display();
        let explanation = explain(&question).with_context(|| file.to_string())?;
        ensure!(!explanation.spans.is_empty(), "{file}: no spans");
        Ok(explanation)
    }

    /// Explains all spans as those of one tenant, and returns the text to print.
    fn whole_text(&self, tenant: &TenantId, config: Arc<TenantConfig>) -> anyhow::Result<String> {
        let mut explanation = self.explain(tenant, config, &self.request)?;
        if let Some(assignment) = &self.assignment {
            assignment.annotate_whole(tenant, &mut explanation);
        }
        match self.args.json {
            true => {
                let json = serde_json::to_string_pretty(&explanation);
                Ok(json.context("cannot write JSON")? + "\n")
            }
            false => Ok(explanation_text::explanation_text(&explanation)),
        }
    }

    /// Explains one tenant's spans. Without its settings, it only lists them.
    fn explain_part(
        &self,
        part: Part,
        config: Option<Arc<TenantConfig>>,
        notice: &str,
    ) -> anyhow::Result<ExplainedPart> {
        let tenant = part.tenant.clone().unwrap_or_else(TenantId::single);
        let has_settings = config.is_some();
        let mut explanation = self.explain(&tenant, config.unwrap_or_default(), &part.request)?;
        if !has_settings {
            explanation
                .spans
                .iter_mut()
                .for_each(by_attribute::forget_outcome);
        }
        let mut explained = ExplainedPart {
            tenant: part.tenant,
            notice: notice.to_owned(),
            explanation,
        };
        if let Some(assignment) = &self.assignment {
            assignment.annotate_part(&mut explained);
        }
        Ok(explained)
    }

    fn parts_text(&self, parts: &[ExplainedPart]) -> anyhow::Result<String> {
        match self.args.json {
            true => by_attribute::json(parts),
            false => Ok(by_attribute::text(parts)),
        }
    }
}

/// Runs the command and returns the text to print.
pub(crate) fn run(args: &Args) -> anyhow::Result<String> {
    let input = Input::read(args, None)?;
    if input.loaded.config.overrides.operator_api.enabled {
        progress(
            "warning: plans and settings from the API for operators are left out; add --live to use them",
        );
    }
    let parts = input.parts()?;
    if parts.is_empty() {
        let tenant = args.tenant.clone().unwrap_or_else(TenantId::single);
        return input.whole_text(&tenant, input.configured(&tenant)?);
    }
    ensure!(
        args.own_settings.is_none(),
        "--own-settings are those of one tenant: name it with --tenant"
    );
    let mut explained = Vec::new();
    for part in parts {
        let config = part.tenant.as_ref().map(|tenant| input.configured(tenant));
        explained.push(input.explain_part(part, config.transpose()?, "")?);
    }
    input.parts_text(&explained)
}

/// Runs the command with the settings of a server.
pub(crate) async fn run_live(args: &Args, client: &ApiClient) -> anyhow::Result<String> {
    let input = Input::read(args, attributes_of_server(client).await)?;
    let parts = input.parts()?;
    if parts.is_empty() {
        let tenant = client.tenant().await?;
        let (config, notice) = in_force(client, &tenant).await?;
        let gap = if notice.is_empty() { "" } else { "\n\n" };
        return Ok(format!(
            "{notice}{gap}{}",
            input.whole_text(&tenant, config)?
        ));
    }
    let mut explained = Vec::new();
    for part in parts {
        let (config, notice) = match &part.tenant {
            None => (None, ""),
            Some(tenant) => match in_force(client, tenant).await {
                Ok((config, notice)) => (Some(config), notice),
                Err(error) if is_forbidden(&error) => (None, FORBIDDEN_NOTICE),
                Err(error) => return Err(error),
            },
        };
        explained.push(input.explain_part(part, config, notice)?);
    }
    input.parts_text(&explained)
}

/// Returns the attributes by which a server finds tenants; `None` if it has none or does not tell.
async fn attributes_of_server(client: &ApiClient) -> Option<TenantAttributes> {
    // The response is the same for all tenants, but a credential for several has to name one.
    for path in [
        "/api/v1/receivers",
        "/api/v1/receivers?tenant=single-tenant",
    ] {
        if let Ok(response) = client.send(&Request::tenant(path)).await {
            let source = response.parse::<ReceiversResponse>().ok()?.tenant_source?;
            return TenantAttributes::new(&TenantSourceConfig {
                from: RequestTenantSource::Attribute,
                attributes: source.attributes,
                id: source.fallback.unwrap_or_default(),
                ..TenantSourceConfig::default()
            });
        }
    }
    None
}

/// Returns a tenant's settings in a server, and a notice if the server rejects its spans.
async fn in_force(
    client: &ApiClient,
    tenant: &TenantId,
) -> anyhow::Result<(Arc<TenantConfig>, &'static str)> {
    let request = Request::operator(&format!("/api/v1/tenants/{tenant}/settings"));
    let listed: Vec<EffectiveSetting> = client.send(&request).await?.parse()?;
    let config = overrides::config_in_force(&listed)
        .context("cannot read the server's settings; use the spanmillctl of its version")?;
    let request = Request::operator(&format!("/api/v1/tenants/{tenant}"));
    let status = client
        .send(&request)
        .await
        .and_then(|it| it.parse::<TenantResponse>());
    let notice = match status.map(|it| it.state) {
        Ok(TenantState::Active) => "",
        Ok(_) => "The tenant is suspended or deleted, so its spans are rejected. Otherwise:",
        Err(error) => {
            progress(&format!(
                "warning: the tenant's state is unknown: {error:#}"
            ));
            ""
        }
    };
    Ok((config.into(), notice))
}

fn invalid(error: StartError) -> anyhow::Error {
    anyhow!("{}", error.report())
}

/// Reads a file of JSON as editors and shells save it.
fn read_json(file: &Path) -> anyhow::Result<Vec<u8>> {
    let text = settings::read_text(file)?;
    let json = text.trim_start_matches('\u{feff}');
    serde_json::from_str::<serde::de::IgnoredAny>(json)
        .with_context(|| format!("{} is not JSON", file.display()))?;
    Ok(json.into())
}

/// Returns the options of the Zipkin receiver; the defaults without a valid configuration.
fn zipkin_options<'a>(
    loaded: Option<&Loaded>,
    attributes: Option<&'a TenantAttributes>,
) -> zipkin::Options<'a> {
    let receiver = loaded.and_then(|loaded| loaded.config.distributor.receivers.zipkin.as_ref());
    zipkin::Options {
        parse_string_tags: receiver.is_some_and(|receiver| receiver.parse_string_tags),
        resource_tags: attributes.map_or(&[], TenantAttributes::names),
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
