//! `/api/v1/missing-service` explains why a service is missing from the metrics: what happened to
//! its spans, on all nodes of a cluster.

mod diagnosis;

use std::sync::Arc;

use api::missing_service::MissingServiceResponse;
use api::receivers::TenantSource;
use api::services::NodeKind;
use api::tenants::DiscardedSpans;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, Uri};
use axum::{Extension, Json, Router};
use distributor::{DistributorConfig, TenantAttributes};
use model::TenantId;
use overrides::{Overrides, Processor};
use serde::Deserialize;
use server::Access;
use server::authentication::{Permissions, Role};

use self::diagnosis::DiagnosisInput;
use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;
use crate::request_origin::IsOperator;
use crate::services_api::Services;
use crate::tenants::{Scope, Tenants, settings_of};

/// Explains what happened to the spans of a service.
#[derive(Clone, Debug)]
pub struct MissingServices {
    /// The activity of services.
    pub services: Services,
    /// `None` if the viewer may not see all tenants. The result then has no locations in
    /// configuration files and no rejected requests.
    pub tenants: Option<Tenants>,
    /// The settings of all tenants.
    pub overrides: Overrides,
    /// The attributes that name tenants; `None` if only the header does.
    pub tenant_source: Option<TenantSource>,
}

#[derive(Clone, Debug, Default, Deserialize, schemars::JsonSchema)]
pub(crate) struct MissingQuery {
    /// Name of the service; empty if none is selected.
    #[serde(default)]
    #[schemars(!default)]
    pub(crate) name: String,
    /// Start time in milliseconds since the Unix epoch. An older result is replaced by a new one.
    #[serde(default)]
    pub(crate) after: i64,
}

impl MissingServices {
    /// Returns the route.
    pub fn routes(self) -> Router {
        api_routes().router.with_state(self)
    }

    /// Returns the result so far. The first call for a service starts to record its spans.
    pub(crate) async fn inspect(
        &self,
        tenant: &TenantId,
        query: &MissingQuery,
        may_read_spans: bool,
        is_operator: bool,
    ) -> MissingServiceResponse {
        let (report, known, rejected) = tokio::join!(
            self.services.inspection(tenant, &query.name, query.after),
            self.services.map(tenant),
            self.rejected(tenant)
        );
        let (mut report, missing) = report;
        // An example is a span: its rules quote values that are in no label.
        if !may_read_spans && let Some(report) = &mut report {
            report.examples.clear();
        }
        let senders = known.services.into_iter();
        let senders = senders.filter(|service| service.kind == NodeKind::Service);
        let input = DiagnosisInput {
            tenant: tenant.to_string(),
            service: query.name.clone(),
            report,
            known: senders.map(|service| service.name).collect(),
            settings: settings_of(&self.overrides, tenant),
            shows_places: self.tenants.is_some() && is_operator,
            rejected,
            missing,
        };
        let mut response = input.diagnose();
        response.tenant_source.clone_from(&self.tenant_source);
        let config = self.overrides.for_tenant(tenant);
        for finding in &mut response.findings {
            let is_forbidden = Processor::ALL
                .into_iter()
                .any(|it| finding.processor == it.name() && !config.allows(it));
            if is_forbidden && finding.reason == "processor_off" {
                finding.advice = ui::frame::NOT_IN_PLAN.to_owned();
                finding.settings.clear();
            }
        }
        response
    }

    /// Returns the tenant's spans that distributors rejected.
    async fn rejected(&self, tenant: &TenantId) -> Vec<DiscardedSpans> {
        let Some(tenants) = &self.tenants else {
            return Vec::new();
        };
        let described = tenants.describe(tenant, Scope::Cluster).await;
        let discards = described.map(|tenant| tenant.discards).unwrap_or_default();
        let discards = discards.into_iter();
        discards
            .filter(|of| of.stage == "distributor" && of.spans > 0)
            .collect()
    }
}

/// Returns the attributes that name tenants; `None` if only the header does.
pub fn tenant_source(config: &DistributorConfig) -> Option<TenantSource> {
    let attributes = TenantAttributes::new(&config.tenant)?;
    Some(TenantSource {
        attributes: attributes.names().to_vec(),
        fallback: attributes.fallback().map(TenantId::to_string),
    })
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<MissingServices> {
    ApiRoutes::new().route(
        Operation::new::<MissingServiceResponse>(
            "inspectService",
            "missing-service",
            Access::TenantReader,
            "Watch a service's spans, and get the result so far",
        )
        .query::<MissingQuery>(),
        missing_service,
    )
}

async fn missing_service(
    State(missing): State<MissingServices>,
    Query(query): Query<MissingQuery>,
    permissions: Option<Extension<Arc<Permissions>>>,
    IsOperator(is_operator): IsOperator,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<MissingServiceResponse>, Rejection> {
    let tenant = missing.services.tenant(&uri, &headers)?;
    if query.name.is_empty() {
        return Err(Rejection::bad_request("add ?name= with a service.name"));
    }
    let may_read_spans = permissions.is_none_or(|permissions| permissions.has(Role::Spans));
    Ok(Json(
        missing
            .inspect(&tenant, &query, may_read_spans, is_operator)
            .await,
    ))
}

#[cfg(test)]
mod tests;
