//! Estimates the series that a processor would add for a tenant, on all its generators.
//!
//! If the estimate cannot be derived from existing series, each generator runs the processor for a
//! while without publishing its series (a trial).

use std::time::Duration;

use api::tenants::{EnableProcessorEstimate, MissingNode, TrialSummary};
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use generator::{AddedSeries, ProcessorEstimate, ProcessorEstimateError, Trial, TrialResult};
use model::TenantId;
use node::cluster::{Cluster, NodeResponse, ask_others, gather, merge_responses};
use node::rpc::{Audience, Call, NodeMethod};
use overrides::Processor;
use registry::{MetricSurvey, Survey};
use scheduler::JobClass;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::merge_nodes::merge_survey;
use super::{Tenants, cardinality_response};
use crate::rejection::Rejection;
use crate::tenant_jobs::OPERATORS;

/// The time that a trial may take beyond its duration.
pub(super) const TRIAL_MARGIN: Duration = Duration::from_secs(10);

/// Asks for the estimate of a processor.
pub(crate) const TRY_PROCESSOR: Call<TrialRequest, NodeEstimate> =
    Call::new(NodeMethod::Trial, TRIAL_MARGIN, |request| {
        Audience::Series(&request.tenant)
    });

/// Few trials run at a time, because each costs pushes as much CPU time as the processor itself. The time limit is for
/// the start: a trial then moves its deadline.
pub(super) const TRIAL: JobClass = JobClass {
    name: "trial",
    time_limit: Duration::from_secs(5),
    time_limit_name: "the time limit of trials",
    max_running: 4,
    max_running_per_tenant: 4,
    niceness: 0,
    is_background: false,
};

/// The request to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TrialRequest {
    tenant: String,
    processor: Processor,
    /// Duration of a trial, if one is needed, in milliseconds.
    for_ms: u64,
}

/// The result on one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NodeEstimate {
    /// The estimate follows from existing series.
    Known {
        label_sets: u64,
        /// Names of the metrics, and series per label set.
        metrics: Vec<(String, u64)>,
    },
    /// The processor ran for a while.
    Tried {
        trial: TrialSummary,
        /// Cardinality survey of its series, in base64.
        survey: String,
    },
    /// There is no estimate.
    Refused(Rejection),
}

/// The merged results of several nodes.
#[derive(Debug, Default)]
struct TrialResults {
    known: Vec<AddedSeries>,
    trial: Option<TrialSummary>,
    survey: Option<Survey>,
    /// The first rejection by a node that knows the tenant.
    rejection: Option<Rejection>,
}

impl TrialRequest {
    /// Creates a request. `duration` applies if a trial is needed.
    pub(super) fn new(tenant: &TenantId, processor: Processor, duration: Duration) -> Self {
        Self {
            tenant: tenant.to_string(),
            processor,
            for_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        }
    }

    fn duration(&self) -> Duration {
        Duration::from_millis(self.for_ms)
    }
}

