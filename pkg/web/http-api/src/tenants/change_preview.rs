//! Previews a change of a tenant's settings by an A/B trial: for a while, each generator counts the tenant's
//! spans with the present and with the new settings, without publishing either.

mod label_growth;
mod series_estimate;
mod summary;

use std::collections::BTreeSet;
use std::time::Duration;

use api::overrides::{ChangeResponse, Preview, SeriesEstimate};
use api::tenants::{MissingNode, TrialSummary};
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::TenantId;
use node::cluster::{gather, merge_responses};
use node::rpc::{Audience, Call, NodeMethod};
use overrides::{HistogramMode, TenantConfig};
use registry::{Limits, Survey};
use scheduler::JobClass;
use serde::{Deserialize, Serialize};
use tenant_store::{DryRun, ProposedLayer};

use self::series_estimate::{Comparison, Replaced};
use super::Tenants;
use super::billing::Samples;
use super::cardinality::{MAX_TRIAL_DURATION, SurveyRequest};
use super::merge_nodes::merge_survey;
use super::processor_trial::{TRIAL, TRIAL_MARGIN, add_summary, finish};
use crate::attention::limits::{LIMITS, Proposal};
use crate::rejection::Rejection;
use crate::request_origin::IsOperator;
use crate::settings_view::is_for_operators;
use crate::tenant_jobs::OPERATORS;

/// Asks for a trial of other settings.
pub(crate) const COMPARE_SETTINGS: Call<ComparisonRequest, Result<NodeComparison, Rejection>> =
    Call::new(NodeMethod::CompareSettings, TRIAL_MARGIN, |request| {
        Audience::Series(&request.tenant)
    });

/// Timeout for other nodes to report the present traffic.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(3);

/// A trial that a tenant asks for. It takes none of the operators' places.
const OWN_TRIAL: JobClass = JobClass {
    name: "own-trial",
    max_running: 1,
    max_running_per_tenant: 1,
    niceness: JobClass::REQUEST.niceness,
    ..TRIAL
};

/// The request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ComparisonRequest {
    tenant: String,
    proposed: ProposedLayer,
    /// Duration of the trial in milliseconds.
    for_ms: u64,
    /// Whether the tenant itself asks.
    #[serde(default)]
    is_own: bool,
}

/// The result on one node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeComparison {
    trial: TrialSummary,
    /// The surveys with the present and with the new settings, in base64.
    before: String,
    after: String,
    #[serde(default)]
    growing_labels: BTreeSet<String>,
    /// The samples with the new settings; absent from version 0.3.0.
    #[serde(default)]
    samples: Option<Samples>,
}

impl Tenants {
    /// Adds the estimated effect to a valid change. Cancel-safe: trials end if this is canceled.
    pub(crate) async fn preview(
        &self,
        tenant: &TenantId,
        dry_run: DryRun,
        duration: Duration,
        IsOperator(is_operator): IsOperator,
    ) -> ChangeResponse {
        let (next, mut response) = (&*dry_run.config, dry_run.response);
        response
            .in_force
            .retain(|it| is_operator || !is_for_operators(&it.path));
        let now = self.overrides.for_tenant(tenant);
        let mut missing = Vec::new();
        let request = ComparisonRequest {
            tenant: tenant.to_string(),
            proposed: dry_run.layer,
            is_own: !is_operator,
            for_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        };
        let estimate = self
            .estimate_change(tenant, request, &now, next, &mut missing)
            .await;
        // Errors of the server and the list of missing data name the operator's nodes.
        let estimate = estimate.map_err(|rejection| match rejection.status {
            500.. if !is_operator => "the service is busy; try again".to_owned(),
            _ => rejection.why,
        });
        let hides_missing = !is_operator && !std::mem::take(&mut missing).is_empty();
        let mut summary = summary::sentences(&now, next, &estimate, &missing);
        summary.extend(hides_missing.then(|| {
            "Some of your data is missing from this preview. Try again later.".to_owned()
        }));
        let limits = generator::limits(next);
        if estimate.is_err() && limits != generator::limits(&now) {
            summary.extend(self.effect_of_limits(tenant, limits).await);
        }
        let preview = Preview {
            summary,
            series_limit: limits.max_active_series,
            estimate: estimate.ok().map(|(estimate, _)| estimate),
            missing,
        };
        response
            .warnings
            .extend(self.preview_warnings(tenant, next, &preview).await);
        response.preview = Some(preview);
        response
    }

