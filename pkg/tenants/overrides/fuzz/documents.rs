//! Checks that no overrides document of an operator or tenant causes a panic.
//!
//! Shared by the fuzz target and the test that replays its corpus.

use document_store::MAX_DOCUMENT_BYTES;
use model::TenantId;
use settings::Problems;
use spanmill_overrides::{
    OverridesConfig, OverridesSources, UserDocument, check_runtime_file, inspect_tenant,
};

/// How an input was parsed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Taken {
    /// As a runtime file.
    pub(crate) runtime_file: bool,
    /// As a tenant's own settings.
    pub(crate) request: bool,
}

/// The sources of all settings.
pub(crate) struct Sources {
    with_runtime_file: OverridesSources,
    without: OverridesSources,
}

impl Sources {
    pub(crate) fn new() -> Self {
        let sources = |runtime_file: &str| {
            let root = settings::read_str("config.yaml", "{}").unwrap();
            let config = OverridesConfig {
                per_tenant_override_config: runtime_file.into(),
                ..OverridesConfig::default()
            };
            OverridesSources::from_config(&root, &config).unwrap()
        };
        Self {
            with_runtime_file: sources("runtime.yaml"),
            without: sources(""),
        }
    }

    /// Reads `bytes` as a runtime file, as a request of a tenant, as a patch, and as a stored
    /// document. None may panic, and an accepted document must be accepted again.
    pub(crate) fn check(&self, bytes: &[u8]) -> Taken {
        let text = std::str::from_utf8(bytes).ok();
        let check = |text| check_runtime_file(&self.with_runtime_file, Some(text)).is_ok();
        let request = UserDocument::from_request(bytes);
        if let Ok(document) = &request {
            let text = document.as_json().to_string();
            assert!(text.len() <= MAX_DOCUMENT_BYTES, "{} bytes", text.len());
            let again = UserDocument::from_request(text.as_bytes()).unwrap();
            assert_eq!(&again, document);
            assert_eq!(&document.patched(text.as_bytes()).unwrap(), document);
            self.tenant_config(text.as_bytes()).unwrap();
        }
        // Another program may have written the stored document.
        let _ = self.tenant_config(bytes);
        Taken {
            runtime_file: text.is_some_and(check),
            request: request.is_ok(),
        }
    }

    /// Reads a stored document.
    fn tenant_config(&self, stored: &[u8]) -> Result<(), Problems> {
        let config = inspect_tenant(&self.without, &TenantId::single(), Some(stored));
        config.map(drop)
    }
}
