//! `/api/v1/usage` and `/api/v1/tenants/{tenant}/usage`: the usage of a month, for invoices.

use api::usage::{TenantUsageResponse, UsageResponse};
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use model::TenantId;
use schemars::JsonSchema;
use serde::Deserialize;
use server::Access;
use telemetry::error_chain;
use tenant_store::{Month, UsageStore};

use super::OperatorApi;
use crate::api_routes::errors::API_OFF;
use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;
use crate::request_origin::IsOperator;

/// The query of a tenant's report.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct UsageQuery {
    /// The month in UTC, such as `2026-01`: the current one, which is the default, or one of the 13 before.
    pub(crate) month: String,
}

/// The query of the report of all tenants.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ReportQuery {
    /// The month in UTC, such as `2026-01`. Default: the current one.
    month: String,
    /// Whether to add the tenants that had an account or settings in the month, but no usage.
    include_idle: bool,
}

/// The query of its page.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PageQuery {
    month: String,
    include_idle: bool,
    sort: String,
    page: usize,
}

impl OperatorApi {
    /// Returns the months whose usage is kept, the current one first.
    pub(crate) fn months(&self) -> Vec<String> {
        let months = self.usage.this_month().and_earlier();
        months.map(|it| it.to_string()).collect()
    }
}

impl UsageQuery {
    fn resolve<'a>(
        &self,
        api: Option<&'a OperatorApi>,
    ) -> Result<(&'a UsageStore, Month), Rejection> {
        let why = "usage is not stored; set overrides.operator_api.enabled";
        let store = &api
            .ok_or_else(|| Rejection::new(StatusCode::NOT_FOUND, why))?
            .usage;
        let month = match self.month.as_str() {
            "" => store.this_month(),
            text => Month::parse(text)
                .ok_or_else(|| Rejection::bad_request("month must have the form 2026-01"))?,
        };
        Ok((store, month))
    }

    /// Returns the days of one tenant. The tenant may see the errors. Only `with_former` includes the days before
    /// a deleted id was allowed again, which can be those of another customer.
    pub(crate) async fn days(
        &self,
        api: Option<&OperatorApi>,
        tenant: &TenantId,
        with_former: bool,
    ) -> Result<TenantUsageResponse, Rejection> {
        let (store, month) = self.resolve(api)?;
        // This bounds the cache, and the requests to the store that a tenant can cause.
        if !store.is_recent(month) {
            return Err(Rejection::bad_request(
                "month must be the current one or one of the 13 before",
            ));
        }
        let since_ms = api
            .filter(|_| !with_former)
            .map_or(0, |api| api.tenants.usage_since_ms(tenant));
        let days = store.of_tenant(tenant, month, since_ms).await;
        days.map_err(|_| {
            Rejection::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "cannot read usage; try again later",
            )
        })
    }
}

impl ReportQuery {
    /// Returns the usage of all tenants. Errors include that of the store, which only operators may see.
    async fn report(self, api: Option<&OperatorApi>) -> Result<UsageResponse, Rejection> {
        let (store, month) = UsageQuery { month: self.month }.resolve(api)?;
        let report = store.report(month, self.include_idle).await;
        report.map_err(|error| Rejection::new(StatusCode::SERVICE_UNAVAILABLE, error_chain(&error)))
    }
}

impl PageQuery {
    /// Returns the usage of all tenants, and the part of it to show.
    pub(crate) async fn report(
        self,
        api: Option<&OperatorApi>,
    ) -> Result<(UsageResponse, ui::usage::View), Rejection> {
        let Self {
            month,
            include_idle,
            sort,
            page,
        } = self;
        let report = ReportQuery {
            month,
            include_idle,
        }
        .report(api)
        .await?;
        let months = api.into_iter().flat_map(OperatorApi::months).collect();
        Ok((
            report,
            ui::usage::View {
                sort,
                page,
                include_idle,
                months,
            },
        ))
    }
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Option<OperatorApi>> {
    ApiRoutes::new()
        .route(
            Operation::new::<UsageResponse>(
                "getUsage",
                "usage",
                Access::Staff,
                "The usage of all tenants in a month",
            )
            .query::<ReportQuery>()
            .errors(&[API_OFF]),
            json,
        )
        .route(
            Operation::new::<String>(
                "getUsageCsv",
                "usage.csv",
                Access::Staff,
                "The usage of all tenants in a month, as CSV",
            )
            .query::<ReportQuery>()
            .errors(&[API_OFF]),
            csv,
        )
        .route(
            Operation::new::<TenantUsageResponse>(
                "getTenantUsage",
                "tenants/{tenant}/usage",
                Access::TenantOrStaff,
                "A tenant's usage on each day of a month",
            )
            .query::<UsageQuery>()
            .errors(&[API_OFF]),
            of_tenant,
        )
}

async fn json(
    State(api): State<Option<OperatorApi>>,
    Query(query): Query<ReportQuery>,
) -> Result<Json<UsageResponse>, Rejection> {
    query.report(api.as_ref()).await.map(Json)
}

async fn csv(
    State(api): State<Option<OperatorApi>>,
    Query(query): Query<ReportQuery>,
) -> Result<Response, Rejection> {
    let report = query.report(api.as_ref()).await?;
    let file = format!("attachment; filename=usage-{}.csv", report.month);
    let headers = [
        (CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (CONTENT_DISPOSITION, file),
    ];
    Ok((headers, report.to_csv()).into_response())
}

async fn of_tenant(
    State(api): State<Option<OperatorApi>>,
    Path(tenant): Path<String>,
    IsOperator(is_operator): IsOperator,
    Query(query): Query<UsageQuery>,
) -> Result<Json<TenantUsageResponse>, Rejection> {
    let tenant = TenantId::parse(&tenant)?;
    query
        .days(api.as_ref(), &tenant, is_operator)
        .await
        .map(Json)
}