    /// Returns the warnings of a preview: limits that would reject the present traffic, and lost and growing labels.
    async fn preview_warnings(
        &self,
        tenant: &TenantId,
        next: &TenantConfig,
        preview: &Preview,
    ) -> Vec<String> {
        let status = Box::pin(self.describe_any(tenant, TRAFFIC_TIMEOUT)).await;
        let now = self.overrides.for_tenant(tenant);
        let distributors = self.cluster.as_ref().map_or(1.0, |cluster| {
            cluster.ring.live_distributors().max(1) as f64
        });
        let proposal = Proposal {
            status: &status,
            now: &now,
            next,
            distributors,
        };
        let labels = preview
            .estimate
            .iter()
            .flat_map(|estimate| &estimate.growing_labels);
        let growing = labels.map(|label| format!("The label {label} keeps getting new values. If it is an id, its series will reach any limit. A longer trial shows whether the growth ends."));
        let lost = preview.estimate.iter().flat_map(|it| &it.lost_labels);
        let lost = lost.map(|label| {
            format!("Metrics lose the label {label}. Queries and alerts that use it stop working.")
        });
        LIMITS
            .iter()
            .filter_map(|limit| (limit.preview)(&proposal))
            .chain(lost)
            .chain(growing)
            .collect()
    }

    /// Returns the estimate, and the number of label sets after the change.
    async fn estimate_change(
        &self,
        tenant: &TenantId,
        request: ComparisonRequest,
        now: &TenantConfig,
        next: &TenantConfig,
        missing: &mut Vec<MissingNode>,
    ) -> Result<(SeriesEstimate, u64), Rejection> {
        let (mut comparison, mut tried, is_own) = (None, Some(Samples::default()), request.is_own);
        if shape_of_series(now) != shape_of_series(next) {
            let (found, samples) = self.compare_on_all_nodes(request, missing).await?;
            (comparison, tried) = (Some(found), samples);
        }
        let dropped = comparison
            .as_ref()
            .map(Comparison::dropped_labels)
            .unwrap_or_default();
        let mut survey = SurveyRequest::new(tenant, dropped);
        survey.is_own = is_own;
        let (live, samples) = self
            .survey_all(self.cluster.as_ref(), survey, missing)
            .await?;
        let (mut estimate, label_sets) = series_estimate::estimate(
            &live,
            comparison.as_ref(),
            replaced_series(now, next),
            generator::limits(next),
        );
        if let Some((samples, tried)) = samples.zip(tried) {
            let by_metric = series_estimate::label_sets_by_metric(&live, comparison.as_ref());
            let after = samples.after_change(&tried, by_metric, [now, next]);
            estimate.bill = Some(samples.bill(now));
            estimate.bill_after = Some(after.bill(next));
            estimate.savings = after.savings(next, None);
        }
        Ok((estimate, label_sets))
    }

    /// Describes the present series that `limits` would end. This needs no trial.
    async fn effect_of_limits(&self, tenant: &TenantId, limits: Limits) -> Option<String> {
        let (request, mut missing) = (SurveyRequest::new(tenant, Vec::new()), Vec::new());
        let (live, _) = self
            .survey_all(self.cluster.as_ref(), request, &mut missing)
            .await
            .ok()?;
        let (estimate, label_sets) =
            series_estimate::estimate(&live, None, Replaced::Nothing, limits);
        let sentence = summary::ending_at_limit(&estimate, label_sets, limits)?;
        Some(format!(
            "Without the other changes, the limit has this effect. {sentence}"
        ))
    }

