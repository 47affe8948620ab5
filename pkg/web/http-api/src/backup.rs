//! `/api/v1/backup`: export and import of the store, one part in each request. Only on the admin listener, because
//! an import can delete tenants.

use api::backup::{BackupIndex, BackupPart, ImportResponse};
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::StatusCode;
use axum::{Json, Router};
use deletion::TenantDeletionService;
use document_store::StoreError;
use model::TenantId;
use overrides::UserOverridesError;
use schemars::JsonSchema;
use serde::Deserialize;
use server::Access;

use crate::api_routes::errors::{API_OFF, NOT_JSON, STORE_FULL, TOO_LARGE};
use crate::api_routes::{ApiRoutes, Operation};
use crate::operator_api::{CHANGE, OperatorApi, enabled, plans};
use crate::rejection::Rejection;
use crate::request_origin::{RequestOrigin, role_of};
use crate::tenant_jobs::OPERATORS;

/// Maximum length of a part in bytes. The usage of 100,000 tenants in a month has about 180 MB.
const MAX_PART_BYTES: usize = 256 << 20;

type Components = (Option<OperatorApi>, TenantDeletionService);

/// The query of an export.
#[derive(Debug, Deserialize, JsonSchema)]
struct ExportQuery {
    /// The name of the part in the index.
    name: String,
}

/// The query of an import.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ImportQuery {
    /// Whether to only validate the part and compare it with the store.
    dry_run: bool,
    /// A tenant that was deleted by mistake. Its own part then allows it again, and restores it without tokens. Of a
    /// part with usage, only this tenant's is imported.
    restore_tenant: Option<String>,
    /// Confirms that no other customer has had `restore_tenant`, although its id was allowed again after the backup.
    same_customer: bool,
    /// Whether to reject a part with settings that are invalid here, instead of importing it without them.
    require_valid: bool,
}

enum PartName {
    /// The id of a tenant, or the key of a plan.
    Tenant(TenantId),
    Usage(String),
}

impl ImportQuery {
    fn check_settings(&self, response: &ImportResponse) -> Result<(), Rejection> {
        match response.invalid_settings.first() {
            Some(why) if self.require_valid => Err(Rejection::bad_request(why)),
            _ => Ok(()),
        }
    }
}

impl PartName {
    fn parse(name: &str) -> Result<Self, Rejection> {
        match name.split_once('/') {
            Some(("tenant", id)) => Ok(Self::Tenant(TenantId::parse(id)?)),
            Some(("plan", name)) => Ok(Self::Tenant(plans::key_of(name)?)),
            Some(("usage", date)) => Ok(Self::Usage(date.to_owned())),
            _ => Err(Rejection::bad_request(
                "name must be plan/NAME, tenant/ID or usage/DATE",
            )),
        }
    }
}

