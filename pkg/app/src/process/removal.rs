//! The end of a permanent stop: finds the data that only this generator has, and tells the operator what to do.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use document_store::config::Backend;
use lifecycle::durable_files;
use node::GeneratorRole;
use node::cluster::remove_log;
use overrides::OVERRIDES_DIR;
use remote_write::RemoteWrite;
use ring::Node;
use telemetry::error_chain;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Process;

impl Process {
    /// Removes this node's identity, unless its disk still has something that is needed. Logs each kind of such data.
    pub(super) async fn remove_data(
        &self,
        local_generator: &GeneratorRole,
        has_counts: bool,
        patience: Duration,
    ) {
        let (has_spans, has_deletions) =
            tokio::join!(self.report_spans(patience), self.report_deletions(patience));
        let remote_write = local_generator.remote_write.clone();
        let operator_commands = self
            .mode
            .cluster_generator()
            .map(|member| member.operator_commands.clone());
        let (storage, overrides) = (self.storage.clone(), self.overrides_directory());
        let cleared = spawn_blocking(move || {
            let has_samples = report_samples(&remote_write);
            let has_overrides = overrides.as_deref().map_or(Ok(false), report_overrides)?;
            let directory = storage.display();
            if has_counts || has_spans || has_deletions || has_samples || has_overrides {
                tracing::warn!(%directory, "this generator still has data that other nodes may lack; follow the \
                                            warnings above, or delete its data directory to give that data up");
                return Ok(());
            }
            remove_log(&storage)?;
            Node::forget(&storage)?;
            // The next process with this data directory is a new node.
            if let Some(operator_commands) = operator_commands {
                operator_commands.read_only.clear()?;
                operator_commands.downscale.clear()?;
            }
            tracing::info!(%directory, "no data of this generator is left; its data directory can \
                                        be deleted");
            Ok::<_, io::Error>(())
        });
        // There is no result only if the process ends.
        if let Ok(Err(error)) = cleared.await {
            let error = error_chain(&error);
            tracing::warn!(%error, "cannot check or clear the data directory; repair it, then start and stop this generator again");
        }
    }

    /// Returns the number of recent spans on this disk that are not in object storage.
    pub(super) fn spans_without_copy(&self) -> u64 {
        let role = self.mode.generator_role();
        let Some(store) = role.and_then(|role| role.generator.span_store()) else {
            return 0;
        };
        let tenants = store.tenants();
        let stored = tenants.iter().filter_map(|tenant| store.tenant(tenant));
        stored.map(|spans| spans.unflushed_spans()).sum()
    }

    /// Copies the last recent spans to object storage. Logs and returns whether any have no copy.
    async fn report_spans(&self, patience: Duration) -> bool {
        if let Err(error) = self.flush_spans(patience).await {
            tracing::warn!(%error, "not all recent spans are in object storage; start this generator again and remove it later");
            return true;
        }
        let spans = self.spans_without_copy();
        if spans > 0 {
            tracing::warn!(
                spans,
                "recent spans are only on this disk, because storage.recent_spans or their tenant's flush_to_storage \
                 is not set; to keep them in queries, start this generator again, run `spanmillctl read-only`, and \
                 stop it after complete_block_timeout"
            );
        }
        spans > 0
    }

    async fn flush_spans(&self, patience: Duration) -> Result<(), String> {
        let Some(storage) = &self.block_storage else {
            return Ok(());
        };
        match timeout(patience, storage.flush_all()).await {
            Ok(flushed) => flushed.map_err(|error| error_chain(&error).to_string()),
            Err(_) => Err("shutdown_deadline has passed".to_owned()),
        }
    }

    /// Logs and returns whether deletions of tenants depend on this disk.
    async fn report_deletions(&self, patience: Duration) -> bool {
        let tenants = self.tenant_deletion.unconfirmed_deletions(patience).await;
        if !tenants.is_empty() {
            tracing::warn!(
                tenants = tenants.join(", "),
                "deletions of tenants are unfinished, or no other generator confirms that it has them; unless that \
                 is done, delete or allow these tenants on the other nodes"
            );
        }
        !tenants.is_empty()
    }

    /// Returns the directory with tenants' own settings, if it is in the data directory.
    fn overrides_directory(&self) -> Option<PathBuf> {
        let store = &self.overrides_store;
        if store.backend != Backend::Local {
            return None;
        }
        if store.local.path.as_os_str().is_empty() {
            return Some(self.storage.join(OVERRIDES_DIR));
        }
        let directory = store.local.path.canonicalize().ok()?;
        directory
            .starts_with(self.storage.canonicalize().ok()?)
            .then_some(directory)
    }
}

/// Removes the spools that are delivered. Logs and returns whether others are left. Blocks.
fn report_samples(remote_write: &RemoteWrite) -> bool {
    let tenants = remote_write.remove_delivered_tenants();
    if tenants > 0 {
        tracing::warn!(
            tenants,
            "samples are only on this disk; to send them, start this generator again when the destinations are back. \
             Destinations that have newer samples may reject them"
        );
    }
    tenants > 0
}

/// Logs and returns whether tenants have stored settings in a directory. Blocks.
fn report_overrides(directory: &Path) -> io::Result<bool> {
    let mut tenants = Vec::new();
    for entry in durable_files::if_found(fs::read_dir(directory))?
        .into_iter()
        .flatten()
    {
        let entry = entry?;
        if let Some(tenant) = entry
            .file_name()
            .to_str()
            .and_then(model::TenantId::from_directory)
            && let Some(stored) = durable_files::if_found(fs::read(entry.path().join("overrides.json")))?
            // Deleted settings leave this value.
            && stored.trim_ascii() != b"null"
        {
            tenants.push(tenant.to_string());
        }
    }
    if !tenants.is_empty() {
        tracing::warn!(
            tenants = tenants.join(", "),
            directory = %directory.display(),
            "tenants' own settings are stored in this data directory; set them at /api/overrides of the other \
             nodes, unless these have them"
        );
    }
    Ok(!tenants.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_settings_are_not_reported() {
        let directory = tempfile::tempdir().unwrap();
        let tenant = directory
            .path()
            .join(model::TenantId::parse("acme").unwrap().directory());
        fs::create_dir(&tenant).unwrap();
        for (stored, want) in [("{\"forwarders\":[]}\n \t\n", true), ("null\n \t\n", false)] {
            fs::write(tenant.join("overrides.json"), stored).unwrap();
            assert_eq!(
                report_overrides(directory.path()).unwrap(),
                want,
                "{stored}"
            );
        }
    }
}
