//! Restores what the last process has left on disk.

use overrides::Overrides;
use tokio::sync::oneshot;

use crate::process::{GeneratorRole, ShutdownGroup};
use crate::tenant_deletion::TenantDeletionService;

/// Restores the state of the last run: undelivered samples, unfinished deletions and series.
/// Nothing can fail after this, so the saved series are then removed from the disk.
///
/// If canceled, everything stays on disk for the next start.
pub(super) async fn restore(
    part: &GeneratorRole,
    tenant_deletion: Option<&TenantDeletionService>,
    overrides: &Overrides,
    background: &ShutdownGroup,
) {
    let (remote_write, overrides) = (part.remote_write.clone(), overrides.clone());
    let resume = move || {
        remote_write.resume(|tenant| generator::destinations(&overrides.for_tenant(tenant)));
    };
    run_on_thread(background, resume).await;
    if let Some(tenant_deletion) = tenant_deletion {
        // Deletions come first, so that the series of deleted tenants are not restored.
        tenant_deletion.resume_deletions();
    }
    let generator = part.generator.clone();
    if let Some(read) = run_on_thread(background, move || generator.restore()).await {
        read.remove();
    }
}

/// Runs slow work on its own thread while listeners are served. Returns `None` if it panicked,
/// which is logged. If canceled, the work continues.
async fn run_on_thread<T: Send + 'static>(
    background: &ShutdownGroup,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    background.tasks.spawn_thread("restore", move || {
        // The receiver is gone if a signal has ended the start.
        let _ = sender.send(work());
    });
    receiver.await.ok()
}
