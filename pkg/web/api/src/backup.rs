//! Export and import of the store, one part at a time: `/api/v1/backup` and `/api/v1/backup/part`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The table of contents of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupIndex {
    /// The names of all parts, such as `plan/free`, `tenant/acme` and `usage/2026-01-31`.
    pub parts: Vec<String>,
}

/// All stored data of a tenant or a plan, or the usage of a day or a month.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupPart {
    /// Its name in the index.
    pub name: String,
    /// The data, in a stored format with its own version.
    pub content: String,
    /// The time of the tenant's last deletion, in milliseconds since the Unix epoch, or 0.
    pub deleted_ms: u64,
    /// The time at which the tenant was last allowed again, or 0.
    pub allowed_ms: u64,
}

/// The result of importing a part, or of a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportResponse {
    /// Whether the part has something that the installation lacked.
    pub is_changed: bool,
    /// Sentences about deletions, conflicts and settings that need attention.
    pub warnings: Vec<String>,
    /// The reasons why settings of the tenant are left out. The rest of the part is imported.
    pub invalid_settings: Vec<String>,
    /// The plans that the operator's settings select and this installation lacks, if that is why they are left out.
    /// The first of `invalid_settings` then says so.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_plans: Vec<String>,
}
