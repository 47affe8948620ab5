//! Interns compiled [`Processors`], so that all tenants with the default settings have one copy.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;
use tenant_config::TenantConfig;

use crate::Processors;

/// Compiled settings. The reference to the settings keeps others from getting their address.
type Compiled = (Weak<TenantConfig>, Weak<Processors>);

/// The compiled settings, by the address of the settings.
static COMPILED: LazyLock<Mutex<HashMap<usize, Compiled>>> = LazyLock::new(Mutex::default);

impl Processors {
    /// Returns the processors of [`new`](Self::new). Callers with the same `Arc` share them, unless they have state.
    pub fn shared(config: &Arc<TenantConfig>) -> Arc<Self> {
        let address = Arc::as_ptr(config).addr();
        let known = COMPILED.lock().get(&address).and_then(|it| it.1.upgrade());
        if let Some(known) = known {
            return known;
        }
        let processors = Arc::new(Self::new(config));
        // The estimate counts the label sets of one tenant.
        let span_metrics = processors.span_metrics.as_ref();
        if span_metrics.is_none_or(|it| it.sanitization_estimate.is_none()) {
            let mut compiled = COMPILED.lock();
            if compiled.len() == compiled.capacity() {
                compiled.retain(|_, (_, processors)| processors.strong_count() > 0);
            }
            compiled.insert(
                address,
                (Arc::downgrade(config), Arc::downgrade(&processors)),
            );
        }
        processors
    }
}

#[cfg(test)]
mod tests {
    use tenant_config::{Processor, SpanNameSanitization};

    use super::*;

    #[test]
    fn only_processors_with_the_same_settings_and_without_state_are_shared() {
        let config = |sanitization| {
            let mut config = TenantConfig {
                processors: [Processor::SpanMetrics].into(),
                ..TenantConfig::default()
            };
            config.span_name_sanitization = sanitization;
            Arc::new(config)
        };
        let are_shared =
            |one, other| Arc::ptr_eq(&Processors::shared(one), &Processors::shared(other));
        let (plain, empty) = (config(SpanNameSanitization::Off), Arc::default());
        let estimating = config(SpanNameSanitization::Enabled);
        assert!(are_shared(&plain, &plain));
        assert!(!are_shared(&plain, &empty));
        assert!(!are_shared(&estimating, &estimating));
    }
}
