//! `/api/v1/service-map`, `/api/v1/services`, `/api/v1/service` and `/api/v1/problems`: the recent
//! activity of a tenant's services, collected from all nodes of a cluster.

mod activity_response;

use std::time::Duration;

use api::problems::ProblemsResponse;
use api::services::{ServiceResponse, ServicesResponse};
use api::tenants::MissingNode;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::{Json, Router};
use diagnostics::{ActivityReport, InspectionReport};
use generator::Generator;
use model::TenantId;
use node::cluster::{Cluster, NodeResponse, gather, merge_responses};
use node::rpc::{Audience, Call, NodeMethod};
use serde::{Deserialize, Serialize};
use server::tenancy::TenantError;
use server::{Access, Tenancy};

use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;

/// Timeout for other nodes, so that a page appears within a second.
const PAGE_TIMEOUT: Duration = Duration::from_millis(900);

/// Asks for the activity of a tenant's services.
pub(crate) const ACTIVITY: Call<ActivityRequest, Option<ActivityReport>> =
    Call::new(NodeMethod::Activity, PAGE_TIMEOUT, |request| {
        Audience::Series(&request.tenant)
    });

/// Asks what happened to the spans of a service.
pub(crate) const INSPECT: Call<InspectionRequest, Option<InspectionReport>> =
    Call::new(NodeMethod::Inspect, PAGE_TIMEOUT, |request| {
        Audience::Series(&request.tenant)
    });

/// Reads the activity of services.
#[derive(Clone, Debug)]
pub struct Services {
    /// `None` on a distributor.
    pub generator: Option<Generator>,
    /// `None` outside a cluster.
    pub cluster: Option<Cluster>,
    /// Finds the tenant of a request.
    pub tenancy: Tenancy,
    /// The setting `ui.trace_url`.
    pub trace_url: String,
}

/// The request for the activity on another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ActivityRequest {
    pub(crate) tenant: String,
    /// Name of a service to return details about.
    #[serde(default)]
    detail: Option<String>,
    /// The only environment to report on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    environment: Option<String>,
}

/// The request for what happened to the spans of a service on another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct InspectionRequest {
    pub(crate) tenant: String,
    service: String,
    #[serde(default)]
    after_ms: i64,
}

/// The query for one service.
#[derive(Debug, Deserialize, schemars::JsonSchema)]
pub(crate) struct ServiceQuery {
    /// The name of the service.
    pub(crate) name: String,
    #[serde(flatten)]
    selection: EnvironmentQuery,
}

/// The query for one environment.
#[derive(Debug, Deserialize, schemars::JsonSchema)]
pub(crate) struct EnvironmentQuery {
    /// The only environment to report on, with `separate_environments`. Default: all.
    #[serde(default)]
    environment: String,
}

impl EnvironmentQuery {
    pub(crate) fn selected(&self) -> Option<&str> {
        Some(self.environment.as_str()).filter(|name| !name.is_empty())
    }
}

impl Services {
    /// Returns the routes.
    pub fn routes(self) -> Router {
        api_routes().router.with_state(self)
    }

    /// Returns the activity on this node; `None` if the tenant has sent no spans to it.
    pub(crate) fn local_report(&self, request: &ActivityRequest) -> Option<ActivityReport> {
        let tenant = TenantId::parse(&request.tenant).ok()?;
        self.generator.as_ref()?.activity(
            &tenant,
            request.environment.as_deref(),
            request.detail.as_deref(),
        )
    }

    async fn report(
        &self,
        tenant: &TenantId,
        environment: Option<&str>,
        detail: Option<&str>,
    ) -> (Option<ActivityReport>, Vec<MissingNode>) {
        let request = ActivityRequest {
            tenant: tenant.to_string(),
            detail: detail.map(str::to_owned),
            environment: environment.map(str::to_owned),
        };
        let own = async { self.local_report(&request) };
        let reports = gather(self.cluster.as_ref(), ACTIVITY, &request, own).await;
        Self::merge_reports(reports, ActivityReport::merge)
    }

    /// Returns what happened to the spans of a service on this node; `None` if the tenant has sent no
    /// spans to it.
    pub(crate) fn local_inspection(&self, request: &InspectionRequest) -> Option<InspectionReport> {
        let tenant = TenantId::parse(&request.tenant).ok()?;
        self.generator
            .as_ref()?
            .inspect(&tenant, &request.service, request.after_ms)
    }

    /// Returns what happened to the spans of a service on all nodes.
    pub(crate) async fn inspection(
        &self,
        tenant: &TenantId,
        service: &str,
        after_ms: i64,
    ) -> (Option<InspectionReport>, Vec<MissingNode>) {
        let request = InspectionRequest {
            tenant: tenant.to_string(),
            service: service.to_owned(),
            after_ms,
        };
        let own = async { self.local_inspection(&request) };
        let reports = gather(self.cluster.as_ref(), INSPECT, &request, own).await;
        Self::merge_reports(reports, InspectionReport::merge)
    }

