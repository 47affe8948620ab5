//! A span in the edge store, packed into 88 bytes: its fixed [`Fact`]s, its [`Phase`], and [`Mark`]s for what later spans
//! have shown about it.
//!
//! ```text
//!  Waiting ──▶ Redundant, Repeated ──▶ Settled ──▶ Late, Unlikely
//!   │ │ └─────────────────────────────▶ │  ▲            ▲
//!   │ │                                 ▼  │            │
//!   │ └───────────────────────────────▶ Alone ──▶ AloneLate, AloneUnlikely
//!   ├──▶ Overdue ──▶ Late, AloneLate
//!   └──▶ Queued, CallRecord
//! ```
//!
//! A span can be removed in any phase.

// Long file: the phases, their transitions and invariants, and their saved form must be checked together.

use encoding::{Fields, put_number, put_signed, put_varint};
use registry::{KeyHasher, RestoreError};
use telemetry::broken_invariant;

use super::side_labels::{SharedLabels, SideLabels};
use super::span_arena::SpanList;
use crate::service_graphs::pair::edge::Connection;
use crate::service_graphs::read::half_edge::{HalfEdge, Role, TraceHash};
use crate::span_status::HttpClass;

/// Ends a list.
pub(crate) const NONE: u32 = u32::MAX;

/// The low bits of [`PendingSpan::since`], for the position of the span in its push.
const PLACE_BITS: u32 = 20;
const PLACE_MASK: u64 = (1 << PLACE_BITS) - 1;

/// The first bits of the [`Role`], the [`HttpClass`] and the [`Connection`] in [`PendingSpan::facts`].
const ROLE_SHIFT: u32 = 9;
const RESPONSE_SHIFT: u32 = 11;
const CONNECTION_SHIFT: u32 = 14;

/// The bits of a saved span, besides those of its [`Fact`]s. Version 0.1.0 ignores those from 23 to 27.
mod saved {
    use super::Mark;

    pub(super) const FACTS: u32 = (1 << 9) - 1;
    pub(super) const SETTLED: u32 = 1 << 11;
    pub(super) const CALL_RECORD: u32 = 1 << 12;
    pub(super) const REDUNDANT: u32 = 1 << 15;
    pub(super) const LATE: u32 = 1 << 16;
    pub(super) const UNLIKELY: u32 = 1 << 17;
    pub(super) const ALONE: u32 = 1 << 18;
    // Version 0.1.0 sets bit 21 for some settled client spans. It is ignored.
    pub(super) const REPEATED: u32 = 1 << 24;
    pub(super) const CLIENT_ERROR: u32 = 1 << 25;
    pub(super) const CONNECTION_SHIFT: u32 = 26;
    pub(super) const ROLE_SHIFT: u32 = 28;
    pub(super) const RESPONSE_SHIFT: u32 = 30;
    /// The bits of the phases that 0.2.0 rejects for a filtered span.
    pub(super) const LATER_PHASES: u32 = LATE | UNLIKELY | ALONE;
    /// How far these bits and the number of the labels are shifted in the place of a filtered span.
    pub(super) const FILTERED_PHASE_SHIFT: u32 = 4;
    pub(super) const FILTERED_LABELS_SHIFT: u32 = 23;
    pub(super) const MARKS: [(Mark, u32); 8] = [
        (Mark::InCallers, 1 << 9),
        (Mark::InCallees, 1 << 10),
        (Mark::CalledSeveral, 1 << 13),
        (Mark::SharesId, 1 << 14),
        (Mark::LocalParent, 1 << 19),
        (Mark::Nested, 1 << 20),
        (Mark::Poll, 1 << 22),
        (Mark::Succeeded, 1 << 23),
    ];
}

/// A property that a span has on its arrival, and keeps. [`HalfEdge`] describes each. Saved states contain the values.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fact {
    Messaging = 1,
    Database = 1 << 1,
    AlreadyCounted = 1 << 2,
    Failed = 1 << 3,
    Filtered = 1 << 4,
    NamelessDatabase = 1 << 5,
    Sampled = 1 << 6,
    Queue = 1 << 7,
    Root = 1 << 8,
}