impl Tenants {
    /// Handles [`NodeMethod::Trial`]. Cancel-safe: the trial ends if this is canceled.
    pub(crate) async fn local_estimate(&self, request: TrialRequest) -> NodeEstimate {
        let tenants = self.clone();
        let work = async move { tenants.run_here(&request).await };
        let Ok(job) = self.scheduler.start(OPERATORS, TRIAL, work).await else {
            let why = "too many processor trials are running; try again later";
            return NodeEstimate::Refused(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, why));
        };
        let estimate = job
            .result()
            .await
            .unwrap_or_else(|reason| Err(reason.into()));
        estimate.unwrap_or_else(NodeEstimate::Refused)
    }

    /// Estimates the series on this node or on all nodes of a cluster. Also returns the nodes that the
    /// estimate does not include. Cancel-safe: trials end if this is canceled.
    pub(super) async fn estimate_processor(
        &self,
        cluster: Option<&Cluster>,
        request: &TrialRequest,
        limit: usize,
    ) -> Result<(EnableProcessorEstimate, Vec<MissingNode>), Rejection> {
        let call = TRY_PROCESSOR.extended_by(request.duration());
        // In a cluster, it is no problem that this node is not a generator.
        let estimates = if cluster.is_some() && self.generator.is_none() {
            ask_others(cluster, call, request).await
        } else {
            gather(cluster, call, request, self.local_estimate(request.clone())).await
        };
        TrialResults::merge(estimates, request.processor, limit)
    }

    async fn run_here(&self, request: &TrialRequest) -> Result<NodeEstimate, Rejection> {
        scheduler::restart_deadline(request.duration().saturating_add(TRIAL_MARGIN));
        let Some(generator) = &self.generator else {
            let why = "processors can only be tried on generators: ask a generator, or the whole \
                       cluster";
            return Err(Rejection::bad_request(why));
        };
        let tenant = TenantId::parse(&request.tenant)?;
        match generator.estimate_processor(&tenant, request.processor)? {
            ProcessorEstimate::Known(AddedSeries {
                metrics,
                label_sets,
            }) => {
                let metrics = metrics.into_iter();
                Ok(NodeEstimate::Known {
                    label_sets,
                    metrics: metrics.map(|metric| (metric.name, metric.series)).collect(),
                })
            }
            ProcessorEstimate::Trial(trial) => {
                let (trial, result, _) = finish(trial, request.duration()).await;
                Ok(NodeEstimate::Tried {
                    trial,
                    survey: STANDARD.encode(result.survey.encode()),
                })
            }
        }
    }
}

/// Lets a trial run for a duration. Also returns its survey at half time.
pub(super) async fn finish(
    trial: Trial,
    duration: Duration,
) -> (TrialSummary, TrialResult, Survey) {
    sleep(duration / 2).await;
    let (half, half_survey) = (trial.so_far(), trial.survey());
    sleep(duration / 2).await;
    let tried = trial.finish();
    let summary = TrialSummary {
        seconds: duration.as_secs_f64(),
        spans: tried.spans,
        series_at_half_time: half.series,
        waiting_spans: tried.waiting_spans,
    };
    (summary, tried, half_survey)
}

/// Adds the trial of another node.
pub(super) fn add_summary(sum: &mut TrialSummary, trial: TrialSummary) {
    sum.seconds = sum.seconds.max(trial.seconds);
    sum.spans += trial.spans;
    sum.series_at_half_time += trial.series_at_half_time;
    sum.waiting_spans += trial.waiting_spans;
}

impl TrialResults {
    /// Merges the results of several nodes. Also returns the nodes that the estimate does not
    /// include. Takes some milliseconds.
    fn merge(
        estimates: Vec<NodeResponse<NodeEstimate>>,
        processor: Processor,
        limit: usize,
    ) -> Result<(EnableProcessorEstimate, Vec<MissingNode>), Rejection> {
        let mut sum = Self::default();
        let missing = merge_responses(estimates, |_, estimate| sum.add(estimate));
        Ok((sum.finish(processor, limit)?, missing))
    }

    fn add(&mut self, estimate: NodeEstimate) -> Result<(), String> {
        match estimate {
            NodeEstimate::Known {
                label_sets,
                metrics,
            } => {
                let metrics = metrics.into_iter();
                let metrics = metrics.map(|(name, series)| MetricSurvey { name, series });
                let metrics: Vec<_> = metrics.collect();
                let mut known = self.known.iter_mut();
                match known.find(|known| known.metrics == metrics) {
                    Some(known) => known.label_sets += label_sets,
                    None => self.known.push(AddedSeries {
                        metrics,
                        label_sets,
                    }),
                }
            }
            NodeEstimate::Tried { trial, survey } => {
                merge_survey(&mut self.survey, &survey)?;
                add_summary(self.trial.get_or_insert_default(), trial);
            }
            // The node has no data of the tenant, so nothing is missing.
            NodeEstimate::Refused(Rejection { status: 404, .. }) => {}
            NodeEstimate::Refused(rejection) => {
                let why = rejection.why.clone();
                self.rejection.get_or_insert(rejection);
                return Err(why);
            }
        }
        Ok(())
    }

