//! The rules for the configuration and the stores of a process. Only operators see these items.

use std::fmt;

use api::attention::{AttentionItem, AttentionKind};
use server::Authentication;
use telemetry::StoreFailures;

/// The state of a process outside its tenants.
pub struct ProcessState {
    /// The error about a key without a value that leaves authentication off.
    pub open_access: Option<String>,
    /// Returns the warnings about settings of the process that cannot do what was meant. Some of them
    /// depend on the current settings of tenants.
    pub setting_warnings: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    /// `None` if everyone has access.
    pub authentication: Option<Authentication>,
    /// The failures of the store for overrides.
    pub overrides_store: StoreFailures,
    /// The failures of the object storage for recent spans.
    pub block_storage: StoreFailures,
}

impl ProcessState {
    /// Returns the items. `node` is empty outside a cluster.
    pub(crate) fn items(&self, node: &str) -> Vec<AttentionItem> {
        let item = |kind, weight, text| AttentionItem {
            kind,
            subject: node.to_owned(),
            text,
            weight,
            ..AttentionItem::default()
        };
        // These weights keep the warnings of many tenants from hiding those of the process.
        let open_access = self.open_access.clone().map(|text| (2.0, text));
        let warnings = (self.setting_warnings)().into_iter();
        let warnings = warnings.map(|text| (1.0, text)).chain(open_access);
        let mut items: Vec<_> = warnings
            .map(|(weight, text)| item(AttentionKind::SettingWarning, weight, text))
            .collect();
        let authentication = self.authentication.as_ref();
        if let Some(problems) = authentication.and_then(Authentication::file_problems) {
            let text = format!(
                "The credentials file is invalid, so its last valid credentials stay in use, also those \
                 that were removed. Correct it: {problems:.1000}"
            );
            items.push(item(AttentionKind::RejectedSetting, 1.0, text));
        }
        for (failures, effect, setting) in [
            (
                &self.overrides_store,
                "The store for overrides fails, so changes of settings do not take effect",
                "overrides.user_configurable_overrides.client",
            ),
            (
                &self.block_storage,
                "The object storage for recent spans fails, so queries can lack spans",
                "storage.recent_spans",
            ),
        ] {
            if let Some(failure) = failures.describe() {
                let text = format!(
                    "{effect}. Check the store, and the address and permissions of {setting}. This node {failure}"
                );
                items.push(item(AttentionKind::Node, 1.0, text));
            }
        }
        items
    }
}

impl fmt::Debug for ProcessState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessState").finish_non_exhaustive()
    }
}
