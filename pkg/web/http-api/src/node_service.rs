//! The server of `/spanmill.v1.Node/...`: passes each call of another node to its component.

use deletion::{ALLOW_TENANT, DELETE_TENANT, DELETIONS, NEW_DELETIONS, TenantDeletionService};
use node::rpc::{CallRoutes, Encoded, QUERY_SPANS};
use query_api::span_queries::SpanQueries;
use scheduler::{JobClass, Scheduler, Stopped};
use serde::Serialize;
use server::request_job::status_of;
use server::{DeclaredRouter, NodeAuthentication};
use tonic::Status;

use crate::log_level::{LOG_LEVELS, LogLevels};
use crate::services_api::{ACTIVITY, INSPECT, Services};
use crate::tenant_jobs::OPERATORS;
use crate::tenants::attention_list::ATTENTION;
use crate::tenants::attributes::ATTRIBUTES;
use crate::tenants::cardinality::SURVEY_SERIES;
use crate::tenants::change_preview::COMPARE_SETTINGS;
use crate::tenants::kafka_status::KAFKA;
use crate::tenants::processor_trial::TRY_PROCESSOR;
use crate::tenants::{STANDINGS, STATUSES, Tenants};

/// A part of another node's page. In the class of pages, two nodes could fill it and wait for each other. The caller
/// waits less than a second for some parts, so they have the priority of pushes.
const PAGE_PART: JobClass = JobClass {
    name: "page-part",
    niceness: 0,
    ..JobClass::REQUEST
};

/// Handles calls from other nodes.
#[derive(Clone, Debug)]
pub struct NodeService {
    /// Deletes tenants.
    pub deletion: TenantDeletionService,
    /// The status of tenants.
    pub tenants: Tenants,
    /// The activity of services.
    pub services: Services,
    /// Queries over recent spans.
    pub queries: SpanQueries,
    /// The log level of this process.
    pub log_levels: LogLevels,
    /// Runs the jobs.
    pub scheduler: Scheduler,
}

impl NodeService {
    /// Returns the routes for the internal listener.
    pub fn routes(
        self,
        authentication: NodeAuthentication,
        max_message_bytes: usize,
    ) -> DeclaredRouter {
        CallRoutes::new(self, authentication, max_message_bytes)
            .serve(DELETE_TENANT, |node, command| async move {
                Encoded::json(&node.deletion.delete_for_node(&command).await?)
            })
            .serve(ALLOW_TENANT, |node, command| async move {
                Encoded::json(&node.deletion.apply_command(&command).await?)
            })
            .serve(DELETIONS, |node, ()| async move {
                Encoded::json(&node.deletion.applied_commands())
            })
            .serve(NEW_DELETIONS, |node, known| async move {
                Encoded::json(&node.deletion.new_commands(&known))
            })
            .serve(STANDINGS, |node, request| async move {
                let keys = move || node.tenants.local_sort_keys(&request);
                respond(&node.scheduler, OPERATORS, keys).await
            })
            .serve(STATUSES, |node, names| async move {
                // Each page of a tenant asks for its status, which must not fill the queue of operators.
                let owner = match names.as_slice() {
                    [tenant] => tenant.clone(),
                    _ => OPERATORS.to_owned(),
                };
                let statuses = move || node.tenants.local_statuses(&names);
                respond(&node.scheduler, &owner, statuses).await
            })
            .serve(ATTENTION, |node, query| async move {
                let items = move || node.tenants.local_attention(query);
                respond(&node.scheduler, OPERATORS, items).await
            })
            .serve(KAFKA, |node, ()| async move {
                let status = move || node.tenants.local_kafka_status();
                respond(&node.scheduler, OPERATORS, status).await
            })
            .serve(LOG_LEVELS, |node, change| async move {
                Encoded::json(&node.log_levels.apply(change))
            })
            .serve(SURVEY_SERIES, |node, request| async move {
                Encoded::json(&node.tenants.local_survey(request).await.map_err(stopped)?)
            })
            .serve(TRY_PROCESSOR, |node, request| async move {
                Encoded::json(&node.tenants.local_estimate(request).await)
            })
            .serve(COMPARE_SETTINGS, |node, request| async move {
                Encoded::json(&node.tenants.local_comparison(request).await)
            })
            .serve(ATTRIBUTES, |node, tenant| async move {
                let owner = tenant.clone();
                let sample = move || node.tenants.local_attributes(&tenant);
                respond(&node.scheduler, &owner, sample).await
            })
            .serve(ACTIVITY, |node, request| async move {
                let tenant = request.tenant.clone();
                let report = move || node.services.local_report(&request);
                respond(&node.scheduler, &tenant, report).await
            })
            .serve(INSPECT, |node, request| async move {
                let tenant = request.tenant.clone();
                let report = move || node.services.local_inspection(&request);
                respond(&node.scheduler, &tenant, report).await
            })
            .serve(QUERY_SPANS, |node, question| async move {
                node.queries.answer_node(question).await.map(Encoded::from)
            })
            .finish()
    }
}

/// Computes and serializes a response in a job.
async fn respond<T: Serialize + 'static>(
    scheduler: &Scheduler,
    tenant: &str,
    compute: impl FnOnce() -> T + Send + 'static,
) -> Result<Encoded<T>, Status> {
    let work = async move {
        let response = compute();
        scheduler::checkpoint().map_err(stopped)?;
        Encoded::json(&response)
    };
    scheduler
        .run(tenant, PAGE_PART, work)
        .await
        .map_err(stopped)?
}

fn stopped(reason: Stopped) -> Status {
    Status::new(status_of(reason).1, reason.to_string())
}
