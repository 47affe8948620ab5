//! What a tenant's service graphs have learned about the targets of calls: its file at a restart, and
//! its exchange with other generators.

use std::io::Write as _;

use bytes::Bytes;
use telemetry::error_chain;

use super::Instance;
use crate::state_dir::{LoadError, SaveError, StateFile, TenantDir};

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

    /// Adds those of another generator. Damaged ones are only logged, because calls teach them again.
    pub(crate) fn import(self, bytes: &[u8]) {
        let aggregator = self.0.aggregator();
        if let Some(rules) = aggregator.edge_rules().filter(|_| !bytes.is_empty())
            && let Err(error) = aggregator.edges.learn(bytes, rules)
        {
            let (tenant, error) = (&aggregator.identity.tenant, error_chain(&error));
            tracing::warn!(%tenant, %error, "cannot read the targets that another generator has learned");
        }
    }

    /// Writes them to the tenant's state directory, if there are any.
    ///
    /// # Errors
    ///
    /// [`SaveError`].
    pub(crate) fn save(self, directory: &TenantDir) -> Result<(), SaveError> {
        let bytes = self.export();
        if !bytes.is_empty() {
            directory.save(StateFile::Learned, |mut out| {
                out.write_all(&bytes)?;
                out.flush().map(Some)
            })?;
        }
        Ok(())
    }

    /// Restores what [`save`](Self::save) wrote.
    ///
    /// # Errors
    ///
    /// [`LoadError`]. Then some targets may be missing.
    pub(crate) fn restore(self, directory: &TenantDir) -> Result<(), LoadError> {
        let (file, aggregator) = (directory.open(StateFile::Learned)?, self.0.aggregator());
        let (Some(file), Some(rules)) = (file, aggregator.edge_rules()) else {
            return Ok(());
        };
        let learned = aggregator.edges.learn(file, rules);
        learned.map_err(|error| directory.cannot_restore(StateFile::Learned, error))
    }
}