/// A relation to other spans. It can change in any phase.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    /// The span is in the table of callers, by its own id.
    InCallers = 1,
    /// The span is in the table of callees, by the id of its parent.
    InCallees = 1 << 1,
    /// The span has called several services. All but the first have a [`Phase::CallRecord`].
    CalledSeveral = 1 << 2,
    /// The span has the same id as its counterpart. Spans with this parent id are children of the server span.
    SharesId = 1 << 3,
    /// Its parent is in the same service, and is not its caller.
    LocalParent = 1 << 4,
    /// The client span has another one directly above or below it.
    Nested = 1 << 5,
    /// The consumer span asks its queue for messages, and no span below it processes one.
    Poll = 1 << 6,
    /// Its first call has counted without a failure, so a further span of that call can add one.
    Succeeded = 1 << 7,
}

/// The state of a span in the store. The ledger has not counted it in the first four, unless its [`Fact`]s say so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(crate) enum Phase {
    /// It waits for a counterpart, and counts alone without one.
    Waiting,
    /// It waits, but is no call without a counterpart, because it is part of another span of its service.
    Redundant,
    /// Another server span of its service has counted with its client span. It waits in case that is sent again.
    Repeated,
    /// `wait` is over, and the server span keeps waiting, because the parents of its service usually arrive.
    Overdue,
    /// It was paired or discarded, and is kept for further counterparts or as a parent.
    Settled,
    /// It has counted without a counterpart, or belongs to a span that has. A counterpart must not count again.
    Alone,
    /// As `Settled` and `Alone`, after `wait`. A counterpart may well come late.
    Late,
    AloneLate,
    /// The same for spans that hardly ever get a late counterpart.
    Unlikely,
    AloneUnlikely,
    /// The producer has counted on the edge to its queue, so its consumers count from there.
    Queued,
    /// This is no span. It records that its parent has called its service.
    CallRecord,
}

/// An event that changes the [`Phase`] of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(crate) enum Transition {
    /// It has turned out to be part of another span of its service.
    MakeRedundant,
    /// The new server span belongs to a call that has counted.
    Repeat,
    /// It was paired or discarded.
    Settle,
    /// It counts without a counterpart.
    CountAlone,
    /// The producer counts without a consumer.
    CountOnQueue,
    /// Another span has joined the call that it counted alone: its server span, or a query below it.
    Join,
    /// `wait` is over, and a counterpart may well come late.
    KeepLate,
    /// `wait` is over, and a counterpart is unlikely.
    KeepUnlikely,
    /// The new entry only records a call.
    RecordCall,
}

/// The hash tables of a shard in which a span can be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Indexes {
    /// By its own id.
    pub(crate) as_caller: bool,
    /// By the id of its parent.
    pub(crate) as_callee: bool,
}

/// A span in the edge store. It waits for a counterpart, is kept for more of them, or connects other spans.
#[derive(Clone, Debug)]
pub(crate) struct PendingSpan {
    pub(crate) trace_id: [u8; 16],
    pub(crate) span_id: [u8; 8],
    pub(crate) parent_span_id: [u8; 8],
    pub(crate) labels: Option<SharedLabels>,
    duration_ns: u64,
    boundary_ns: u64,
    weight: f64,
    /// The arrival: milliseconds since the Unix epoch, and in the low bits the position in the
    /// push. So it gives the order of arrival across shards.
    since: u64,
    /// Its neighbors in its list of the arena.
    pub(crate) next: u32,
    pub(crate) previous: u32,
    /// [`paired_before`](Self::paired_before) of a server span, or [`called`](Self::called) of another.
    role_data: u32,
    /// The [`Fact`]s, the [`Role`], the [`HttpClass`] and [`connection`](Self::connection). With fields of their own,
    /// each span would take eight bytes more.
    facts: u16,
    marks: u8,
    phase: Phase,
}

const _: () = assert!(size_of::<PendingSpan>() <= 88);

impl Mark {
    /// The call of a [`Phase::CallRecord`] has not counted, because its called spans so far are filtered. All bits are
    /// taken, and a record has no id to share.
    pub(crate) const UNCOUNTED: Self = Self::SharesId;
}

