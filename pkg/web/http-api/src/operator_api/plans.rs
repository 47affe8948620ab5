//! `/api/v1/plans`: lists plans, and changes them with the handlers for the settings of tenants.

use std::time::Duration;

use api::overrides::{
    ChangeRequest, ChangeResponse, HistoryResponse, OverridesResponse, Preview, RollbackRequest,
    UndoRequest,
};
use api::plans::{DeletePlanRequest, PlansResponse};
use axum::Json;
use axum::extract::State;
use model::TenantId;
use server::Access;
use tenant_store::{DryRun, OperatorChange, OperatorOverrides};

use super::{CHANGE, ChangeQuery, OperatorApi, change, enabled, history, show};
use crate::api_routes::errors::{API_OFF, OTHER_VERSION, STORE_FULL, TOO_LARGE};
use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;
use crate::request_origin::IsOperator;
use crate::tenant_jobs::OPERATORS;

const UNKNOWN_PLAN: (u16, &str) = (404, "There is no such plan, or the API is off.");

const CONFLICT: (u16, &str) = (
    409,
    "A node is not upgraded, another change has this name, or the plan exists already or would be removed while in use.",
);

impl OperatorApi {
    /// Returns the stored settings for a change, which they reject if a node would ignore its plan.
    pub(crate) fn layer_for_change(&self) -> OperatorOverrides {
        self.layer
            .with_nodes_without_plans(self.tenants.nodes_without_plans())
    }

    /// Adds to the dry run of a plan its estimated effect on one tenant.
    pub(super) async fn preview_plan(
        &self,
        key: &TenantId,
        mut dry_run: DryRun,
        sample: Option<TenantId>,
        duration: Duration,
    ) -> Result<ChangeResponse, Rejection> {
        let Some(tenant) = sample else {
            let summary = vec!["No series are estimated, because that needs a tenant of the plan that sends spans.".to_owned()];
            dry_run.response.preview = Some(Preview {
                summary,
                ..Preview::default()
            });
            return Ok(dry_run.response);
        };
        let overrides = self.tenants.overrides.clone();
        if overrides.plan_of(&tenant).as_deref() != key.plan_name() {
            return Err(Rejection::bad_request(
                "for_tenant must be a tenant that has this plan",
            ));
        }
        let (layer, id) = (dry_run.layer.clone(), tenant.clone());
        let work = async move { layer.config(&overrides, &id) };
        dry_run.config = self.scheduler.run(OPERATORS, CHANGE, work).await??;
        let preview = self
            .tenants
            .preview(&tenant, dry_run, duration, IsOperator(true));
        let mut response = Box::pin(preview).await;
        if let Some(preview) = &mut response.preview {
            preview
                .summary
                .insert(0, format!("The estimate is for the tenant {tenant}."));
        }
        Ok(response)
    }
}

/// Returns the key of a plan in the store.
pub(crate) fn key_of(name: &str) -> Result<TenantId, Rejection> {
    let why = "the name of a plan must begin with a letter or digit, and have at most 64 letters, digits, dots, - and _";
    TenantId::of_plan(name).ok_or_else(|| Rejection::bad_request(why))
}

pub(super) fn deletion(
    DeletePlanRequest {
        comment,
        name,
        extends,
    }: DeletePlanRequest,
) -> OperatorChange {
    OperatorChange::DeletePlan(ChangeRequest {
        comment,
        name,
        extends,
        ..ChangeRequest::default()
    })
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Option<OperatorApi>> {
    ApiRoutes::new()
        .route(
            Operation::new::<PlansResponse>(
                "listPlans",
                "plans",
                Access::Staff,
                "The plans of the runtime file and of the API",
            )
            .errors(&[API_OFF]),
            list,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "createPlan",
                "plans/{plan}/create",
                Access::Admin,
                "Create a plan",
            )
            .query::<ChangeQuery>()
            .body::<ChangeRequest>("POST")
            .errors(&[API_OFF, CONFLICT, OTHER_VERSION, TOO_LARGE, STORE_FULL]),
            change,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "deletePlan",
                "plans/{plan}/delete",
                Access::Admin,
                "Delete a plan that no tenant has",
            )
            .query::<ChangeQuery>()
            .body::<DeletePlanRequest>("POST")
            .errors(&[UNKNOWN_PLAN, CONFLICT, OTHER_VERSION]),
            change,
        )
        .route(
            Operation::new::<OverridesResponse>(
                "getPlan",
                "plans/{plan}/overrides",
                Access::Staff,
                "The settings that the API has for a plan",
            )
            .errors(&[API_OFF]),
            show,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "changePlan",
                "plans/{plan}/overrides",
                Access::Admin,
                "Change some settings of a plan",
            )
            .query::<ChangeQuery>()
            .body::<ChangeRequest>("PATCH")
            .errors(&[UNKNOWN_PLAN, CONFLICT, OTHER_VERSION, TOO_LARGE, STORE_FULL]),
            change,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "replacePlan",
                "plans/{plan}/overrides",
                Access::Admin,
                "Replace all settings that the API has for a plan",
            )
            .query::<ChangeQuery>()
            .body::<ChangeRequest>("PUT")
            .errors(&[
                UNKNOWN_PLAN,
                CONFLICT,
                OTHER_VERSION,
                TOO_LARGE,
                (428, "`If-Match` is missing."),
                STORE_FULL,
            ]),
            change,
        )
        .route(
            Operation::new::<HistoryResponse>(
                "getPlanHistory",
                "plans/{plan}/overrides/history",
                Access::Staff,
                "The changes of a plan",
            )
            .errors(&[API_OFF]),
            history,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "rollBackPlan",
                "plans/{plan}/overrides/rollback",
                Access::Admin,
                "Go back to an earlier version of a plan",
            )
            .query::<ChangeQuery>()
            .body::<RollbackRequest>("POST")
            .errors(&[
                (404, "The version is not in the history, or the API is off."),
                CONFLICT,
                OTHER_VERSION,
            ]),
            change,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "undoPlanChange",
                "plans/{plan}/overrides/undo",
                Access::Admin,
                "Undo a named change of a plan, and keep later ones",
            )
            .query::<ChangeQuery>()
            .body::<UndoRequest>("POST")
            .errors(&[API_OFF, CONFLICT, OTHER_VERSION]),
            change,
        )
}

async fn list(State(api): State<Option<OperatorApi>>) -> Result<Json<PlansResponse>, Rejection> {
    let OperatorApi {
        layer, scheduler, ..
    } = enabled(api)?;
    let work = async move { layer.plans() };
    Ok(Json(scheduler.run(OPERATORS, CHANGE, work).await?))
}
