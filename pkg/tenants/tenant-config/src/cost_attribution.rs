//! Settings for cost attribution: how a tenant's bytes and spans are broken down for billing.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::form::Group;
use crate::marks::{example, tenants_may_set};

/// How the tenant's bytes and spans are broken down for billing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "CostAttributionOverrides")]
pub struct CostAttributionConfig {
    /// Maximum number of label sets. Further ones are counted as `__overflow__`. 0 means
    /// `distributor.usage.cost_attribution.max_cardinality`. Default: 0.
    pub max_cardinality: u64,
    /// Attributes to break down by, each with the label that it becomes. An empty label means the
    /// attribute's own name. An attribute with the prefix `resource.` or `span.` is only read
    /// there; without a prefix, the resource comes first. If several attributes have the same
    /// label, the first one present is used. Default: none.
    #[schemars(transform = tenants_may_set(Group::Other, "Breakdown of your usage"))]
    #[schemars(transform = example("team: \"\"\nk8s.namespace.name: namespace"))]
    pub dimensions: BTreeMap<String, String>,
}
