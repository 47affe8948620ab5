//! `/api/v1/attention`: the conditions on all nodes that an operator should act on.
//!
//! Each node finds its own items and sends the most important ones.

use std::time::Duration;

use api::attention::{AttentionKind, AttentionResponse};
use axum::Json;
use axum::extract::{Query, State};
use node::cluster::{ask_others, merge_responses};
use node::rpc::{Audience, Call, NodeMethod};
use serde::{Deserialize, Serialize};

use super::{Scope, Tenants, kafka_status};
use crate::attention::{Summary, node_rules, setting_rules};
use crate::rejection::Rejection;
use crate::ring_status;

/// Asks for the items of a node. The timeout is short, because the page is needed most while a node hangs.
pub(crate) const ATTENTION: Call<AttentionQuery, Summary> =
    Call::new(NodeMethod::Attention, Duration::from_secs(3), |_| {
        Audience::All
    });

/// Default number of items of each kind.
const LIMIT: usize = 10;
/// Maximum number of items of each kind.
const MAX_LIMIT: usize = 1_000;

/// The query of the list. Nodes also send it to each other.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct AttentionQuery {
    /// The only kind to list. Default: all.
    pub(crate) kind: Option<AttentionKind>,
    /// The number of items of each kind, at most 1,000. Default: 10.
    pub(crate) limit: Option<usize>,
}

impl AttentionQuery {
    /// Returns the number of items of each kind.
    pub(crate) fn limit(self) -> usize {
        self.limit.unwrap_or(LIMIT).clamp(1, MAX_LIMIT)
    }
}

impl Tenants {
    /// Returns the items of all nodes.
    pub(crate) async fn attention(
        &self,
        query: AttentionQuery,
    ) -> Result<AttentionResponse, Rejection> {
        // An empty list would say that all is well.
        if query.kind == Some(AttentionKind::Other) {
            return Err(Rejection::bad_request(
                "kind must be one of node, kafka, rejected_setting, setting_warning, harmful_rule, destination, expired_token, at_limit, discards, query_metric, expiring_token, near_limit",
            ));
        }
        Ok(self.attention_within(query, Duration::MAX).await)
    }

    /// Returns the items of the nodes that respond in time. `timeout` can shorten that time.
    pub(crate) async fn attention_within(
        &self,
        query: AttentionQuery,
        timeout: Duration,
    ) -> AttentionResponse {
        let cluster = self.cluster_of(Scope::Cluster);
        // One after the other: the work on this node would count against the timeout.
        let theirs = ask_others(cluster, ATTENTION.within(timeout), &query).await;
        let mut summary = self.local_attention(query);
        let mut missing = merge_responses(theirs, |_, other| {
            summary.merge(other);
            Ok(())
        });
        for node in missing.iter_mut().filter(|node| node.why.is_empty()) {
            node.why = "its version does not have this list".to_owned();
        }
        if let Some(cluster) = cluster {
            summary.extend(node_rules::items(&ring_status::describe(
                &cluster.ring,
                None,
            )));
        }
        summary.list_harmful_rules();
        summary.select(query.kind, query.limit());
        AttentionResponse {
            groups: summary.into_groups(),
            missing,
        }
    }

    /// Handles [`NodeMethod::Attention`]: returns the items of this node.
    pub(crate) fn local_attention(&self, query: AttentionQuery) -> Summary {
        let cluster = self.cluster_of(Scope::Cluster);
        let node = cluster.map_or("", |cluster| &cluster.ring.identity().id);
        let mut summary = Summary::default();
        let mut unwritten_samples = 0;
        for (status, rules) in self.all_local_statuses() {
            summary.add_findings(status.tenant, rules);
            unwritten_samples += status
                .remote_write
                .map_or(0, |spool| spool.unwritten_samples);
            summary.extend(status.attention);
        }
        summary.extend(self.token_items(None));
        if cluster.is_some_and(|cluster| !cluster.ring.has_installation()) {
            summary.extend([node_rules::missing_installation(node)]);
        }
        summary.extend(node_rules::disk(node, unwritten_samples));
        summary.extend(
            self.local_kafka_status()
                .iter()
                .flat_map(kafka_status::attention_items),
        );
        let overrides = self.settings_view().overrides;
        let rejected = overrides.rejected(None);
        summary.extend(rejected.iter().map(|it| setting_rules::rejected(node, it)));
        setting_rules::add_warnings(&mut summary, node, &overrides.warnings(None));
        summary.extend(node_rules::reverted_store(&self.reverted()));
        summary.extend(self.process.iter().flat_map(|process| process.items(node)));
        summary.select(query.kind, query.limit());
        summary
    }
}

pub(super) async fn list(
    State(tenants): State<Tenants>,
    Query(query): Query<AttentionQuery>,
) -> Result<Json<AttentionResponse>, Rejection> {
    tenants.attention(query).await.map(Json)
}
