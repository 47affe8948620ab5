//! Spills overdue counts to disk, so that a crash loses one interval even if a tenant's rounds do not finish.
//!
//! The *spill file* has what a planned stop would save. It is written ahead: while it exists, no state and no
//! increments leave the generator before the file says so. Otherwise the next process would send them again.
//! See docs/internals/adr/0077-bound-the-loss-of-a-crash.md.
//!
//! The caller owns the tenants and their locks. It keeps a [`Spill`] for each, reports each step of the tenant to it, and
//! lends it to the [`Writer`] as a [`Locked`] tenant.

mod change;
mod scan;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use homes::{Answer, Exposure, NodeId, Tenant, Ticket, View};
use model::TenantId;
use proto::cluster::home_request::Kind;
use proto::cluster::{AppliedIncrements, HomeRequest};

pub(crate) use self::change::Change;
use self::change::{FileState, Place};
pub(crate) use self::writer::Writer;
use crate::memory::TenantMemory;
use crate::state::directory::TenantDir;
use crate::tenants::Tenants;

/// The time that a healthy round of a small tenant may take.
const ROUND_TIME: Duration = Duration::from_secs(2);

/// The age of a tenant's unwritten counts, and their file. Times are those of the voter.
#[derive(Debug, Default)]
pub(crate) struct Spill {
    /// The time before which all counts are in samples or at a home; `None` before the first step.
    written_until: Option<Duration>,
    /// The time at which all new counts last became a state or increments, until these are written.
    cut_at: Option<Duration>,
    /// The time of the last attempt to save.
    saved_at: Duration,
    /// Whether it has old counts that neither these times nor the file cover.
    is_overdue: bool,
    file: Option<Box<File>>,
}

/// A tenant whose lock the caller holds, with all that its file needs.
#[derive(Debug)]
pub(crate) struct Locked<'a> {
    pub(crate) id: &'a TenantId,
    pub(crate) spill: &'a mut Spill,
    pub(crate) machine: &'a Tenant,
    /// The last increments of each helper that the series have.
    pub(crate) applied: &'a [AppliedIncrements],
    pub(crate) memory: &'a TenantMemory,
    /// The time that timeouts allow for sending its state once.
    pub(crate) transfer_time: Duration,
}

/// A request that waits for the file, with its receiver.
pub(crate) type Withheld = (NodeId, HomeRequest, Ticket);

/// A file that exists, or may exist.
#[derive(Debug)]
struct File {
    place: Arc<Place>,
    /// The exposure of its content; `None` if that is not known, as during a write.
    exposure: Option<Exposure>,
    /// The number of its unwritten spans.
    spans: u64,
    /// Whether a write has included counts that were in no state and no increments yet.
    has_live_counts: bool,
    /// Whether the tenant has caught up, so that the file can go.
    is_obsolete: bool,
    /// Whether it could be neither written nor deleted.
    is_stuck: bool,
    /// The requests that wait for the next write, and whether a candidate does.
    withheld: Vec<Withheld>,
    is_claimed: bool,
}