    /// Returns the result of a trial, and its samples with the new settings if any node has counted them.
    async fn compare_on_all_nodes(
        &self,
        request: ComparisonRequest,
        missing: &mut Vec<MissingNode>,
    ) -> Result<(Comparison, Option<Samples>), Rejection> {
        let call = COMPARE_SETTINGS.extended_by(Duration::from_millis(request.for_ms));
        let own = self.local_comparison(request.clone());
        let results = gather(self.cluster.as_ref(), call, &request, own).await;
        let (mut before, mut after, mut trial) = (None, None, TrialSummary::default());
        let (mut growing_labels, mut samples) = (BTreeSet::new(), None::<Samples>);
        *missing = merge_responses(results, |_, result| match result {
            Ok(part) => {
                add_summary(&mut trial, part.trial);
                growing_labels.extend(part.growing_labels);
                if let Some(more) = part.samples {
                    samples.get_or_insert_default().merge(more);
                }
                merge_survey(&mut before, &part.before).and(merge_survey(&mut after, &part.after))
            }
            // The node has no data of the tenant, so nothing is missing.
            Err(Rejection { status: 404, .. }) => Ok(()),
            Err(rejection) => Err(rejection.why),
        });
        let why = match before.zip(after) {
            Some((before, after)) if trial.spans > 0 => {
                let comparison = Comparison {
                    before,
                    after,
                    trial,
                    growing_labels,
                };
                return Ok((comparison, samples));
            }
            _ if !missing.is_empty() => "no generator with spans of the tenant could run the trial",
            Some(_) => "the tenant sent no spans during the trial; try a longer one",
            None => return Err(Rejection::unknown_tenant()),
        };
        Err(Rejection::new(StatusCode::CONFLICT, why))
    }

    /// Handles [`NodeMethod::CompareSettings`]. Cancel-safe: the trial ends if this is canceled.
    pub(crate) async fn local_comparison(
        &self,
        request: ComparisonRequest,
    ) -> Result<NodeComparison, Rejection> {
        let generator = self
            .generator
            .clone()
            .ok_or_else(Rejection::unknown_tenant)?;
        let overrides = self.overrides.clone();
        let (owner, class) = if request.is_own {
            (request.tenant.clone(), OWN_TRIAL)
        } else {
            (OPERATORS.to_owned(), TRIAL)
        };
        let work = async move {
            let duration = Duration::from_millis(request.for_ms).min(MAX_TRIAL_DURATION);
            scheduler::restart_deadline(duration + TRIAL_MARGIN);
            let tenant = TenantId::parse(&request.tenant)?;
            let config = request.proposed.config(&overrides, &tenant)?;
            let (trial, result, half) =
                finish(generator.compare_settings(&tenant, &config)?, duration).await;
            let encode = |survey: Survey| STANDARD.encode(survey.encode());
            let control = result.control.unwrap_or_default();
            Ok(NodeComparison {
                growing_labels: label_growth::growing_labels(
                    &control,
                    &half,
                    &result.survey,
                    trial.spans,
                ),
                trial,
                before: encode(control),
                after: encode(result.survey),
                samples: Some(result.samples.into()),
            })
        };
        self.scheduler.run(&owner, class, work).await?
    }
}

/// Returns the settings that decide which series a span counts in.
fn shape_of_series(config: &TenantConfig) -> impl PartialEq {
    let registry = &config.registry;
    (
        (
            config.compatibility,
            config.processors,
            &config.processor.queries,
        ),
        config.series_settings(),
        (
            registry.max_label_name_length,
            registry.max_label_value_length,
            config.max_cardinality_per_label,
        ),
        (
            config.generate_native_histograms,
            config.span_name_sanitization,
            config.separate_environments,
            config.separate_namespaces,
        ),
    )
}

fn replaced_series(now: &TenantConfig, next: &TenantConfig) -> Replaced {
    let modes = [now, next].map(|config| config.generate_native_histograms);
    if common_labels(now) != common_labels(next) {
        Replaced::All
    } else if modes.contains(&HistogramMode::Classic) && modes.contains(&HistogramMode::Native) {
        Replaced::Histograms
    } else {
        Replaced::Nothing
    }
}

/// Returns the settings that add labels to all series.
fn common_labels(config: &TenantConfig) -> impl PartialEq {
    let registry = &config.registry;
    (
        &registry.external_labels,
        &registry.inject_tenant_id_as,
        &registry.instance_label_name,
    )
}
