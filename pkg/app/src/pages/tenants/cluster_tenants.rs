//! Collects the data about tenants from all nodes of a cluster and merges it.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use generator::Survey;
use model::TenantId;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::merge_nodes::MergedTenant;
use super::pagination::{PageStart, Sort, sorted};
use super::{Tenants, select_page};
use crate::cluster::{Cluster, NodeResponse};
use crate::node_rpc::NodeMethod;
use crate::tenants_api::{MissingNode, TenantResponse, TenantsResponse};

/// Timeout for another node.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a cardinality survey. It takes three seconds per million label sets.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

/// The request for the sort keys of all tenants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SortKeysRequest {
    /// What the list is sorted by.
    sort: String,
}

/// The request for a cardinality survey.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SurveyRequest {
    tenant: String,
    dropped: Vec<String>,
}

/// The status of a tenant on one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeTenantStatus {
    #[serde(rename = "answer")]
    pub(super) status: TenantResponse,
    /// Whether the node has series of the tenant. Only then do its limits count.
    pub(super) has_series: bool,
    /// Whether the node sends its counts to the home instead.
    #[serde(default)]
    pub(super) is_helper: bool,
}

/// Sort keys by tenant.
type SortKeys = BTreeMap<String, u64>;

impl Tenants {
    /// Handles [`NodeMethod::Standings`].
    pub(crate) async fn local_sort_keys(&self, request: SortKeysRequest) -> SortKeys {
        let tenants = self.clone();
        let keys = spawn_blocking(move || {
            let sort = Sort::parse(&request.sort).unwrap_or(Sort::Name);
            sort.keys(&tenants)
        });
        // There is no result only after a panic, which is logged.
        let keys = keys.await.unwrap_or_default().into_iter();
        keys.map(|(tenant, key)| (tenant.to_string(), key))
            .collect()
    }

    /// Handles [`NodeMethod::Tenants`].
    pub(crate) async fn local_statuses(&self, names: Vec<String>) -> Vec<NodeTenantStatus> {
        let tenants = self.clone();
        let described = spawn_blocking(move || {
            let ids = names.iter().filter_map(|name| TenantId::parse(name).ok());
            let described = ids.filter_map(|id| {
                let is_helper = tenants.is_helper(&id);
                Some(NodeTenantStatus {
                    status: tenants.describe(&id)?,
                    has_series: is_helper == Some(false),
                    is_helper: is_helper == Some(true),
                })
            });
            described.collect()
        });
        described.await.unwrap_or_default()
    }

    /// Handles [`NodeMethod::Survey`]. The result is encoded in base64.
    pub(crate) async fn local_survey(&self, request: SurveyRequest) -> Option<String> {
        let tenant = TenantId::parse(&request.tenant).ok()?;
        let survey = self.survey(&tenant, &request.dropped).await?;
        // A survey may have several megabytes.
        let encoded = spawn_blocking(move || STANDARD.encode(survey.encode()));
        encoded.await.ok()
    }

    /// Returns a page of the list.
    pub(super) async fn list_in_cluster(
        &self,
        cluster: &Cluster,
        sort: Sort,
        after: &PageStart,
        limit: usize,
    ) -> TenantsResponse {
        let others = cluster.others();
        let request = SortKeysRequest {
            sort: sort.name().to_owned(),
        };
        let theirs = cluster.call_all(&others, NodeMethod::Standings, &request, NODE_TIMEOUT);
        let (ours, theirs) = tokio::join!(self.local_sort_keys(request.clone()), theirs);
        let mut missing = Vec::new();
        let mut keys: BTreeMap<TenantId, u64> = BTreeMap::new();
        for standings in responses(theirs, &mut missing).into_iter().chain([ours]) {
            for (tenant, key) in standings {
                if let Ok(tenant) = TenantId::parse(&tenant) {
                    let sum = keys.entry(tenant).or_default();
                    *sum = sort.merge_keys(*sum, key);
                }
            }
        }
        let (mut response, page) = select_page(sorted(keys), after, limit);
        let names: Vec<_> = page.iter().map(|place| place.tenant.to_string()).collect();
        let (mut described, more_missing) = self.describe_all(cluster, &names).await;
        response.tenants = names
            .iter()
            .filter_map(|name| described.remove(name))
            .collect();
        MissingNode::add(&mut missing, more_missing);
        response.missing = missing;
        response
    }

