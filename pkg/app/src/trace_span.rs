//! Explains which metrics a configuration generates from given spans of a tenant.

use distributor::conversion::zipkin;
use generator::explain::{ExplainError, ExplainRequest, Explanation, explain};
use model::TenantId;

use crate::config::Options;
use crate::error::StartError;
use crate::run::load;

/// The reason why spans cannot be explained.
#[derive(Debug, thiserror::Error)]
pub enum TraceSpanError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] StartError),
    /// The request with the spans is rejected as a whole.
    #[error("the spans")]
    Spans(#[from] ExplainError),
}

/// Explains rule by rule what happens to each span of an OTLP request in protobuf. It assumes a
/// process with this configuration that has not received any spans of the tenant before.
///
/// `own_settings` is what the tenant set itself, as JSON from `/api/overrides`. `now_unix_nanos` is
/// when the spans arrive; with `None`, each arrives when it ends.
///
/// # Errors
///
/// All problems of the configuration, the runtime file and the tenant's own settings, or an invalid
/// request.
pub fn trace_span(
    options: &Options,
    tenant: TenantId,
    own_settings: Option<&[u8]>,
    request: &[u8],
    now_unix_nanos: Option<u64>,
) -> Result<Explanation, TraceSpanError> {
    let loaded = load(options)?;
    let config = loaded.overrides.tenant_config(&tenant, own_settings);
    let question = ExplainRequest {
        config: config.map_err(StartError::Config)?,
        instance_label: loaded.config.instance_id().into(),
        tenant,
        request,
        now_unix_nanos,
        knows_shared_ids: true,
    };
    Ok(explain(&question)?)
}

/// Returns the options with which a process with this configuration converts Zipkin's spans. They are the
/// defaults if the configuration is invalid, which [`trace_span`] reports.
pub fn zipkin_options(options: &Options) -> zipkin::Options {
    let receivers = load(options).map(|loaded| loaded.config.distributor.receivers);
    let receiver = receivers.ok().and_then(|receivers| receivers.zipkin);
    zipkin::Options {
        parse_string_tags: receiver.is_some_and(|receiver| receiver.parse_string_tags),
    }
}