    fn merge_reports<R>(
        reports: Vec<NodeResponse<Option<R>>>,
        merge: fn(&mut R, R),
    ) -> (Option<R>, Vec<MissingNode>) {
        let mut sum = None;
        let missing = merge_responses(reports, |_, report: Option<R>| {
            match (&mut sum, report) {
                (Some(sum), Some(report)) => merge(sum, report),
                (Some(_), None) => {}
                (None, report) => sum = report,
            }
            Ok(())
        });
        (sum, missing)
    }

    /// Returns all services of a tenant and the requests between them.
    pub(crate) async fn map(&self, tenant: &TenantId) -> ServicesResponse {
        self.map_in(tenant, None).await
    }

    /// Returns the same for one environment, or for all.
    pub(crate) async fn map_in(
        &self,
        tenant: &TenantId,
        environment: Option<&str>,
    ) -> ServicesResponse {
        let (report, missing) = self.report(tenant, environment, None).await;
        activity_response::services(tenant, report, missing)
    }

    /// Returns one service of a tenant; `None` if no node knows it.
    pub(crate) async fn one(
        &self,
        tenant: &TenantId,
        query: &ServiceQuery,
    ) -> Option<ServiceResponse> {
        let (environment, name) = (query.selection.selected(), &query.name);
        let (report, missing) = self.report(tenant, environment, Some(name)).await;
        activity_response::service(tenant, name, report?, missing, &self.trace_url)
    }

    /// Returns the tenant that a request names.
    pub(crate) fn tenant(&self, uri: &Uri, headers: &HeaderMap) -> Result<TenantId, Rejection> {
        let named = self.tenancy.named(uri, headers);
        let named = named.and_then(|named| named.ok_or(TenantError::Missing));
        named.map_err(|error| {
            Rejection::new(error.http_status(), format!("{error}, or add ?tenant="))
        })
    }
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Services> {
    ApiRoutes::new()
        .route(
            Operation::new::<ProblemsResponse>(
                "getProblems",
                "problems",
                Access::TenantReader,
                "The origins of problems",
            )
            .query::<EnvironmentQuery>()
            .errors(&[(404, "There is no verdict on this environment.")]),
            problems,
        )
        .route(
            Operation::new::<ServicesResponse>(
                "getServiceMap",
                "service-map",
                Access::TenantReader,
                "Services and their calls",
            )
            .query::<EnvironmentQuery>(),
            map,
        )
        .route(
            Operation::new::<ServicesResponse>(
                "listServices",
                "services",
                Access::TenantReader,
                "Services without their calls",
            )
            .query::<EnvironmentQuery>(),
            list,
        )
        .route(
            Operation::new::<ServiceResponse>(
                "getService",
                "service",
                Access::TenantReader,
                "One service in detail",
            )
            .query::<ServiceQuery>()
            .errors(&[(404, "The tenant has no service of this name.")]),
            one,
        )
}

async fn map(
    State(services): State<Services>,
    Query(query): Query<EnvironmentQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<ServicesResponse>, Rejection> {
    let tenant = services.tenant(&uri, &headers)?;
    Ok(Json(services.map_in(&tenant, query.selected()).await))
}

async fn list(
    services: State<Services>,
    query: Query<EnvironmentQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<ServicesResponse>, Rejection> {
    let mut response = map(services, query, uri, headers).await?;
    response.edges.clear();
    Ok(response)
}

async fn problems(
    services: State<Services>,
    query: Query<EnvironmentQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<ProblemsResponse>, Rejection> {
    let selected = query.selected().map(str::to_owned);
    let Json(response) = map(services, query, uri, headers).await?;
    // A check with a misspelled name must not pass for ever.
    if let Some(why) = selected.and_then(|name| response.verdict.unknown_environment(&name)) {
        return Err(Rejection::new(StatusCode::NOT_FOUND, why));
    }
    Ok(Json(ProblemsResponse {
        tenant: response.tenant,
        verdict: response.verdict,
        missing: response.missing,
    }))
}

async fn one(
    State(services): State<Services>,
    Query(query): Query<ServiceQuery>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<ServiceResponse>, Rejection> {
    let tenant = services.tenant(&uri, &headers)?;
    let why = "the tenant has no service of this name";
    let response = services.one(&tenant, &query).await.map(Json);
    response.ok_or_else(|| Rejection::new(StatusCode::NOT_FOUND, why))
}

#[cfg(test)]
mod tests;