impl Phase {
    /// Returns the next phase; `None` if the transition cannot happen in this one.
    #[inline]
    fn after(self, transition: Transition) -> Option<Self> {
        use Phase::{
            Alone, AloneLate, AloneUnlikely, CallRecord, Late, Overdue, Queued, Redundant,
            Repeated, Settled, Unlikely, Waiting,
        };
        use Transition as To;
        Some(match (transition, self) {
            (To::MakeRedundant, Waiting) => Redundant,
            (To::Repeat, Waiting | Redundant) => Repeated,
            (To::Settle, Waiting | Redundant | Repeated) => Settled,
            (To::Settle, Overdue) => Late,
            // Further spans can show this again, or after the span has counted.
            (To::MakeRedundant | To::Settle, phase) => phase,
            (To::CountAlone, Waiting | Settled) => Alone,
            (To::CountAlone, Overdue | Late) => AloneLate,
            (To::CountAlone, Unlikely) => AloneUnlikely,
            (To::CountOnQueue, Waiting) => Queued,
            (To::Join, Alone) => Settled,
            (To::Join, AloneLate) => Late,
            (To::Join, AloneUnlikely) => Unlikely,
            (To::KeepLate, Waiting) => Overdue,
            (To::KeepLate, Settled) => Late,
            (To::KeepLate, Alone) => AloneLate,
            (To::KeepUnlikely, Settled) => Unlikely,
            (To::KeepUnlikely, Alone) => AloneUnlikely,
            (To::KeepLate | To::KeepUnlikely, AloneLate | AloneUnlikely) => self,
            (To::RecordCall, Waiting | Redundant) => CallRecord,
            _ => return None,
        })
    }

    /// Returns the list that has the spans in this phase, and decides how long they stay.
    #[inline]
    pub(crate) fn list(self) -> SpanList {
        match self {
            Self::Waiting | Self::Redundant | Self::Repeated => SpanList::Waiting,
            Self::Settled | Self::Alone | Self::CallRecord => SpanList::Settled,
            Self::Overdue | Self::Late | Self::AloneLate | Self::Queued => SpanList::Late,
            Self::Unlikely | Self::AloneUnlikely => SpanList::Unlikely,
        }
    }

    /// Returns whether the span has neither counted nor been discarded.
    #[inline]
    pub(crate) fn is_open(self) -> bool {
        matches!(
            self,
            Self::Waiting | Self::Redundant | Self::Repeated | Self::Overdue
        )
    }

    /// Returns whether the span is no call without a counterpart.
    #[inline]
    pub(crate) fn is_spare(self) -> bool {
        matches!(self, Self::Redundant | Self::Repeated)
    }

    /// Returns whether the span has counted without a counterpart, and has got none since.
    #[inline]
    pub(crate) fn is_alone(self) -> bool {
        matches!(self, Self::Alone | Self::AloneLate | Self::AloneUnlikely)
    }

    /// Returns whether `wait` is over for the span.
    pub(crate) fn is_late(self) -> bool {
        matches!(self.list(), SpanList::Late | SpanList::Unlikely)
    }

    fn to_saved(self) -> u32 {
        use saved::{ALONE, CALL_RECORD, LATE, REDUNDANT, REPEATED, SETTLED, UNLIKELY};
        match self {
            Self::Waiting => 0,
            Self::Redundant => REDUNDANT,
            Self::Repeated => REDUNDANT | REPEATED,
            Self::Overdue => LATE,
            Self::Settled => SETTLED,
            Self::Alone => SETTLED | ALONE,
            Self::Late => SETTLED | LATE,
            Self::AloneLate => SETTLED | ALONE | LATE,
            Self::Unlikely => SETTLED | LATE | UNLIKELY,
            Self::AloneUnlikely => SETTLED | ALONE | LATE | UNLIKELY,
            // It is restored as a late producer that names its queue, which has the same effects.
            Self::Queued => SETTLED | LATE | Fact::Queue as u32,
            Self::CallRecord => SETTLED | CALL_RECORD,
        }
    }

