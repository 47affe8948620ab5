//! A write or a removal of a spill file, in three phases. Only the first and the last need the tenant's lock.

use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use homes::{Exposure, Saved, Snapshot, Tenant, View};
use model::TenantId;
use parking_lot::Mutex;
use prost::Message as _;
use proto::cluster::SavedHome;
use telemetry::{LogThrottle, error_chain};

use super::scan::is_file_due;
use super::{File, Locked, Spill, Withheld, live_spans};
use crate::memory::{Memory, Reservation};
use crate::metrics::GeneratorMetrics;
use crate::state::directory::{HOME_SEED, SaveError, TenantDir};
use crate::state::increments::counts_body;
use crate::state::pieces;
use crate::tenants::Tenants;

/// The released target of this module's log lines, which filters name.
const LOG_TARGET: &str = "spanmill_generator::homes::spill::writer";

/// The least time between two equal warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

static UNSAVED_LOG: LazyLock<LogThrottle> = LazyLock::new(|| LogThrottle::new(LOG_INTERVAL));
static WITHHELD_LOG: LazyLock<LogThrottle> = LazyLock::new(|| LogThrottle::new(LOG_INTERVAL));

/// A write or a removal of a file.
pub(crate) struct Change {
    tenant: TenantId,
    place: Arc<Place>,
    /// `None` for a removal.
    content: Option<SavedHome>,
    exposure: Exposure,
    spans: u64,
    /// Whether counts wait for it, so that the old content must not stay.
    is_awaited: bool,
    outcome: Outcome,
    _memory: Option<Reservation>,
}

/// The directory of a file. The writer uses it without the tenant's lock.
#[derive(Debug)]
pub(super) struct Place {
    directory: TenantDir,
    /// It is locked during each change, so that no late write brings the file back.
    state: Mutex<FileState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileState {
    Unwritten,
    Written,
    /// It is gone for good.
    Removed,
}

enum Outcome {
    Written,
    /// The write has failed, and the file has its earlier counts.
    Kept,
    Removed,
    Stuck,
}

impl Change {
    /// Returns the change that is due. From now on, the tenant's counts wait for its outcome. `encode` makes the content
    /// of a file.
    pub(crate) fn prepare(
        tenant: Locked<'_>,
        (tenants, memory): (&Tenants, &Memory),
        view: &View,
        now: Duration,
        encode: impl FnOnce(Saved) -> SavedHome,
    ) -> Option<Self> {
        let (id, machine) = (tenant.id, tenant.machine);
        let (state_dir, instance) = (tenants.state_dir.as_ref()?, tenants.get(id));
        let live_spans = live_spans(tenants, id);
        let spans = machine.unwritten_spans(view) + live_spans;
        // A deletion hides the instance, and may still be canceled.
        if tenants.is_being_deleted(id) || !is_file_due(tenants, &tenant, view, spans, now) {
            return None;
        }
        let series = instance
            .as_ref()
            .map_or(0, |it| it.registry().active().series);
        let (memory, spill) = (
            memory.reserve_spill(tenant.memory, series, now),
            tenant.spill,
        );
        // Withheld requests must not wait, because their round may hold the memory.
        if memory.is_none() && spans > 0 && !spill.file.as_ref().is_some_and(|it| it.needs_change())
        {
            if let Some(suppressed) = UNSAVED_LOG.admit() {
                tracing::warn!(target: LOG_TARGET, tenant = %id, suppressed, "no memory to save the overdue counts of a tenant, so a crash would lose them; add generators or memory");
            }
            return None;
        }
        let file = spill
            .file
            .get_or_insert_with(|| Box::new(File::new(state_dir.of(id), FileState::Unwritten)));
        file.exposure = None;
        file.has_live_counts |= live_spans > 0;
        let content = (spans > 0 && !file.is_obsolete).then(|| {
            (spill.saved_at, spill.is_overdue) = (now, false);
            let instance =
                instance.filter(|it| live_spans > 0 && it.is_home() == machine.is_home());
            let live = instance.map(|instance| {
                let mut state = instance.role().state();
                tenant.applied.clone_into(&mut state.applied);
                Snapshot {
                    body: match machine.is_home() {
                        true => pieces::into_body(state),
                        false => counts_body(state.registry, state.usage),
                    },
                    spans: live_spans,
                    last_sample_ms: instance.collector.last_sample().ms(),
                    reserved_ms: 0,
                }
            });
            encode(machine.image(live))
        });
        if content.is_none() {
            spill.saved_at = Duration::ZERO;
        }
        Some(Self {
            place: Arc::clone(&file.place),
            exposure: machine.exposure(),
            is_awaited: file.needs_change(),
            outcome: Outcome::Stuck,
            _memory: memory,
            tenant: id.clone(),
            content,
            spans,
        })
    }

