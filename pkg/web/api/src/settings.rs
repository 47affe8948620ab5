//! The state of tenants' settings: `/api/v1/tenants/{tenant}/settings/status`, and `status` in the
//! pages below `/status`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether the settings in force on a node are those that operators wrote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SettingsStatus {
    /// The tenant's plan.
    pub plan: Option<String>,
    /// The last reload; none without a runtime file.
    pub last_reload: Option<LastReload>,
    /// The first 100 problems that keep settings from being applied. Empty for tenants.
    pub rejected: Vec<RejectedEntry>,
    /// The number of all such problems.
    pub rejected_count: usize,
    /// The first 100 warnings about settings that are in force, but may not do what was meant. Tenants get only
    /// those about their own settings.
    pub warnings: Vec<String>,
    /// The number of all such warnings.
    pub warning_count: usize,
    /// Nodes whose settings of any tenant differ from those of this node or, if they have another
    /// role, from those of most nodes with that role. Empty for tenants.
    pub differing_nodes: Vec<String>,
}

/// The last time that a node read the runtime file with new content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastReload {
    /// The path of the file; none for tenants.
    pub file: Option<String>,
    /// The time in RFC 3339.
    pub time: String,
    /// `applied`, `partly_applied` or `rejected`.
    pub result: String,
    /// A short hash of the entries and plans in force. Empty for tenants.
    pub version: String,
}

/// A problem in the runtime file, or in stored settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RejectedEntry {
    /// The tenant, if its entry or its stored settings have the problem.
    pub tenant: Option<String>,
    /// `*` for the whole file, `plan`, `tenant`, `operator` or `api`.
    pub layer: String,
    /// The dotted path of the setting; may be empty.
    pub path: String,
    /// File, line and column.
    pub place: Option<String>,
    /// The fault, and the accepted values.
    pub reason: String,
}

impl SettingsStatus {
    /// Returns the facts, problems and warnings, without control characters or line breaks.
    pub fn lines(&self) -> Vec<String> {
        let is_control = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
        let lines = self.facts().into_iter().chain(self.problems());
        let lines = lines.chain(self.warning_lines());
        lines.map(|line| line.replace(is_control, " ")).collect()
    }

    /// Returns sentences about the plan and the last reload.
    pub fn facts(&self) -> Vec<String> {
        let plan = self.plan.iter().map(|plan| format!("Plan: {plan}."));
        plan.chain(self.last_reload.iter().map(ToString::to_string))
            .collect()
    }

    /// Returns sentences about settings that may not do what was meant.
    pub fn warning_lines(&self) -> Vec<String> {
        let listed = self.warnings.iter().map(|text| format!("Warning: {text}"));
        let more = self.warning_count.saturating_sub(self.warnings.len());
        let more = (more > 0).then(|| format!("Warnings: {more} more."));
        listed.chain(more).collect()
    }

    /// Returns sentences about rejected settings and differing nodes.
    pub fn problems(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.rejected.iter().map(ToString::to_string));
        match self.rejected_count.saturating_sub(self.rejected.len()) {
            0 => {}
            _ if lines.is_empty() => {
                lines.push("A change of these settings was rejected; ask the operator.".to_owned());
            }
            more => lines.push(format!("Rejected: {more} more.")),
        }
        if !self.differing_nodes.is_empty() {
            let nodes = self.differing_nodes.join(", ");
            lines.push(format!(
                "Nodes with another version of the settings: {nodes}. If this lasts, compare \
                 their /status/overrides."
            ));
        }
        lines
    }
}

impl fmt::Display for LastReload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, version, .. } = self;
        let result = self.result.replace('_', " ");
        match &self.file {
            Some(file) => write!(
                f,
                "Last reload of {file} at {time}: {result}. Version {version} is in force."
            ),
            None => write!(f, "Last reload at {time}: {result}."),
        }
    }
}

impl fmt::Display for RejectedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rejected: ")?;
        match (&self.place, &self.tenant) {
            (Some(place), _) => write!(f, "{place}: ")?,
            (None, Some(tenant)) => write!(f, "stored settings of {tenant}: ")?,
            (None, None) => {}
        }
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.reason)
    }
}