    /// Returns the status of a tenant in the cluster; `None` if no node knows it.
    pub(super) async fn describe_in_cluster(
        &self,
        cluster: &Cluster,
        tenant: &TenantId,
    ) -> Option<TenantResponse> {
        let name = tenant.to_string();
        let (mut described, missing) = self
            .describe_all(cluster, std::slice::from_ref(&name))
            .await;
        let mut response = described.remove(&name)?;
        response.missing = missing;
        Some(response)
    }

    async fn describe_all(
        &self,
        cluster: &Cluster,
        names: &[String],
    ) -> (BTreeMap<String, TenantResponse>, Vec<MissingNode>) {
        let others = cluster.others();
        let theirs = cluster.call_all(&others, NodeMethod::Tenants, &names, NODE_TIMEOUT);
        let (ours, theirs) = tokio::join!(self.local_statuses(names.to_vec()), theirs);
        let ours = NodeResponse {
            node: cluster.ring.identity().id.clone(),
            response: Ok(ours),
        };
        let mut missing = Vec::new();
        let mut sums: BTreeMap<String, MergedTenant> = BTreeMap::new();
        for NodeResponse { node, response } in theirs.into_iter().chain([ours]) {
            match response {
                Ok(described) => {
                    for part in described {
                        let name = part.status.tenant.clone();
                        sums.entry(name).or_default().add(&node, part);
                    }
                }
                Err(why) => missing.push(MissingNode {
                    node: node.to_string(),
                    why,
                }),
            }
        }
        let sums = sums.into_iter();
        let responses = sums.map(|(name, sum)| (name, sum.finish()));
        (responses.collect(), missing)
    }

    /// Surveys a tenant's series on all nodes; `None` if there are none.
    pub(super) async fn survey_cluster(
        &self,
        cluster: &Cluster,
        tenant: &TenantId,
        dropped: &[String],
    ) -> (Option<Survey>, Vec<MissingNode>) {
        let request = SurveyRequest {
            tenant: tenant.to_string(),
            dropped: dropped.to_vec(),
        };
        let mut others = cluster.others();
        others.retain(|other| other.role.generates());
        let theirs = cluster.call_all(&others, NodeMethod::Survey, &request, SURVEY_TIMEOUT);
        let (ours, theirs) = tokio::join!(self.survey(tenant, dropped), theirs);
        let summed = spawn_blocking(move || merge_surveys(ours, theirs));
        // There is no result only after a panic, which is logged.
        summed.await.unwrap_or_default()
    }
}

/// Merges the surveys of all nodes.
fn merge_surveys(
    ours: Option<Survey>,
    theirs: Vec<NodeResponse<Option<String>>>,
) -> (Option<Survey>, Vec<MissingNode>) {
    let (mut sum, mut missing) = (ours, Vec::new());
    for NodeResponse { node, response } in theirs {
        let added = response.and_then(|survey| match survey {
            Some(survey) => merge_survey(&mut sum, &survey),
            None => Ok(()),
        });
        if let Err(why) = added {
            missing.push(MissingNode {
                node: node.to_string(),
                why,
            });
        }
    }
    (sum, missing)
}

/// Merges the survey of another node.
pub(super) fn merge_survey(sum: &mut Option<Survey>, survey: &str) -> Result<(), String> {
    let bytes = STANDARD.decode(survey).map_err(|error| error.to_string())?;
    let survey = Survey::decode(&bytes).map_err(|error| error.to_string())?;
    match sum {
        Some(sum) => sum.merge(&survey).map_err(|error| error.to_string()),
        None => {
            *sum = Some(survey);
            Ok(())
        }
    }
}

/// Returns the responses, and adds the nodes without one to `missing`.
fn responses<T>(others: Vec<NodeResponse<T>>, missing: &mut Vec<MissingNode>) -> Vec<T> {
    let responses = others.into_iter().filter_map(|other| match other.response {
        Ok(response) => Some(response),
        Err(why) => {
            missing.push(MissingNode {
                node: other.node.to_string(),
                why,
            });
            None
        }
    });
    responses.collect()
}
