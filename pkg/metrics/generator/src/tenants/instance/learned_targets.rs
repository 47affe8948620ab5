//! The targets of calls that a tenant's service graphs have learned, for its state and for other generators.

use bytes::Bytes;
use registry::RestoreError;
use telemetry::error_chain;

use super::Instance;

/// The learned targets of an instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LearnedTargets<'a>(pub(super) &'a Instance);

impl LearnedTargets<'_> {
    /// Returns a number that increases with each change that other generators should learn; 0 before
    /// the first one.
    pub(crate) fn version(self) -> u64 {
        self.0.aggregator().edges.learned_version()
    }

    /// Returns them for another generator; empty if there are none.
    pub(crate) fn export(self) -> Bytes {
        self.0.aggregator().edges.learned().into()
    }

    /// Adds those of the home or of a state.
    pub(crate) fn import(self, bytes: &[u8]) {
        let aggregator = self.0.aggregator();
        if let Some(rules) = aggregator.edge_rules().filter(|_| !bytes.is_empty()) {
            self.log_damage(aggregator.edges.learn(bytes, rules));
        }
    }

    /// Adds those of a helper.
    pub(crate) fn import_from_helper(self, bytes: &[u8]) {
        let aggregator = self.0.aggregator();
        if let Some(rules) = aggregator.edge_rules().filter(|_| !bytes.is_empty()) {
            self.log_damage(aggregator.edges.learn_proposed(bytes, rules));
        }
    }

    /// Only logs damaged targets, because calls teach them again.
    fn log_damage(self, result: Result<(), RestoreError>) {
        if let Err(error) = result {
            let aggregator = self.0.aggregator();
            let (tenant, error) = (&aggregator.identity.tenant, error_chain(&error));
            tracing::warn!(%tenant, %error, "cannot read learned targets, unpaired calls lead to external nodes until new calls are paired");
        }
    }
}