impl Spill {
    pub(crate) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns whether the file may have counts that are still in the instance.
    pub(crate) fn has_live_counts(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.has_live_counts)
    }

    /// Returns the directory of the file, if there may be one.
    pub(crate) fn directory(&self) -> Option<&Path> {
        Some(self.file.as_ref()?.place.path())
    }

    /// Continues with the file of the previous process, if that has unwritten spans. The outage may not be over.
    pub(crate) fn keep_restored_file(&mut self, directory: &TenantDir, spans: u64) {
        if spans > 0 {
            self.file
                .insert(Box::new(File::new(directory.clone(), FileState::Written)))
                .spans = spans;
        }
    }

    /// Notes that the state machine has got all counts so far.
    pub(crate) fn note_cut(&mut self, now: Duration) {
        self.cut_at = Some(now);
    }

    /// Notes that the series have got counts from before the last cut.
    pub(crate) fn undo_cut(&mut self) {
        self.cut_at = None;
    }

    /// Notes that the series have got counts that a helper had on its disk, and now deletes there.
    pub(crate) fn note_overdue_counts(&mut self) {
        self.undo_cut();
        self.is_overdue = true;
    }

    /// Returns a request if it may leave at once. Otherwise [`end_step`](Self::end_step) or the writer sends it.
    pub(crate) fn withhold(
        &mut self,
        to: &str,
        mut request: HomeRequest,
        ticket: Ticket,
    ) -> Option<HomeRequest> {
        let (Some(file), Ticket::Copy(_) | Ticket::Increments(_)) = (&mut self.file, ticket) else {
            return Some(request);
        };
        match &mut request.kind {
            Some(Kind::Increments(counts) | Kind::Relay(counts)) => {
                counts.is_overdue = !file.is_obsolete
            }
            // A round waits only for its last copy.
            _ => file
                .withheld
                .retain(|(.., it)| !matches!(it, Ticket::Copy(_))),
        }
        file.withheld.push((to.to_owned(), request, ticket));
        None
    }

    /// Returns whether an answer must not leave before the next write, which is urgent then.
    pub(crate) fn withholds_answer(&mut self, answer: &Answer, machine: &Tenant) -> bool {
        // The file says nothing about the copy of another home, so a bad disk must not hold that back.
        let copy = machine.copy().map(|copy| copy.mark.version);
        let is_own = answer
            .state
            .as_ref()
            .is_some_and(|it| Some(it.mark.version) != copy);
        // Increments can change between any two claims, so a candidate must not wait until the file has those, too.
        let has_states = |saved: &Exposure| saved.has_same_states(&machine.exposure());
        match &mut self.file {
            Some(file) if is_own && !file.exposure.as_ref().is_some_and(has_states) => {
                file.is_claimed = true;
                true
            }
            _ => false,
        }
    }

    /// Notes the progress of a step at the time `now`, and sends the withheld requests that the file covers. Returns
    /// whether the file needs a write or a removal that can succeed.
    pub(crate) fn end_step(
        &mut self,
        (machine, view): (&Tenant, &View),
        now: Duration,
        collection_interval: impl FnOnce() -> Duration,
        send: impl FnMut(Withheld),
    ) -> bool {
        let written_until = self.written_until.get_or_insert(now);
        let written = self.cut_at.take_if(|_| machine.unwritten_spans(view) == 0);
        if let Some(cut_at) = written {
            (*written_until, self.is_overdue) = (cut_at.max(*written_until), false);
        }
        let Some(file) = &mut self.file else {
            return false;
        };
        if let Some(cut_at) = written {
            // A round from the start of an outage lacks most counts of the file.
            file.is_obsolete |= cut_at + collection_interval().max(ROUND_TIME) >= self.saved_at;
        }
        if file.needs_change() && file.is_current(machine) {
            file.send_withheld(send);
        }
        file.needs_change() && !file.is_stuck
    }

    /// Deletes the file at once. Returns whether it is gone. Blocks.
    pub(crate) fn remove_file(&mut self) -> bool {
        let Some(file) = &mut self.file else {
            return true;
        };
        // The writer sends the withheld requests or reports the failure. Then it saves the remaining counts again.
        (file.is_obsolete, self.is_overdue) = (true, true);
        file.place.remove().is_ok()
    }

    /// Deletes the file and the withheld counts. Blocks.
    pub(crate) fn forget(&mut self) {
        if self.remove_file() {
            *self = Self::default();
        } else if let Some(file) = &mut self.file {
            file.withheld.clear();
        }
    }
}

impl File {
    fn new(directory: TenantDir, state: FileState) -> Self {
        Self {
            place: Arc::new(Place::new(directory, state)),
            exposure: None,
            spans: 0,
            has_live_counts: false,
            is_obsolete: false,
            is_stuck: false,
            withheld: Vec::new(),
            is_claimed: false,
        }
    }

    fn is_current(&self, machine: &Tenant) -> bool {
        self.exposure
            .as_ref()
            .is_some_and(|it| *it == machine.exposure())
    }

    fn needs_change(&self) -> bool {
        self.is_obsolete || self.is_claimed || !self.withheld.is_empty()
    }

    fn send_withheld(&mut self, send: impl FnMut(Withheld)) {
        self.is_claimed = false;
        self.withheld.drain(..).for_each(send);
    }
}

/// Returns the number of spans that are in no state and no increments yet. Those for fallback series are left out: a
/// file must never have them, because their samples do not wait for it.
fn live_spans(tenants: &Tenants, tenant: &TenantId) -> u64 {
    let instance = tenants.get(tenant).filter(|it| !it.fallback().is_on());
    instance.map_or(0, |it| {
        let spans = it.role().uncopied_spans();
        // An idle home has no series, and no round would take these spans.
        if spans > 0 && it.is_home() && it.collector.is_idle(&it.registry()) {
            0
        } else {
            spans
        }
    })
}
