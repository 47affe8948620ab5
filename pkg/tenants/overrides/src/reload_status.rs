//! The result of the last reload, and the settings that were rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::SystemTime;

use model::TenantId;
use settings::{Problem, Problems};

use crate::layer_stack::{LayerName, Plans};

/// The last time that the runtime file was read with new content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reload {
    /// Path of the file.
    pub file: String,
    /// Time of the reload, by the clock of this node.
    pub time: SystemTime,
    /// The part of the file that is in force.
    pub result: ReloadResult,
    /// Short hash of the entries and plans in force.
    pub version: String,
}

/// The result of a reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum ReloadResult {
    /// The whole file is in force.
    Applied,
    /// Some entries or plans were rejected.
    PartlyApplied,
    /// The whole file was rejected.
    Rejected,
}

/// A problem that keeps settings from being applied. Only operators may see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedSetting {
    /// The tenant, if its entry or its stored document has the problem.
    pub tenant: Option<TenantId>,
    /// The plan, if it has the problem.
    pub plan: Option<String>,
    /// The layer; `*` for the file as a whole.
    pub layer: LayerName,
    /// Dotted path from the top of the file or document; may be empty.
    pub path: String,
    /// File, line and column.
    pub place: Option<String>,
    /// The fault, and the accepted values.
    pub reason: String,
}

/// The parts of the runtime file that are not in force as they are written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rejections {
    /// Problems of the file as a whole. The other fields then describe an earlier file.
    pub(crate) file: Problems,
    /// Problems of entries whose key is not a tenant id.
    pub(crate) tenant_ids: Problems,
    pub(crate) tenants: BTreeMap<TenantId, Problems>,
    pub(crate) plans: BTreeMap<String, Problems>,
    /// Plans that only an earlier file had. They stay for their tenants.
    pub(crate) removed_plans: BTreeSet<String>,
}

impl fmt::Display for RejectedSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.place {
            write!(f, "{place}: ")?;
        }
        f.write_str(&Problem::new(&self.path, &self.reason).summary())
    }
}

impl Rejections {
    /// Returns the problems of single plans and entries.
    pub(crate) fn entry_problems(&self) -> Problems {
        let all = self.plans.values().chain(self.tenants.values());
        let mut problems = self.tenant_ids.clone();
        problems.extend(all.flatten().cloned());
        problems.or(()).err().unwrap_or_default()
    }

    pub(crate) fn result(&self) -> ReloadResult {
        if !self.file.is_empty() {
            ReloadResult::Rejected
        } else if self.tenant_ids.is_empty() && self.tenants.is_empty() && self.plans.is_empty() {
            ReloadResult::Applied
        } else {
            ReloadResult::PartlyApplied
        }
    }

    /// Returns the names of the plans that were not removed.
    pub(crate) fn selectable<'a>(&self, plans: &'a Plans) -> impl Iterator<Item = &'a str> {
        let names = plans.keys().map(String::as_str);
        names.filter(|name| !self.removed_plans.contains(*name))
    }

    /// Returns whether the runtime file has a plan or had it, even an invalid one.
    pub(crate) fn knows_plan(&self, plans: &Plans, name: &str) -> bool {
        plans.contains_key(name) || self.plans.contains_key(name)
    }

    /// Returns the reason why the runtime file offers no plan with a name. The empty name selects none.
    pub(crate) fn plan_problem(&self, plans: &Plans, name: &str) -> Option<Problem> {
        let message = if self.removed_plans.contains(name) {
            format!(
                "the plan {name:?} was removed from the runtime file; restore it, or select another"
            )
        } else if name.is_empty() || plans.contains_key(name) {
            return None;
        } else if self.plans.contains_key(name) {
            format!("the plan {name:?} is invalid; correct it in the runtime file")
        } else {
            let names: Vec<_> = self.selectable(plans).collect();
            let advice = match settings::closest_name(name, &names) {
                Some(closest) => format!("did you mean {closest:?}?"),
                None => "add it below plans, as {} if the API has its settings, or select another"
                    .to_owned(),
            };
            format!("there is no plan {name:?} in the runtime file; {advice}")
        };
        Some(Problem::new("plan", message))
    }
}
