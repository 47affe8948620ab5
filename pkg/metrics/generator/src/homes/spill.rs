//! Spills overdue counts to disk, so that a crash loses one interval even if a tenant's rounds do not finish.
//!
//! The *spill file* has what a planned stop would save. It is written ahead: while it exists, no state and no
//! increments leave the generator before the file says so. Otherwise the next process would send them again.
//! See docs/internals/adr/0077-bound-the-loss-of-a-crash.md.

mod writer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use homes::{Answer, Collection, Exposure, NodeId, Tenant, Ticket};
use model::TenantId;
use parking_lot::Mutex;
use proto::cluster::HomeRequest;
use proto::cluster::home_request::Kind;

pub(super) use self::writer::Writer;
use super::Homes;
use super::entry::Entry;
use super::series_host::SeriesHost;
use crate::state::directory::TenantDir;
use crate::throttle::Work;

/// The time that a healthy round of a small tenant may take.
const ROUND_TIME: Duration = Duration::from_secs(2);

/// The age of a tenant's unwritten counts, and their file. Times are those of the voter.
#[derive(Debug, Default)]
pub(super) struct Spill {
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

/// A file that exists, or may exist.
#[derive(Debug)]
struct File {
    place: Arc<Place>,
    /// The exposure of its content; `None` if that is not known, as during a write.
    exposure: Option<Exposure>,
    /// The number of its unwritten spans.
    spans: u64,
    /// Whether the tenant has caught up, so that the file can go.
    is_obsolete: bool,
    /// Whether it could be neither written nor deleted.
    is_stuck: bool,
    /// The requests that wait for the next write, and whether a candidate does.
    withheld: Vec<(NodeId, HomeRequest, Ticket)>,
    is_claimed: bool,
}

/// The directory of a file. The writer uses it without the tenant's lock.
#[derive(Debug)]
struct Place {
    directory: TenantDir,
    /// It is locked during each change, so that no late write brings the file back.
    state: Mutex<FileState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileState {
    Unwritten,
    Written,
    /// It is gone for good.
    Removed,
}

impl Spill {
    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Continues with the file of the previous process, if that has unwritten spans. The outage may not be over.
    pub(super) fn keep_restored_file(&mut self, directory: &TenantDir, spans: u64) {
        if spans > 0 {
            self.file
                .insert(Box::new(File::new(directory.clone(), FileState::Written)))
                .spans = spans;
        }
    }

    /// Notes that the state machine has got all counts so far.
    pub(super) fn note_cut(&mut self, now: Duration) {
        self.cut_at = Some(now);
    }

    /// Notes that the series have got counts from before the last cut.
    pub(super) fn undo_cut(&mut self) {
        self.cut_at = None;
    }

    /// Returns a request if it may leave at once. Otherwise [`SeriesHost::update_spill`] sends it.
    pub(super) fn withhold(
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

    /// Deletes the file at once. Returns whether it is gone. Blocks.
    pub(super) fn remove_file(&mut self) -> bool {
        let Some(file) = &mut self.file else {
            return true;
        };
        // The writer sends the withheld requests or reports the failure. Then it saves the remaining counts again.
        (file.is_obsolete, self.is_overdue) = (true, true);
        file.place.remove().is_ok()
    }

    /// Deletes the file and the withheld counts. Blocks.
    pub(super) fn forget(&mut self) {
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
            place: Arc::new(Place {
                directory,
                state: Mutex::new(state),
            }),
            exposure: None,
            spans: 0,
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

    fn send_withheld(&mut self, homes: &Homes, tenant: &TenantId, state_bytes: usize) {
        self.is_claimed = false;
        for (to, request, ticket) in self.withheld.drain(..) {
            homes
                .state
                .outbox
                .add(&to, tenant, request, ticket, state_bytes);
        }
    }
}

impl SeriesHost<'_> {
    /// Ends a step: notes its progress, and sends withheld requests or asks for the write that they need.
    pub(super) fn update_spill(&mut self, machine: &Tenant, knows_home: bool) {
        let (homes, spill) = (self.homes, &mut *self.spill);
        let written_until = spill.written_until.get_or_insert(self.now);
        let written = spill
            .cut_at
            .take_if(|_| machine.unwritten_spans(self.view) == 0);
        if let Some(cut_at) = written {
            (*written_until, spill.is_overdue) = (cut_at.max(*written_until), false);
        }
        let Some(file) = &mut spill.file else { return };
        if let Some(cut_at) = written {
            // A round from the start of an outage lacks most counts of the file.
            let interval = homes
                .tenants
                .config_of(self.tenant)
                .registry
                .collection_interval;
            file.is_obsolete |= cut_at + interval.max(ROUND_TIME) >= spill.saved_at;
        }
        if file.needs_change() && file.is_current(machine) {
            file.send_withheld(homes, self.tenant, self.series.state_bytes);
        }
        // Without a home, increments are rejected again and again. Those writes wait for spare time.
        if file.needs_change() && knows_home && !file.is_stuck {
            homes.state.spills.hurry(self.tenant);
        }
    }
}

impl Entry {
    /// Returns an answer if it may leave. Otherwise it returns no decision, and the candidate repeats its claim.
    pub(super) fn withhold_state(
        &mut self,
        homes: &Homes,
        tenant: &TenantId,
        answer: Answer,
    ) -> Answer {
        // The file says nothing about the copy of another home, so a bad disk must not hold that back.
        let copy = self.machine.copy().map(|copy| copy.mark.version);
        let is_own = answer
            .state
            .as_ref()
            .is_some_and(|it| Some(it.mark.version) != copy);
        // Increments can change between any two claims, so a candidate must not wait until the file has those, too.
        let has_states = |saved: &Exposure| saved.has_same_states(&self.machine.exposure());
        match &mut self.spill.file {
            Some(file) if is_own && !file.exposure.as_ref().is_some_and(has_states) => {
                file.is_claimed = true;
                homes.state.spills.hurry(tenant);
                Answer::default()
            }
            _ => answer,
        }
    }

    /// Collects increments at once that a helper had on its disk, or else spills them. That file goes now.
    pub(super) fn secure_overdue_counts(&mut self, homes: &Homes, tenant: &TenantId, now: Instant) {
        self.spill.undo_cut();
        self.spill.is_overdue = true;
        homes.state.spills.hurry(tenant);
        if homes.throttle().admits(Work::Requests) {
            homes.throttle().charge(Work::Requests);
            self.step(homes, tenant, now, |step| {
                step.collect(Some(Collection::Regular))
            });
        }
    }
}
