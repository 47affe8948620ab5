//! `/api/v1/tenants`: the series, rates and backlog of each tenant, and the cardinality of its
//! labels. `/api/v1/attention` and `/api/v1/kafka` read the same components.

pub(crate) mod attention_list;
pub(crate) mod attributes;
mod billing;
pub(crate) mod cardinality;
mod cardinality_response;
pub(crate) mod change_preview;
pub(crate) mod kafka_status;
mod known_tenants;
mod merge_nodes;
mod own_status;
mod pagination;
pub(crate) mod processor_trial;
mod tenant_status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::accounts::TenantState;
use api::attention::AttentionResponse;
use api::kafka::KafkaResponse;
use api::settings::SettingsStatus;
use api::tenants::{
    CardinalityResponse, EffectiveSetting, MissingNode, TenantResponse, TenantsResponse,
};
use axum::extract::{Path, Query, State};
use axum::{Json, Router};
use deletion::TenantGuard;
use distributor::DistributorMetrics;
use generator::Generator;
use model::TenantId;
use node::GeneratorRole;
use node::cluster::{Cluster, gather, merge_responses};
use node::rpc::{Audience, Call, NodeMethod};
use overrides::Overrides;
use remote_write::RemoteWrite;
use scheduler::Scheduler;
use serde::Deserialize;
use server::Access;

use self::attention_list::AttentionQuery;
use self::cardinality::CardinalityQuery;
use self::merge_nodes::{MergedTenant, NodeTenantStatus};
use self::pagination::{Sort, parse_position, select_page};
use self::tenant_status::SortKeysRequest;
use crate::api_routes::errors::UNKNOWN_TENANT;
use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;
use crate::request_origin::IsOperator;
use crate::settings_view::SettingsView;

pub(crate) use self::own_status::restrict_to_tenant;
pub use crate::attention::process_rules::ProcessState;

/// Asks for the sort keys of all tenants.
pub(crate) const STANDINGS: Call<SortKeysRequest, BTreeMap<String, u64>> =
    Call::new(NodeMethod::Standings, Duration::from_secs(10), |_| {
        Audience::All
    });

/// Asks for the status of some tenants.
pub(crate) const STATUSES: Call<Vec<String>, Vec<NodeTenantStatus>> = Call::new(
    NodeMethod::Tenants,
    Duration::from_secs(10),
    |names| match names.as_slice() {
        [tenant] => Audience::Status(tenant),
        _ => Audience::All,
    },
);

/// Default number of tenants on a page.
const LIMIT: usize = 100;
/// Maximum number of tenants on a page, which is about 10 MB.
const MAX_LIMIT: usize = 10_000;

/// The components that these pages read.
#[derive(Clone, Debug)]
pub struct Tenants {
    pub(crate) overrides: Overrides,
    /// `None` if this process generates no metrics.
    generator: Option<Generator>,
    remote_write: Option<RemoteWrite>,
    distributor: DistributorMetrics,
    /// `None` outside a cluster.
    cluster: Option<Cluster>,
    scheduler: Scheduler,
    /// `None` until [`Self::with_guard`].
    guard: Option<Arc<TenantGuard>>,
    /// `None` until [`Self::with_process`].
    process: Option<Arc<ProcessState>>,
    /// The status of the Kafka receiver, which writes it; `None` without one.
    pub kafka: tokio::sync::watch::Sender<Option<api::kafka::KafkaReader>>,
}

/// The query of the list.
#[derive(Debug, Default, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub(crate) struct ListQuery {
    /// `name`, `series`, `rate`, `lag` or `discards`.
    pub(crate) sort: String,
    /// The value of `next` on the previous page.
    pub(crate) after: String,
    /// The number of tenants: 100 by default, at most 10,000.
    pub(crate) limit: Option<usize>,
    /// A part of the id, or the name of a plan, in any letter case.
    pub(crate) search: String,
    /// Only tenants in this state. Default: all but the deleted ones.
    pub(crate) state: Option<TenantState>,
    /// Whether to leave out the tenants that have sent no spans lately.
    pub(crate) sending: bool,
    pub(crate) scope: Scope,
}

/// The query for one tenant.
#[derive(Debug, Deserialize, schemars::JsonSchema)]
pub(crate) struct OneQuery {
    #[serde(default)]
    scope: Scope,
}

/// The nodes whose data a response contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Scope {
    /// All nodes of the cluster.
    #[default]
    Cluster,
    /// Only the node that receives the request.
    Node,
}