    /// Reads the phase. Version 0.1.0 never clears most bits, so those of earlier phases can be set, too.
    fn from_saved(bits: u32) -> Self {
        use saved::{ALONE, CALL_RECORD, LATE, REDUNDANT, REPEATED, SETTLED, UNLIKELY};
        let has = |bit| bits & bit != 0;
        match (has(SETTLED), has(ALONE), has(LATE)) {
            _ if has(CALL_RECORD) => Self::CallRecord,
            (false, _, true) => Self::Overdue,
            (false, _, false) if has(REPEATED) => Self::Repeated,
            (false, _, false) if has(REDUNDANT) => Self::Redundant,
            (false, _, false) => Self::Waiting,
            (true, false, false) => Self::Settled,
            (true, true, false) => Self::Alone,
            (true, false, true) if has(UNLIKELY) => Self::Unlikely,
            (true, true, true) if has(UNLIKELY) => Self::AloneUnlikely,
            (true, false, true) => Self::Late,
            (true, true, true) => Self::AloneLate,
        }
    }
}

impl Indexes {
    pub(crate) const NONE: Self = Self::new(false, false);
    pub(crate) const CALLERS: Self = Self::new(true, false);
    pub(crate) const CALLEES: Self = Self::new(false, true);

    #[inline]
    pub(crate) const fn new(as_caller: bool, as_callee: bool) -> Self {
        Self {
            as_caller,
            as_callee,
        }
    }
}

impl PendingSpan {
    #[inline]
    pub(crate) fn new(half: &HalfEdge, labels: Option<SharedLabels>, now_ms: i64) -> Self {
        let facts = [
            (half.is_messaging, Fact::Messaging),
            (half.is_database, Fact::Database),
            (half.is_already_counted, Fact::AlreadyCounted),
            (half.is_failed, Fact::Failed),
            (half.is_filtered, Fact::Filtered),
            (half.is_nameless_database, Fact::NamelessDatabase),
            (half.is_sampled, Fact::Sampled),
            (half.has_queue, Fact::Queue),
            (half.is_root, Fact::Root),
        ];
        let marks = [
            (half.has_local_parent, Mark::LocalParent),
            (half.is_nested, Mark::Nested),
            (half.is_poll, Mark::Poll),
        ];
        Self {
            trace_id: half.trace_id,
            span_id: half.span_id,
            parent_span_id: half.parent_span_id,
            labels,
            duration_ns: half.duration_ns,
            boundary_ns: half.boundary_ns,
            weight: half.weight,
            since: (now_ms as u64) << PLACE_BITS | u64::from(half.source) & PLACE_MASK,
            next: NONE,
            previous: NONE,
            role_data: 0,
            facts: facts
                .into_iter()
                .fold(pack(half.role, half.response), |all, (is_set, fact)| {
                    all | (u16::from(is_set) * fact as u16)
                }),
            marks: marks.into_iter().fold(0, |all, (is_set, mark)| {
                all | (u8::from(is_set) * mark as u8)
            }),
            phase: match half.is_redundant {
                true => Phase::Redundant,
                false => Phase::Waiting,
            },
        }
    }

    #[inline]
    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Changes the phase. For a span in a shard, call [`Shard::advance`](super::shard::Shard::advance), which also moves
    /// it to its next list.
    #[inline]
    #[track_caller]
    pub(crate) fn advance(&mut self, transition: Transition) {
        match self.phase.after(transition) {
            Some(next) => self.phase = next,
            None => broken_invariant(),
        }
        debug_assert!(self.has_possible_phase(), "{self:?}");
    }

    /// Makes the span a mere parent that no hash table has. The caller counts or discards it.
    #[inline]
    pub(crate) fn retire(&mut self) {
        self.phase = Phase::Settled;
        self.set_indexes(Indexes::NONE);
    }

    /// Returns whether a span with its facts can be in its phase.
    fn has_possible_phase(&self) -> bool {
        let (role, is_messaging) = (self.role(), self.is(Fact::Messaging));
        match self.phase {
            Phase::Waiting | Phase::Redundant | Phase::Settled => true,
            Phase::Repeated | Phase::CallRecord => role == Role::Server && !self.is_filtered(),
            Phase::Overdue => role == Role::Server && !is_messaging,
            Phase::Queued => role == Role::Client && is_messaging,
            Phase::Late
            | Phase::Unlikely
            | Phase::Alone
            | Phase::AloneLate
            | Phase::AloneUnlikely => role != Role::Internal,
        }
    }

