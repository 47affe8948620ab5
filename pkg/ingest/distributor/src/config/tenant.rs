//! The block `distributor.tenant`: the source of the tenant of requests that name none.

use model::TenantId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Problem;

/// The default of both limits. A large Kubernetes cluster has about 1,000 namespaces with traces.
const DEFAULT_MAX_TENANTS: u32 = 5_000;

/// The source of the tenant of requests that name none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TenantSourceConfig {
    /// Source of the tenant if neither the header `X-Scope-OrgID` nor a credential for one tenant
    /// names it. It does not apply to Kafka. Default: `header`.
    pub from: RequestTenantSource,
    /// Resource attributes that name the tenant, with `from: attribute`. The first one that a
    /// resource has counts. Default: none.
    pub attributes: Vec<String>,
    /// Tenant of resources without these attributes. Default: none, so that their spans are
    /// discarded.
    pub id: String,
    /// Largest number of tenants in one request. Above it, the spans of new tenants are discarded,
    /// and existing tenants continue. Default: 5000.
    pub max_tenants_per_request: u32,
    /// Largest number of new tenants that attributes create in a minute, at each distributor. Above
    /// it, their spans are discarded. With 0, attributes only name existing tenants. Default: 5000.
    pub max_new_tenants_per_minute: u32,
}

/// The part of a request that names its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RequestTenantSource {
    /// Only the header or the credential. Other requests are rejected.
    Header,
    /// An attribute of each resource, so that one request can have many tenants.
    Attribute,
}

impl Default for TenantSourceConfig {
    fn default() -> Self {
        Self {
            from: RequestTenantSource::Header,
            attributes: Vec::new(),
            id: String::new(),
            max_tenants_per_request: DEFAULT_MAX_TENANTS,
            max_new_tenants_per_minute: DEFAULT_MAX_TENANTS,
        }
    }
}

impl TenantSourceConfig {
    /// Returns whether resource attributes name tenants.
    pub fn is_by_attribute(&self) -> bool {
        self.from == RequestTenantSource::Attribute
    }

    pub(super) fn validate(&self, path: &str) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut report = |key: &str, message: &str| {
            problems.push(Problem::new(format!("{path}.{key}"), message));
        };
        if !self.is_by_attribute() {
            if !self.attributes.is_empty() || !self.id.is_empty() {
                let message = "is header, so attributes and id have no effect; set it to attribute, or remove them";
                report("from", message);
            }
            return problems;
        }
        if self.attributes.is_empty() || self.attributes.iter().any(String::is_empty) {
            let message = "must name resource attributes, such as [k8s.namespace.name]";
            report("attributes", message);
        }
        if !self.id.is_empty()
            && let Err(error) = TenantId::parse(&self.id)
        {
            report("id", &error.to_string());
        }
        if self.max_tenants_per_request == 0 {
            report("max_tenants_per_request", "must be at least 1");
        }
        problems
    }
}