impl Tenants {
    /// Creates the pages.
    pub fn new(
        overrides: Overrides,
        local_generator: Option<GeneratorRole>,
        distributor: DistributorMetrics,
        cluster: Option<Cluster>,
        scheduler: Scheduler,
    ) -> Self {
        let (generator, remote_write) = local_generator
            .map(|parts| (parts.generator, parts.remote_write))
            .unzip();
        Self {
            overrides,
            generator,
            remote_write,
            distributor,
            cluster,
            scheduler,
            guard: None,
            process: None,
            kafka: Default::default(),
        }
    }

    /// Adds the problems of the process to the attention list.
    #[must_use]
    pub fn with_process(mut self, process: ProcessState) -> Self {
        self.process = Some(Arc::new(process));
        self
    }

    /// Adds the tenants that are created, suspended or deleted.
    #[must_use]
    pub fn with_guard(mut self, guard: Arc<TenantGuard>) -> Self {
        self.guard = Some(guard);
        self
    }

    /// Returns the routes. None of them changes anything.
    pub fn routes(self) -> Router {
        api_routes()
            .router
            .merge(health_routes().router)
            .with_state(self)
    }

    /// Returns the settings of tenants and their state.
    pub fn settings_view(&self) -> SettingsView {
        let ring = self.cluster.as_ref().map(|cluster| cluster.ring.clone());
        SettingsView::new(self.overrides.clone(), ring)
    }

    /// Returns the cluster if there is one and the response should cover it.
    fn cluster_of(&self, scope: Scope) -> Option<&Cluster> {
        self.cluster.as_ref().filter(|_| scope == Scope::Cluster)
    }

    /// Returns a page of the list.
    ///
    /// # Errors
    ///
    /// What is wrong with the query.
    pub(crate) async fn list_tenants(
        &self,
        query: ListQuery,
    ) -> Result<TenantsResponse, &'static str> {
        let sort = query.sort.parse::<Sort>().map_err(|_| Sort::ACCEPTED)?;
        let after = parse_position(&query.after);
        if after.is_none() && !query.after.is_empty() {
            return Err("after must be the value of next on the previous page");
        }
        let limit = query.limit.unwrap_or(LIMIT).clamp(1, MAX_LIMIT);
        let cluster = self.cluster_of(query.scope);
        let request = SortKeysRequest {
            sort: sort.to_string(),
        };
        let own = async { self.local_sort_keys(&request) };
        let responses = gather(cluster, STANDINGS, &request, own).await;
        let mut keys_by_node = Vec::new();
        let mut missing = merge_responses(responses, |_, keys| {
            keys_by_node.push(keys);
            Ok(())
        });
        let mut keys = BTreeMap::new();
        for (tenant, key) in keys_by_node.into_iter().flatten() {
            if let Ok(tenant) = TenantId::parse(&tenant) {
                let sum = keys.entry(tenant).or_default();
                *sum = sort.merge_keys(*sum, key);
            }
        }
        self.select(&mut keys, &query);
        let (page, names) = select_page(keys, after.as_ref(), limit);
        let (reported, more_missing) = self
            .describe_all(cluster, names.clone(), Duration::MAX)
            .await;
        let mut reported = reported.into_iter().peekable();
        let ids = names.iter().filter_map(|name| TenantId::parse(name).ok());
        MissingNode::add(&mut missing, more_missing);
        let rows = ids.map(|id| {
            let reported = reported.next_if(|it| it.tenant == id.as_str());
            // The list names the missing nodes once.
            TenantResponse {
                missing: Vec::new(),
                ..self.complete(&id, reported, missing.clone())
            }
        });
        let tenants = rows.collect();
        Ok(TenantsResponse {
            tenants,
            missing,
            ..page
        })
    }

    /// Returns the status of a tenant; `None` if it has not sent anything.
    pub(crate) async fn describe(&self, tenant: &TenantId, scope: Scope) -> Option<TenantResponse> {
        let names = vec![tenant.to_string()];
        let (mut described, missing) = self
            .describe_all(self.cluster_of(scope), names, Duration::MAX)
            .await;
        Some(self.complete(tenant, Some(described.pop()?), missing))
    }

    /// Returns the status of any tenant, from the nodes that respond in time. `timeout` can shorten that time.
    pub(crate) async fn describe_any(
        &self,
        tenant: &TenantId,
        timeout: Duration,
    ) -> TenantResponse {
        let names = vec![tenant.to_string()];
        let (mut described, missing) = self
            .describe_all(self.cluster.as_ref(), names, timeout)
            .await;
        self.complete(tenant, described.pop(), missing)
    }

    /// Returns the status of the known ones among some tenants, in their order.
    async fn describe_all(
        &self,
        cluster: Option<&Cluster>,
        names: Vec<String>,
        timeout: Duration,
    ) -> (Vec<TenantResponse>, Vec<MissingNode>) {
        if cluster.is_none() {
            let own = self.local_statuses(&names).into_iter();
            return (own.map(NodeTenantStatus::finish).collect(), Vec::new());
        }
        let own = async { self.local_statuses(&names) };
        let responses = gather(cluster, STATUSES.within(timeout), &names, own).await;
        let mut sums: BTreeMap<String, MergedTenant> = BTreeMap::new();
        let missing = merge_responses(responses, |node, statuses| {
            for part in statuses {
                let name = part.status.tenant.clone();
                sums.entry(name).or_default().add(node, part);
            }
            Ok(())
        });
        let sums = names.iter().filter_map(|name| sums.remove(name));
        (sums.map(MergedTenant::finish).collect(), missing)
    }
}