    /// Creates a server span, and notes the history of its service at this time.
    #[inline]
    pub(crate) fn server(half: &HalfEdge, labels: SharedLabels, now_ms: i64) -> Self {
        Self {
            role_data: labels
                .parents
                .as_ref()
                .map_or(0, |history| history.paired()),
            ..Self::new(half, Some(labels), now_ms)
        }
    }

    #[inline]
    pub(crate) fn role(&self) -> Role {
        match self.facts >> ROLE_SHIFT & 0b11 {
            0 => Role::Client,
            1 => Role::Server,
            _ => Role::Internal,
        }
    }

    #[inline]
    fn response(&self) -> HttpClass {
        match self.facts >> RESPONSE_SHIFT & 0b111 {
            0 => HttpClass::Unknown,
            1 => HttpClass::Success,
            2 => HttpClass::Redirect,
            3 => HttpClass::ServerError,
            _ => HttpClass::ClientError,
        }
    }

    /// Returns the number of paired calls to a server span's service before the span arrived.
    pub(crate) fn paired_before(&self) -> u32 {
        if self.role() == Role::Server {
            self.role_data
        } else {
            0
        }
    }

    /// Returns the first service that the span has called; 0 for none. A server span has no room for
    /// it, and a [`Phase::CallRecord`] for each service instead.
    #[inline]
    pub(crate) fn called(&self) -> u32 {
        if self.role() == Role::Server {
            0
        } else {
            self.role_data
        }
    }

    #[inline]
    pub(crate) fn set_called(&mut self, service: u32) {
        debug_assert_ne!(self.role(), Role::Server);
        self.role_data = service;
    }

    /// Returns the connection with which its first call, or the call of a [`Phase::CallRecord`], has counted.
    #[inline]
    pub(crate) fn connection(&self) -> Connection {
        match self.facts >> CONNECTION_SHIFT {
            0 => Connection::Direct,
            1 => Connection::Messaging,
            2 => Connection::FromQueue,
            _ => Connection::Database,
        }
    }

    #[inline]
    pub(crate) fn set_connection(&mut self, connection: Connection) {
        let bits = match connection {
            Connection::Messaging => 1,
            Connection::FromQueue => 2,
            Connection::Database => 3,
            // Two spans have no other connection.
            _ => 0,
        };
        self.facts = self.facts & !(0b11 << CONNECTION_SHIFT) | bits << CONNECTION_SHIFT;
    }

    pub(crate) fn since(&self) -> u64 {
        self.since
    }

    pub(crate) fn since_ms(&self) -> i64 {
        (self.since >> PLACE_BITS) as i64
    }

    /// Returns the position of the span in its push.
    pub(crate) fn place(&self) -> u32 {
        (self.since & PLACE_MASK) as u32
    }

    /// Returns the start and the end of a client span, in nanoseconds since the Unix epoch.
    pub(crate) fn client_start_ns(&self) -> u64 {
        self.boundary_ns.saturating_sub(self.duration_ns)
    }

    pub(crate) fn client_end_ns(&self) -> u64 {
        self.boundary_ns
    }

    #[inline]
    pub(crate) fn is(&self, fact: Fact) -> bool {
        self.facts & fact as u16 != 0
    }

    #[inline]
    pub(crate) fn has(&self, mark: Mark) -> bool {
        self.marks & mark as u8 != 0
    }

    #[inline]
    pub(crate) fn set(&mut self, mark: Mark, is_set: bool) {
        self.marks = self.marks & !(mark as u8) | (u8::from(is_set) * mark as u8);
    }

    pub(crate) fn indexes(&self) -> Indexes {
        Indexes::new(self.has(Mark::InCallers), self.has(Mark::InCallees))
    }

    #[inline]
    pub(crate) fn set_indexes(&mut self, indexes: Indexes) {
        self.set(Mark::InCallers, indexes.as_caller);
        self.set(Mark::InCallees, indexes.as_callee);
    }

