//! `/api/v1/changes`: the recent changes of all tenants.

use api::changes::{ChangesResponse, DEFAULT_LIMIT, MAX_LIMIT};
use axum::Json;
use axum::extract::{Query, State};
use scheduler::JobClass;
use schemars::JsonSchema;
use serde::Deserialize;
use server::Access;

use super::{CHANGE, OperatorApi, enabled};
use crate::api_routes::errors::API_OFF;
use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;
use crate::tenant_jobs::OPERATORS;

/// The list has to work under overload, because it names the change to undo.
const LIST: JobClass = JobClass {
    name: "recent-changes",
    ..CHANGE
};

/// The query of the list.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ChangesQuery {
    /// The number of entries, from 1 to 200. Default: 30.
    pub(crate) limit: Option<usize>,
    /// Whether to list only named changes and their undos.
    pub(crate) named: bool,
}

impl ChangesQuery {
    /// Returns the list.
    pub(crate) async fn list(self, api: Option<OperatorApi>) -> Result<ChangesResponse, Rejection> {
        let (api, limit) = (enabled(api)?, self.limit.unwrap_or(DEFAULT_LIMIT));
        if !(1..=MAX_LIMIT).contains(&limit) {
            let why = format!("limit must be from 1 to {MAX_LIMIT}");
            return Err(Rejection::bad_request(why));
        }
        let work = Box::pin(async move { api.layer.recent_changes(limit, self.named).await });
        Ok(api.scheduler.run(OPERATORS, LIST, work).await??)
    }
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Option<OperatorApi>> {
    ApiRoutes::new().route(
        Operation::new::<ChangesResponse>(
            "listChanges",
            "changes",
            Access::Staff,
            "The recent changes of all tenants",
        )
        .query::<ChangesQuery>()
        .errors(&[API_OFF]),
        list,
    )
}

async fn list(
    State(api): State<Option<OperatorApi>>,
    Query(query): Query<ChangesQuery>,
) -> Result<Json<ChangesResponse>, Rejection> {
    Ok(Json(query.list(api).await?))
}