    /// Returns the tenant whose file it is.
    pub(crate) fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// Returns the size of the content.
    pub(super) fn bytes(&self) -> usize {
        self.content.as_ref().map_or(0, SavedHome::encoded_len)
    }

    /// Changes the file on disk. Blocks.
    pub(super) fn apply(&mut self, metrics: &GeneratorMetrics) {
        self.outcome = self.write_or_remove(metrics);
    }

    /// Tells the tenant the outcome, and sends the withheld requests that may leave now.
    pub(crate) fn finish(&self, spill: &mut Spill, machine: &Tenant, send: impl FnMut(Withheld)) {
        // Only the writer adds files, so this is the same one unless the tenant was deleted.
        let Some(mut file) = spill.file.take() else {
            return;
        };
        file.is_stuck = matches!(self.outcome, Outcome::Stuck);
        if let Outcome::Written = self.outcome {
            (file.exposure, file.spans) = (Some(self.exposure.clone()), self.spans);
        }
        let is_removed = matches!(self.outcome, Outcome::Removed);
        if is_removed || file.is_current(machine) {
            file.send_withheld(send);
        }
        spill.file = (!is_removed).then_some(file);
    }

    /// Writes a file. If that fails while counts wait for it, deletes it, so that a full disk stops no samples.
    fn write_or_remove(&self, metrics: &GeneratorMetrics) -> Outcome {
        let tenant = &self.tenant;
        match self
            .content
            .as_ref()
            .map_or(Ok(None), |it| self.place.write(it))
        {
            Ok(Some(bytes)) => {
                metrics.state_bytes_written.inc_by(bytes);
                return Outcome::Written;
            }
            Ok(None) => {}
            Err(error) => {
                metrics.save_failures.inc();
                if let Some(suppressed) = UNSAVED_LOG.admit() {
                    let error = error_chain(&error);
                    tracing::warn!(target: LOG_TARGET, %tenant, %error, suppressed, "cannot save the overdue counts of a tenant, so a crash would lose them; check the disk of storage.path");
                }
                if !self.is_awaited && *self.place.state.lock() == FileState::Written {
                    return Outcome::Kept;
                }
            }
        }
        let Err(error) = self.place.remove() else {
            return Outcome::Removed;
        };
        metrics.save_failures.inc();
        if let Some(suppressed) = WITHHELD_LOG.admit() {
            let error = error_chain(&error);
            tracing::error!(target: LOG_TARGET, %tenant, %error, suppressed, "can neither save nor delete the overdue counts of a tenant, so its counts are withheld; make storage.path writable");
        }
        Outcome::Stuck
    }
}

impl Place {
    pub(super) fn new(directory: TenantDir, state: FileState) -> Self {
        Self {
            directory,
            state: Mutex::new(state),
        }
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the size of the file; `None` if it is gone for good.
    fn write(&self, content: &SavedHome) -> Result<Option<u64>, SaveError> {
        let mut state = self.state.lock();
        if *state == FileState::Removed {
            return Ok(None);
        }
        let may_exist = || *state = FileState::Written;
        (self.directory.replace_home(content, HOME_SEED, may_exist)).map(Some)
    }

    pub(super) fn remove(&self) -> Result<(), SaveError> {
        let mut state = self.state.lock();
        if *state != FileState::Removed {
            self.directory.remove_home(*state == FileState::Written)?;
            *state = FileState::Removed;
        }
        Ok(())
    }
}