    /// Returns whether the queue is a node between this span and its counterparts.
    #[inline]
    pub(crate) fn has_queue(&self) -> bool {
        self.is(Fact::Queue) || self.phase == Phase::Queued
    }

    /// Marks a free place, so that a location that was noted before does not find the span again.
    pub(crate) fn forget_arrival(&mut self) {
        self.since = u64::MAX;
    }

    /// Moves the span out of its place, which keeps no labels.
    #[inline]
    pub(crate) fn take(&mut self) -> Self {
        Self {
            labels: self.labels.take(),
            ..*self
        }
    }

    /// Returns the hash of the span in the table of callers.
    pub(crate) fn hash_as_caller(&self) -> u32 {
        TraceHash::of(self.trace_id, KeyHasher::new()).with(self.span_id)
    }

    /// Returns whether a filter policy rejected the span.
    pub(crate) fn is_filtered(&self) -> bool {
        self.is(Fact::Filtered)
    }

    /// Returns the service of the span; 0 if it is unknown.
    pub(crate) fn service(&self) -> u32 {
        self.labels.as_ref().map_or(0, |labels| labels.service)
    }

    /// Returns the number of spans that the ledger still has to count with this one: 0 or 1. It has counted a filtered
    /// span on its arrival.
    pub(crate) fn spans(&self) -> u64 {
        u64::from(self.phase.is_open() && !self.is(Fact::AlreadyCounted) && !self.is_filtered())
    }

    /// Returns whether this is a counted client span that is saved for later server spans: a producer,
    /// or one whose server span is late.
    pub(crate) fn is_kept_client(&self) -> bool {
        let is_late = self.phase.is_late() && self.phase.is_alone();
        self.role() == Role::Client
            && (self.is(Fact::Messaging) || is_late)
            && !self.phase.is_open()
            && self.has(Mark::InCallers)
            && !self.has(Mark::CalledSeveral)
    }

    /// Returns whether this is a server span that has counted without its client span.
    pub(crate) fn is_counted_server(&self) -> bool {
        self.role() == Role::Server && self.phase.is_alone()
    }

    /// Returns whether the span is no call if it stays alone, because it is part of another span of
    /// its service.
    pub(crate) fn is_redundant(&self) -> bool {
        let is_request = self.role() == Role::Server && !self.is(Fact::Messaging);
        self.phase.is_spare() || (is_request || self.has(Mark::Poll)) && self.has(Mark::LocalParent)
    }

