//! Settings of the host-info processor, which counts the hosts that send traces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::form::Group;
use crate::marks::{empty_inherits, names_resource_attributes, tenants_may_set};

/// Settings of the host-info processor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostInfoConfig {
    /// Resource attributes that identify a host. The first one present is used. Default:
    /// `k8s.node.name`, `host.id`.
    #[serde(alias = "host_identifies")]
    #[schemars(transform = tenants_may_set(Group::Hosts, "Attributes that identify a host"))]
    #[schemars(transform = names_resource_attributes)]
    pub host_identifiers: Vec<String>,
    /// Name of the metric. Default: `traces_host_info`.
    #[schemars(transform = tenants_may_set(Group::Hosts, "Name of the metric of hosts"))]
    #[schemars(transform = empty_inherits)]
    pub metric_name: String,
}

impl Default for HostInfoConfig {
    fn default() -> Self {
        Self {
            host_identifiers: vec!["k8s.node.name".to_owned(), "host.id".to_owned()],
            metric_name: "traces_host_info".to_owned(),
        }
    }
}