/// Returns the routes. Without `api`, they respond that the API is disabled.
pub fn routes(api: Option<OperatorApi>, deletion: TenantDeletionService) -> Router {
    api_routes()
        .router
        .layer(DefaultBodyLimit::max(MAX_PART_BYTES))
        .with_state((api, deletion))
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Components> {
    ApiRoutes::new()
        .route(
            Operation::new::<BackupIndex>(
                "listBackupParts",
                "backup",
                Access::Admin,
                "The parts of a backup",
            )
            .errors(&[API_OFF])
            .admin_only(),
            index,
        )
        .route(
            Operation::new::<BackupPart>(
                "exportBackupPart",
                "backup/part",
                Access::Admin,
                "Export a part of a backup",
            )
            .query::<ExportQuery>()
            .errors(&[API_OFF])
            .admin_only(),
            export,
        )
        .route(
            Operation::new::<ImportResponse>(
                "importBackupPart",
                "backup/part",
                Access::Admin,
                "Import a part of a backup",
            )
            .query::<ImportQuery>()
            .body::<BackupPart>("POST")
            .errors(&[
                API_OFF,
                (409, "The deletion in the part cannot be applied."),
                TOO_LARGE,
                NOT_JSON,
                STORE_FULL,
            ])
            .admin_only(),
            import,
        )
}

async fn index(
    State((api, deletion)): State<Components>,
    origin: RequestOrigin,
) -> Result<Json<BackupIndex>, Rejection> {
    let api = enabled(api)?;
    let mut tenants = api.layer.stored_tenants().await.map_err(unavailable)?;
    let deleted = deletion.exchange_tombstones().await.map_err(unavailable)?;
    let dates = api.usage.stored_dates().await.map_err(unavailable)?;
    tenants.extend(deleted.keys().filter_map(|id| TenantId::parse(id).ok()));
    // Plans come first, because an import needs them for their tenants.
    let plans = tenants.iter().filter_map(TenantId::plan_name);
    let mut parts = Vec::from_iter(plans.map(|name| format!("plan/{name}")));
    tenants.retain(|it| it.plan_name().is_none());
    parts.extend(tenants.iter().map(|id| format!("tenant/{id}")));
    parts.extend(dates.iter().map(|date| format!("usage/{date}")));
    tracing::info!(
        credential = origin.credential(),
        peer = origin.peer(),
        "an operator began to export a backup"
    );
    Ok(Json(BackupIndex { parts }))
}

async fn export(
    State((api, deletion)): State<Components>,
    Query(ExportQuery { name }): Query<ExportQuery>,
) -> Result<Json<BackupPart>, Rejection> {
    let api = enabled(api)?;
    let (tombstone, content) = match PartName::parse(&name)? {
        // The tombstone is read first, so that the record of a former customer never gets a later readmission.
        PartName::Tenant(tenant) => (
            deletion.tombstone(&tenant).await.map_err(unavailable)?,
            api.layer.export(&tenant).await?,
        ),
        PartName::Usage(date) => (
            Default::default(),
            api.usage.export(&date).await.map_err(usage_failed)?,
        ),
    };
    Ok(Json(BackupPart {
        name,
        content,
        deleted_ms: tombstone.deleted_ms,
        allowed_ms: tombstone.allowed_ms,
    }))
}

async fn import(
    State((api, deletion)): State<Components>,
    Query(query): Query<ImportQuery>,
    origin: RequestOrigin,
    Json(part): Json<BackupPart>,
) -> Result<Json<ImportResponse>, Rejection> {
    let (api, name) = (enabled(api)?, part.name.clone());
    let restored = query.restore_tenant.as_deref().map(TenantId::parse);
    let (restored, dry_run) = (restored.transpose()?, query.dry_run);
    let response = match PartName::parse(&name)? {
        PartName::Tenant(tenant) if restored.as_ref() == Some(&tenant) => {
            Box::pin(restore(&api, &deletion, &tenant, part, &query, &origin)).await?
        }
        PartName::Tenant(_) if restored.is_some() => {
            return Err(Rejection::bad_request(
                "the part is not that of restore_tenant",
            ));
        }
        PartName::Tenant(tenant) => {
            Box::pin(import_tenant(
                &api, &deletion, &tenant, part, &query, &origin,
            ))
            .await?
        }
        PartName::Usage(date) => {
            let usage = api.usage.clone();
            let work = async move {
                usage
                    .import(&date, &part.content, restored.as_ref(), dry_run)
                    .await
            };
            let imported = api.scheduler.run(OPERATORS, CHANGE, work).await?;
            ImportResponse {
                is_changed: imported.map_err(|error| match error {
                    UserOverridesError::Unavailable(error) => usage_failed(error),
                    error => error.into(),
                })?,
                ..ImportResponse::default()
            }
        }
    };
    if response.is_changed && !dry_run {
        tracing::info!(
            part = name,
            credential = origin.credential(),
            peer = origin.peer(),
            "an operator imported a part of a backup"
        );
    }
    Ok(Json(response))
}

async fn import_tenant(
    api: &OperatorApi,
    deletion: &TenantDeletionService,
    tenant: &TenantId,
    part: BackupPart,
    query: &ImportQuery,
    origin: &RequestOrigin,
) -> Result<ImportResponse, Rejection> {
    let known = deletion.tombstone(tenant).await.map_err(unavailable)?;
    let (layer, id) = (api.layer_for_change(), tenant.clone());
    let work = Box::pin(async move { layer.plan_import(&id, &part, known).await });
    let mut plan = api.scheduler.run(OPERATORS, CHANGE, work).await??;
    // Anyone can write a part with the hash of a token of their choice.
    if let Some(role) = plan.roles.iter().find(|role| !origin.has(role_of(**role))) {
        let why = format!(
            "only a credential with the role {} can import a token with that role",
            role.name()
        );
        return Err(Rejection::new(StatusCode::FORBIDDEN, why));
    }
    if !deletion.accepts(plan.tombstone) {
        let why = "cannot apply the deletion of this tenant; set multitenancy_enabled, and check the clock of this node";
        return Err(Rejection::new(StatusCode::CONFLICT, why));
    }
    query.check_settings(&plan.response)?;
    if !query.dry_run {
        // An import has several writes, and one that fails or is canceled keeps the earlier ones.
        if plan.response.is_changed {
            tracing::info!(
                %tenant,
                credential = origin.credential(),
                peer = origin.peer(),
                "importing a tenant from a backup"
            );
        }
        for left in deletion.import(tenant, plan.tombstone).await? {
            plan.response
                .warnings
                .push(format!("The deletion has left {}: {}", left.what, left.why));
        }
        let author = origin.attribution("Merged with a backup.")?;
        api.layer.import(tenant, &plan, &author).await?;
    }
    Ok(plan.response)
}

/// Gives a deleted tenant the record of its part, and allows it again.
async fn restore(
    api: &OperatorApi,
    deletion: &TenantDeletionService,
    tenant: &TenantId,
    part: BackupPart,
    query: &ImportQuery,
    origin: &RequestOrigin,
) -> Result<ImportResponse, Rejection> {
    let (is_dry_run, is_same_customer) = (query.dry_run, query.same_customer);
    let known = deletion.tombstone(tenant).await.map_err(unavailable)?;
    let author = origin.attribution("Restored from a backup, without tokens.")?;
    let make_plan = || {
        let (layer, id, restorer) = (api.layer_for_change(), tenant.clone(), author.clone());
        let part = part.clone();
        let work = Box::pin(async move {
            layer
                .plan_restore(&id, &part, known, is_same_customer, &restorer)
                .await
        });
        api.scheduler.run(OPERATORS, CHANGE, work)
    };
    let plan = make_plan().await??;
    query.check_settings(&plan.response)?;
    if is_dry_run || !plan.response.is_changed {
        return Ok(plan.response);
    }
    tracing::info!(
        %tenant,
        credential = origin.credential(),
        peer = origin.peer(),
        "restoring a deleted tenant from a backup"
    );
    let command = Box::pin(deletion.prepare_allow(tenant)).await?;
    if command.is_none() && known.is_deleted() {
        let why = "this node has not learned of the deletion yet; try again in ten seconds";
        return Err(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    // Completing the deletion on this node can have removed the record of an interrupted restore.
    let mut plan = make_plan().await??;
    query.check_settings(&plan.response)?;
    // The record comes first, so that no span arrives without the tenant's suspension, limits and destinations.
    api.layer.import(tenant, &plan, &author).await?;
    if let Some(command) = command {
        for missing in Box::pin(deletion.finish_allow(tenant, &command))
            .await?
            .missing
        {
            plan.response.warnings.push(format!(
                "The node {} does not accept the tenant yet: {}",
                missing.node, missing.why
            ));
        }
    }
    Ok(plan.response)
}

/// Responds to a damaged object as to a tenant's damaged record, so that the client continues with the other parts.
fn usage_failed(error: StoreError) -> Rejection {
    match error {
        StoreError::Record(_) => Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, error),
        _ => unavailable(error),
    }
}

fn unavailable(error: StoreError) -> Rejection {
    UserOverridesError::Unavailable(error).into()
}