    /// Appends the span to an [image](crate::service_graphs::saved::store_image) of the time `now_ms`, in which its
    /// labels have the number `labels`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>, mut labels: u64, now_ms: i64) {
        let (mut bits, mut place) = (self.saved_bits(), u64::from(self.place()));
        if self.is_filtered() {
            // Version 0.2.0 would count a span with labels. It ignores the high bits of the place.
            place |= std::mem::take(&mut labels) << saved::FILTERED_LABELS_SHIFT
                | u64::from(bits & saved::LATER_PHASES) << saved::FILTERED_PHASE_SHIFT;
            bits &= !saved::LATER_PHASES;
        }
        put_varint(out, labels);
        out.extend_from_slice(&self.trace_id);
        out.extend_from_slice(&self.span_id);
        out.extend_from_slice(&self.parent_span_id);
        out.extend_from_slice(&bits.to_le_bytes());
        out.extend_from_slice(&self.boundary_ns.to_le_bytes());
        put_varint(out, self.duration_ns);
        put_varint(out, self.role_data.into());
        put_number(out, self.weight);
        put_signed(out, now_ms.saturating_sub(self.since_ms()));
        put_varint(out, place);
    }

    fn saved_bits(&self) -> u32 {
        let response = match self.response() {
            HttpClass::ClientError => saved::CLIENT_ERROR,
            _ => u32::from(self.facts >> RESPONSE_SHIFT & 0b11) << saved::RESPONSE_SHIFT,
        };
        let role = u32::from(self.facts >> ROLE_SHIFT & 0b11) << saved::ROLE_SHIFT;
        let connection = u32::from(self.facts >> CONNECTION_SHIFT) << saved::CONNECTION_SHIFT;
        let facts = u32::from(self.facts) & saved::FACTS | role | response | connection;
        let marks = saved::MARKS.into_iter().filter(|(mark, _)| self.has(*mark));
        marks.fold(facts | self.phase.to_saved(), |all, (_, bit)| all | bit)
    }

    /// Reads an encoded span. At `now_ms`, it has waited as long as when it was encoded.
    ///
    /// # Errors
    ///
    /// [`RestoreError`].
    pub(crate) fn decode(
        fields: &mut Fields<'_>,
        label_sets: &[Option<SharedLabels>],
        now_ms: i64,
    ) -> Result<Self, RestoreError> {
        let mut labels = fields.index()?;
        let (trace_id, span_id, parent_span_id) =
            (fields.array()?, fields.array()?, fields.array()?);
        let mut bits = fields.u32()?;
        let (boundary_ns, duration_ns) = (fields.u64()?, fields.varint()?);
        let (role_data, weight) = (fields.small()?, fields.number()?);
        let (waited_ms, place) = (fields.signed()?, fields.varint()?);
        if bits & Fact::Filtered as u32 != 0 {
            labels = (place >> saved::FILTERED_LABELS_SHIFT) as usize;
            bits |= (place >> saved::FILTERED_PHASE_SHIFT) as u32 & saved::LATER_PHASES;
        }
        let labels = label_sets.get(labels).cloned();
        let labels = labels.ok_or(RestoreError::damaged("a span has unknown labels"))?;
        let response = match bits & saved::CLIENT_ERROR {
            0 => bits >> saved::RESPONSE_SHIFT,
            _ => 4,
        };
        let role = bits >> saved::ROLE_SHIFT & 0b11;
        let connection = bits >> saved::CONNECTION_SHIFT & 0b11;
        let marks = saved::MARKS.into_iter().filter(|(_, bit)| bits & bit != 0);
        let mut span = Self {
            trace_id,
            span_id,
            parent_span_id,
            facts: (bits & saved::FACTS
                | role << ROLE_SHIFT
                | response << RESPONSE_SHIFT
                | connection << CONNECTION_SHIFT) as u16,
            marks: marks.fold(0, |all, (mark, _)| all | mark as u8),
            phase: Phase::from_saved(bits),
            boundary_ns,
            duration_ns,
            role_data,
            weight,
            since: (now_ms.saturating_sub(waited_ms) as u64) << PLACE_BITS | place & PLACE_MASK,
            labels,
            next: NONE,
            previous: NONE,
        };
        if span.labels.is_none() && span.role() != Role::Internal {
            // Version 0.2.0 keeps no labels of filtered spans.
            span.labels = Some(SideLabels::of_node(""));
        }
        match span.has_possible_phase() {
            true => Ok(span),
            false => Err(RestoreError::damaged("a span is in an impossible phase")),
        }
    }

    /// Returns the half-edge that this span was created from.
    pub(crate) fn half(&self) -> HalfEdge {
        HalfEdge {
            trace_id: self.trace_id,
            span_id: self.span_id,
            parent_span_id: self.parent_span_id,
            role: self.role(),
            is_messaging: self.is(Fact::Messaging),
            has_queue: self.has_queue(),
            is_database: self.is(Fact::Database),
            is_nameless_database: self.is(Fact::NamelessDatabase),
            is_root: self.is(Fact::Root),
            shares_id: false,
            is_broker_request: false,
            is_poll: self.has(Mark::Poll),
            is_redundant: self.phase.is_spare(),
            has_local_parent: self.has(Mark::LocalParent),
            is_nested: self.has(Mark::Nested),
            response: self.response(),
            is_already_counted: !self.phase.is_open() || self.is(Fact::AlreadyCounted),
            is_failed: self.is(Fact::Failed),
            is_sampled: self.is(Fact::Sampled),
            is_filtered: self.is_filtered(),
            labels: self
                .labels
                .as_ref()
                .map(|labels| labels.key)
                .unwrap_or_default(),
            duration_ns: self.duration_ns,
            boundary_ns: self.boundary_ns,
            weight: self.weight,
            source: self.place(),
        }
    }
}

