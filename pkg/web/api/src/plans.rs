//! Plans: `/api/v1/plans`. Changes of a plan use the types of [`crate::overrides`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The plans that tenants can get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlansResponse {
    /// The plans, sorted by name.
    pub plans: Vec<PlanSummary>,
    /// The names of the other plans that have a history, such as deleted ones.
    pub former: Vec<String>,
}

/// The origin and the use of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlanSummary {
    /// Its name.
    pub plan: String,
    /// Whether the runtime file has it.
    pub in_file: bool,
    /// Whether it was created through the API.
    pub in_api: bool,
    /// The number of tenants for which the runtime file or the API selects it, now or after an expiry.
    pub tenants: usize,
    /// Whether the entry `"*"` selects it, so that all tenants without another plan have it too.
    pub is_default: bool,
}

/// The body of `POST /api/v1/plans/{plan}/delete`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeletePlanRequest {
    /// The reason: one line of at most 1,024 bytes.
    pub comment: String,
    /// A name by which the deletion can be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether the deletion adds to the change that has this name already.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub extends: bool,
}

impl PlanSummary {
    /// Returns its tenants in words, such as `3 tenants`.
    pub fn describe_tenants(&self) -> String {
        let noun = if self.tenants == 1 {
            "tenant"
        } else {
            "tenants"
        };
        let others = if self.is_default {
            ", and all without another plan"
        } else {
            ""
        };
        format!("{} {noun}{others}", self.tenants)
    }
}