    fn finish(
        self,
        processor: Processor,
        limit: usize,
    ) -> Result<EnableProcessorEstimate, Rejection> {
        let mut response = match (self.trial, &self.survey) {
            (Some(trial), Some(survey)) => {
                cardinality_response::trial_estimate(processor, survey, trial, limit)
            }
            _ if self.known.is_empty() => {
                return Err(self.rejection.unwrap_or_else(Rejection::unknown_tenant));
            }
            _ => EnableProcessorEstimate {
                processor: processor.to_string(),
                known: true,
                ..EnableProcessorEstimate::default()
            },
        };
        for known in &self.known {
            let family = cardinality_response::known_family(known);
            response.series += family.series;
            response.label_sets += family.label_sets;
            response.families.push(family);
        }
        Ok(response)
    }
}

impl From<ProcessorEstimateError> for Rejection {
    fn from(error: ProcessorEstimateError) -> Self {
        let status = match error {
            ProcessorEstimateError::UnknownTenant => return Self::unknown_tenant(),
            ProcessorEstimateError::On { .. } | ProcessorEstimateError::NoSeries { .. } => {
                StatusCode::BAD_REQUEST
            }
            ProcessorEstimateError::Busy => StatusCode::CONFLICT,
        };
        Self::new(status, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(node: &str, response: Result<NodeEstimate, &str>) -> NodeResponse<NodeEstimate> {
        NodeResponse {
            node: node.into(),
            response: response.map_err(str::to_owned),
        }
    }

    fn known(label_sets: u64) -> NodeEstimate {
        NodeEstimate::Known {
            label_sets,
            metrics: vec![("a_total".to_owned(), 1), ("a_seconds".to_owned(), 4)],
        }
    }

    fn tried(spans: u64) -> NodeEstimate {
        let survey = Survey {
            nodes: 1,
            ..Survey::default()
        };
        NodeEstimate::Tried {
            trial: TrialSummary {
                seconds: 0.5,
                spans,
                series_at_half_time: 2 * spans,
                waiting_spans: 3,
            },
            survey: STANDARD.encode(survey.encode()),
        }
    }

    fn rejected(status: StatusCode, why: &str) -> NodeEstimate {
        NodeEstimate::Refused(Rejection::new(status, why))
    }

    #[test]
    fn merges_the_estimates_of_nodes_and_names_the_missing_ones() {
        let estimates = vec![
            response("g1", Ok(known(2))),
            response("g2", Ok(known(3))),
            response("g3", Err("the node is not reachable")),
            response("g4", Ok(rejected(StatusCode::CONFLICT, "busy"))),
            response("g5", Ok(NodeEstimate::Refused(Rejection::unknown_tenant()))),
            response("g6", Ok(tried(5))),
            response("g7", Ok(tried(6))),
        ];
        let (response, missing) = TrialResults::merge(estimates, Processor::HostInfo, 20).unwrap();
        assert_eq!((response.label_sets, response.series), (5, 25));
        assert!(!response.known);
        let trial = TrialSummary {
            seconds: 0.5,
            spans: 11,
            series_at_half_time: 22,
            waiting_spans: 6,
        };
        assert_eq!(response.trial, Some(trial));
        let missing: Vec<_> = missing.into_iter().map(|one| (one.node, one.why)).collect();
        let named = |node: &str, why: &str| (node.to_owned(), why.to_owned());
        assert_eq!(
            missing,
            [
                named("g3", "the node is not reachable"),
                named("g4", "busy")
            ]
        );
    }

    #[test]
    fn without_estimates_the_first_rejection_is_the_response() {
        let on = rejected(StatusCode::BAD_REQUEST, "it is on");
        for (estimates, want) in [
            (vec![], 404),
            (
                vec![response(
                    "g1",
                    Ok(NodeEstimate::Refused(Rejection::unknown_tenant())),
                )],
                404,
            ),
            (
                vec![
                    response("g1", Ok(on.clone())),
                    response("g2", Err("silent")),
                ],
                400,
            ),
        ] {
            let response = TrialResults::merge(estimates, Processor::HostInfo, 20);
            assert_eq!(response.unwrap_err().status, want);
        }
    }
}