#[inline]
fn pack(role: Role, response: HttpClass) -> u16 {
    let role = match role {
        Role::Client => 0,
        Role::Server => 1,
        Role::Internal => 2,
    };
    let response = match response {
        HttpClass::Unknown => 0,
        HttpClass::Success => 1,
        HttpClass::Redirect => 2,
        HttpClass::ServerError => 3,
        HttpClass::ClientError => 4,
    };
    role << ROLE_SHIFT | response << RESPONSE_SHIFT
}

#[cfg(test)]
mod tests {
    use strum::VariantArray as _;

    use super::*;

    #[test]
    fn no_transition_reopens_a_span_or_moves_it_back_before_wait() {
        for &phase in Phase::VARIANTS {
            for next in Transition::VARIANTS
                .iter()
                .filter_map(|it| phase.after(*it))
            {
                assert!(phase.is_open() || !next.is_open(), "{phase:?} {next:?}");
                assert!(!phase.is_late() || next.is_late(), "{phase:?} {next:?}");
            }
        }
    }

    /// The numbers are bits of released versions, which read and write them.
    #[test]
    fn saved_bits_keep_their_meaning() {
        let server = 1 << 28;
        for (bits, left_over, phase) in [
            (&[0, 3, 9, 10, 19, 20, 22, 31][..], 0, Phase::Waiting),
            (&[15], 0, Phase::Redundant),
            (&[15, 24, 25, 28], 0, Phase::Repeated),
            (&[8, 16, 28, 30], 0, Phase::Overdue),
            (&[11, 13, 14, 23], 1 << 15 | 1 << 21, Phase::Settled),
            (&[1, 11, 18], 0, Phase::Alone),
            (&[0, 7, 11, 16], 0, Phase::Late),
            (&[11, 16, 18, 30, 31], 1 << 21, Phase::AloneLate),
            (&[11, 16, 17], 0, Phase::Unlikely),
            (&[11, 16, 17, 18, 28], 0, Phase::AloneUnlikely),
            (&[2, 10, 11, 12, 28], 1 << 15, Phase::CallRecord),
        ] {
            let bits: u32 = bits.iter().map(|bit| 1 << bit).sum();
            let span = decoded(bits | left_over).unwrap();
            assert_eq!((span.phase(), span.saved_bits()), (phase, bits));
        }
        assert_eq!(
            decoded(server | 1 << 25).unwrap().half().response,
            HttpClass::ClientError
        );
        assert!(
            decoded(server | 1 << 16 | 1).is_err(),
            "an overdue consumer"
        );

        let mut producer = decoded(1).unwrap();
        producer.advance(Transition::CountOnQueue);
        assert_eq!(producer.saved_bits(), 1 | 1 << 7 | 1 << 11 | 1 << 16);
    }

    #[test]
    fn filtered_span_is_saved_as_version_0_2_expects_it() {
        let (filtered, settled) = (1_u32 << 4, 1 << 11);
        let span = decoded(filtered | settled | 0b111 << 16).unwrap();
        assert!(span.labels.is_some(), "the matcher needs labels");
        let mut bytes = Vec::new();
        span.encode(&mut bytes, 1, 0);
        assert_eq!(bytes[0], 0, "the number of its labels");
        assert_eq!(bytes[33..37], (filtered | settled).to_le_bytes());

        let labels = [None, Some(SideLabels::of_node("proxy"))];
        let span = PendingSpan::decode(&mut Fields::new(&bytes), &labels, 0).unwrap();
        assert_eq!((span.phase(), span.place()), (Phase::AloneUnlikely, 0));
        assert_eq!(span.labels.unwrap().name(), "proxy");
    }

    fn decoded(bits: u32) -> Result<PendingSpan, RestoreError> {
        let mut bytes = Vec::new();
        PendingSpan::new(&HalfEdge::default(), None, 0).encode(&mut bytes, 0, 0);
        bytes[33..37].copy_from_slice(&bits.to_le_bytes());
        PendingSpan::decode(&mut Fields::new(&bytes), &[None], 0)
    }
}