/// Declares the routes about problems of all tenants.
pub(crate) fn health_routes() -> ApiRoutes<Tenants> {
    ApiRoutes::new()
        .route(
            Operation::new::<AttentionResponse>(
                "getAttention",
                "attention",
                Access::Staff,
                "Tenants and nodes that need attention",
            )
            .query::<AttentionQuery>(),
            attention_list::list,
        )
        .route(
            Operation::new::<KafkaResponse>(
                "getKafka",
                "kafka",
                Access::Staff,
                "Lag and problems of reading from Kafka",
            ),
            kafka_status::show,
        )
}

/// Declares the routes below `/api/v1/tenants`.
pub(crate) fn api_routes() -> ApiRoutes<Tenants> {
    ApiRoutes::new()
        .route(
            Operation::new::<TenantsResponse>(
                "listTenants",
                "tenants",
                Access::Staff,
                "The tenants, with plan and state",
            )
            .query::<ListQuery>(),
            list,
        )
        .route(
            Operation::new::<TenantResponse>(
                "getTenant",
                "tenants/{tenant}",
                Access::TenantOrStaff,
                "The status of a tenant",
            )
            .query::<OneQuery>()
            .errors(&[(404, "The tenant is unknown or deleted.")]),
            one,
        )
        .route(
            Operation::new::<CardinalityResponse>(
                "getCardinality",
                "tenants/{tenant}/cardinality",
                Access::TenantOrStaff,
                "The metrics, labels and values of a tenant's series",
            )
            .query::<CardinalityQuery>()
            .errors(&[UNKNOWN_TENANT, (409, "The processor cannot be tried now.")]),
            cardinality::page,
        )
        .route(
            Operation::new::<Vec<EffectiveSetting>>(
                "listSettings",
                "tenants/{tenant}/settings",
                Access::TenantOrStaff,
                "The settings in force, each with its layer",
            ),
            settings,
        )
        .route(
            Operation::new::<SettingsStatus>(
                "getSettingsStatus",
                "tenants/{tenant}/settings/status",
                Access::TenantOrStaff,
                "The plan, the last reload and rejected settings",
            ),
            settings_status,
        )
}

async fn list(
    State(tenants): State<Tenants>,
    Query(query): Query<ListQuery>,
) -> Result<Json<TenantsResponse>, Rejection> {
    let response = tenants.list_tenants(query).await;
    response.map(Json).map_err(Rejection::bad_request)
}

async fn one(
    State(tenants): State<Tenants>,
    Path(tenant): Path<String>,
    Query(query): Query<OneQuery>,
    IsOperator(is_operator): IsOperator,
) -> Result<Json<TenantResponse>, Rejection> {
    let tenant = TenantId::parse(&tenant)?;
    let response = if query.scope == Scope::Cluster && tenants.is_configured(&tenant) {
        Some(tenants.describe_any(&tenant, Duration::MAX).await)
    } else {
        tenants.describe(&tenant, query.scope).await
    };
    let mut response = response.ok_or_else(Rejection::unknown_tenant)?;
    if !is_operator {
        restrict_to_tenant(&mut response);
    }
    Ok(Json(response))
}

/// Returns the settings of a tenant in force, each with its layer and location.
pub(crate) fn settings_of(overrides: &Overrides, tenant: &TenantId) -> Vec<EffectiveSetting> {
    SettingsView::new(overrides.clone(), None).settings(tenant, true)
}

async fn settings_status(
    IsOperator(is_operator): IsOperator,
    State(tenants): State<Tenants>,
    Path(tenant): Path<String>,
) -> Result<Json<SettingsStatus>, Rejection> {
    let tenant = TenantId::parse(&tenant)?;
    Ok(Json(
        tenants.settings_view().status(Some(&tenant), is_operator),
    ))
}

async fn settings(
    IsOperator(is_operator): IsOperator,
    State(tenants): State<Tenants>,
    Path(tenant): Path<String>,
) -> Result<Json<Vec<EffectiveSetting>>, Rejection> {
    let tenant = TenantId::parse(&tenant)?;
    Ok(Json(tenants.settings_view().settings(&tenant, is_operator)))
}

#[cfg(test)]
pub(crate) mod tests;
