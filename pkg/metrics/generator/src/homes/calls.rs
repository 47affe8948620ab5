//! Calls between generators (`spanmill.v1.Homes/Exchange`). One call carries requests of many tenants.
//!
//! A tenant with a large state has calls of its own, so that no other one waits for its bytes or its lock.
//!
//! A call costs much more CPU time than a request in it. So the requests of tenants that are handled together leave
//! together. If one of both generators is slow, routine requests also wait for later ones.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use homes::limits::{CALL_TIMEOUT, CLAIM_TIMEOUT, COPY_TIMEOUT};
use homes::{Answer, Failure, NodeId, Outcome, Request, Ticket};
use model::TenantId;
use parking_lot::Mutex;
use placement::Member;
use prost::Message as _;
use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswer, HomeAnswers, HomeOutcome, HomeRequest, HomeRequests};
use tokio::sync::Notify;

use super::entry::Entry;
use super::wire::transfer_time;
use super::{Homes, copy_patches, shared_targets, wire};
use crate::state::pieces::{self, LARGE_BYTES};

/// The number of requests in a call, and the size at which it gets no more.
const MAX_REQUESTS: usize = 128;
const FULL_CALL_BYTES: usize = 1 << 20;

/// The duration of a call from which its receiver counts as slow, and for how long.
const SLOW_CALL: Duration = Duration::from_millis(250);
const SLOW_TIME: Duration = Duration::from_secs(10);

/// The least time between two batches of routine requests to a slow generator.
const BATCH_INTERVAL: Duration = Duration::from_millis(400);

/// The longest time for which a [`Cork`] holds a request.
const MAX_CORK_TIME: Duration = Duration::from_millis(20);

/// A call to another generator. Its result must be passed to [`Homes::finish`].
#[derive(Debug)]
#[must_use = "tenants wait for the result"]
pub struct Call {
    /// The generator.
    pub to: Member,
    /// The pieces of the request message.
    pub message: Vec<Bytes>,
    /// The time without progress after which the call has failed.
    pub timeout: Duration,
    /// Whether it is about a tenant with a large state, and should not share a connection with small calls.
    pub is_large: bool,
    sent: Instant,
    tickets: Vec<(TenantId, Ticket)>,
}

/// Requests for a generator that has left the ring. They must be passed to [`Homes::give_up`].
#[derive(Debug)]
#[must_use = "tenants wait for the result"]
pub struct Unsendable {
    to: NodeId,
    tickets: Vec<(TenantId, Ticket)>,
}

/// The reason why a call of another generator is rejected.
#[derive(Debug, thiserror::Error)]
pub enum AnswerError {
    /// The message cannot be read.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    /// The message is for another generator.
    #[error("another generator has this address")]
    OtherGenerator,
}

/// The id of a generator, a timeout, and the tenant if it is large. Requests with the same ones share a call.
type Destination = (NodeId, Duration, Option<TenantId>);

/// Requests that wait for a call.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    requests: Mutex<BTreeMap<Destination, Vec<Queued>>>,
    /// Locked after `requests`.
    slow_links: Mutex<BTreeMap<NodeId, SlowLink>>,
    /// The deadline of the current [`Cork`]. Locked after `requests`.
    corked_until: Mutex<Option<Instant>>,
    total: AtomicU64,
    added: Notify,
}

/// Holds back new routine requests so that they share calls, as `TCP_CORK` does for packets. They leave when any cork is
/// dropped, or after [`MAX_CORK_TIME`].
#[derive(Debug)]
#[must_use = "the requests leave when it is dropped"]
pub(crate) struct Cork<'a>(&'a Outbox);

#[derive(Debug)]
struct SlowLink {
    expires: Instant,
    next_batch: Instant,
}

#[derive(Debug)]
struct Queued {
    tenant: TenantId,
    request: HomeRequest,
    ticket: Ticket,
    /// The size of the request, or of the state that the receiver must process for it.
    bytes: usize,
    /// The deadline of the cork under which it was added.
    corked_until: Option<Instant>,
}

impl Drop for Cork<'_> {
    fn drop(&mut self) {
        *self.0.corked_until.lock() = None;
        if !self.0.is_empty() {
            self.0.added.notify_one();
        }
    }
}

impl Queued {
    /// Returns whether it is part of a takeover, during which its tenant has no samples.
    fn is_urgent(&self) -> bool {
        matches!(
            self.request.kind,
            Some(Kind::Probe(_) | Kind::Claim(_) | Kind::Invite(_))
        )
    }
}

impl Outbox {
    pub(super) fn add(
        &self,
        to: &str,
        tenant: &TenantId,
        request: HomeRequest,
        ticket: Ticket,
        state_bytes: usize,
    ) {
        let (timeout, processed) = match request.kind {
            Some(Kind::Copy(_) | Kind::Patch(_)) => (COPY_TIMEOUT, state_bytes),
            Some(Kind::Claim(_)) => (CLAIM_TIMEOUT, state_bytes),
            _ => (CALL_TIMEOUT, 0),
        };
        let bytes = request.encoded_len().max(processed);
        let large = (bytes.max(state_bytes) >= LARGE_BYTES).then(|| tenant.clone());
        let queued = Queued {
            tenant: tenant.clone(),
            request,
            ticket,
            bytes,
            corked_until: *self.corked_until.lock(),
        };
        let mut requests = self.requests.lock();
        let queue = requests.entry((to.to_owned(), timeout, large)).or_default();
        // Other requests do not change when the call is due.
        let wakes = queue.is_empty() || queued.is_urgent() || queue.len() + 1 == MAX_REQUESTS;
        queue.push(queued);
        drop(requests);
        self.total.fetch_add(1, Ordering::Relaxed);
        if wakes {
            self.added.notify_one();
        }
    }

    fn cork(&self, now: Instant) -> Cork<'_> {
        self.corked_until.lock().get_or_insert(now + MAX_CORK_TIME);
        Cork(self)
    }

    /// Returns the number of requests since the start.
    pub(super) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    fn note_slow(&self, to: &str, sent: Instant, now: Instant) {
        let (expires, next_batch) = (now + SLOW_TIME, sent + BATCH_INTERVAL);
        let mut links = self.slow_links.lock();
        let link = links.entry(to.to_owned());
        link.or_insert(SlowLink {
            expires,
            next_batch,
        })
        .expires = expires;
    }

    /// Returns when the requests for a destination may leave.
    fn due_at(&self, (to, _, large): &Destination, queued: &[Queued], now: Instant) -> Instant {
        let may_wait =
            large.is_none() && queued.len() < MAX_REQUESTS && !queued.iter().any(Queued::is_urgent);
        if !may_wait {
            return now;
        }
        // A later cork does not hold earlier requests, or those of a busy generator might never leave.
        let cork = queued.first().and_then(|first| first.corked_until);
        let cork = cork.filter(|_| cork == *self.corked_until.lock());
        let next_batch = self.slow_links.lock().get(to).map(|link| link.next_batch);
        next_batch.or(cork).unwrap_or(now)
    }

    fn take_due(&self, now: Instant) -> BTreeMap<Destination, Vec<Queued>> {
        let mut requests = self.requests.lock();
        let (due, waiting): (BTreeMap<_, _>, _) = std::mem::take(&mut *requests)
            .into_iter()
            .partition(|(to, queued)| self.due_at(to, queued, now) <= now);
        *requests = waiting;
        self.slow_links.lock().retain(|id, link| {
            // Urgent calls must not postpone a batch.
            if link.next_batch <= now && due.keys().any(|(to, ..)| to == id) {
                link.next_batch = now + BATCH_INTERVAL;
            }
            now < link.expires
        });
        due
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.lock().is_empty()
    }
}

impl Homes {
    /// Lets the requests of several tenants share calls.
    pub(crate) fn cork(&self, tenants: usize, now: Instant) -> Option<Cork<'_>> {
        (tenants > 1).then(|| self.state.outbox.cork(now))
    }

    /// Waits until there may be calls to make. Cancel-safe.
    pub async fn until_calls(&self) {
        self.state.outbox.added.notified().await;
    }

    /// Returns when the next call is due, if any request waits. Does not block.
    pub fn next_call_at(&self, now: Instant) -> Option<Instant> {
        let outbox = &self.state.outbox;
        let requests = outbox.requests.lock();
        requests
            .iter()
            .map(|(to, queued)| outbox.due_at(to, queued, now))
            .min()
    }

    /// Returns the calls to make now, and the requests without a receiver. Waits for no tenant.
    pub fn drain_outbox(&self, now: Instant) -> (Vec<Call>, Vec<Unsendable>) {
        let requests = self.state.outbox.take_due(now);
        let view = self.state.voter.view();
        let (mut calls, mut unsendable) = (Vec::new(), Vec::new());
        for ((id, timeout, large), queued) in requests {
            // A repeated request costs more than a late answer. The patience of a candidate allows for no longer claims.
            let timeout = self.throttle().stretch(timeout).min(CLAIM_TIMEOUT);
            let Some(to) = self.state.voter.member(&id) else {
                let tickets = queued
                    .into_iter()
                    .map(|queued| (queued.tenant, queued.ticket));
                unsendable.push(Unsendable {
                    to: id,
                    tickets: tickets.collect(),
                });
                continue;
            };
            let mut queued = queued.into_iter().peekable();
            while queued.peek().is_some() {
                let mut message = HomeRequests {
                    sender: view.id.clone(),
                    receiver: id.clone(),
                    requests: Vec::new(),
                };
                let (mut tickets, mut bytes) = (Vec::new(), 0);
                while let Some(next) =
                    queued.next_if(|_| tickets.len() < MAX_REQUESTS && bytes < FULL_CALL_BYTES)
                {
                    bytes += next.bytes;
                    message.requests.push(next.request);
                    tickets.push((next.tenant, next.ticket));
                }
                calls.push(Call {
                    to: to.clone(),
                    message: pieces::of_requests(message),
                    timeout: timeout + transfer_time(bytes),
                    is_large: large.is_some(),
                    sent: now,
                    tickets,
                });
            }
        }
        (calls, unsendable)
    }

    /// Tells the tenants that their requests were not sent.
    pub fn give_up(&self, requests: Unsendable, now: Instant) {
        self.fail(
            &requests.to,
            requests.tickets.into_iter(),
            Outcome::Unsent,
            now,
        );
    }

    /// Handles the result of a call.
    pub fn finish(&self, call: Call, response: Result<Bytes, Failure>, now: Instant) {
        let _cork = self.cork(call.tickets.len(), now);
        let (by, mut tickets) = (&*call.to.id, call.tickets.into_iter());
        if response.is_err() {
            self.state.voter.suspect(by, now);
        }
        if !call.is_large && now >= call.sent + SLOW_CALL || self.throttle().is_on() {
            self.state.outbox.note_slow(by, call.sent, now);
        }
        let is_refused = response.as_ref().is_err_and(|failure| failure.is_refused);
        let response = HomeAnswers::decode(response.unwrap_or_default()).unwrap_or_default();
        // The answers come first in `zip`, so that it takes no ticket without an answer. The others fail below.
        for (answer, (tenant, ticket)) in response.answers.into_iter().zip(&mut tickets) {
            // Nothing waits for this answer, and a large tenant's lock would delay the others of the call.
            if ticket == Ticket::None {
                continue;
            }
            // Tenants that are declined again and again would keep all permits.
            if (ticket, answer.outcome()) == (Ticket::Invite, HomeOutcome::Rejected)
                || answer.lacks_memory
            {
                self.state.moves.release(&tenant);
            }
            self.with_entry(&tenant, |entry| {
                if let (Ticket::Increments(_), HomeOutcome::Accepted) = (ticket, answer.outcome())
                    && answer.published.is_some()
                    && let Some(helper) = self.tenants.get(&tenant)
                {
                    entry.series.targets.take(&helper, &answer);
                }
                if let Some(bytes) = response.large_state_bytes.get(tenant.as_str()) {
                    entry.series.state_bytes = entry.series.state_bytes.max(*bytes as usize);
                }
                entry.series.patches.answered(by, ticket, &answer);
                let large_bytes = response.large_state_bytes.get(tenant.as_str()).copied();
                let (memory, time) = (&mut entry.series.memory, self.state.voter.time(now));
                memory.read_answer((by, ticket), &answer, large_bytes, time);
                entry.step(self, &tenant, now, |step| {
                    step.answered(by, ticket, wire::read_answer(answer))
                });
            });
        }
        // After any other failure, the generator may have carried out the requests.
        let outcome = if is_refused {
            Outcome::Unsent
        } else {
            Outcome::Unavailable
        };
        self.fail(by, tickets, outcome, now);
    }

    fn fail(
        &self,
        to: &str,
        tickets: impl Iterator<Item = (TenantId, Ticket)>,
        outcome: Outcome,
        now: Instant,
    ) {
        for (tenant, ticket) in tickets.filter(|(_, ticket)| *ticket != Ticket::None) {
            let answer = Answer {
                outcome,
                ..Answer::default()
            };
            self.with_tenant(&tenant, now, |step| step.answered(to, ticket, answer));
        }
    }

    /// Answers the call of another generator, and returns the pieces of the response.
    ///
    /// # Errors
    ///
    /// [`AnswerError`].
    pub fn answer(&self, message: Bytes, now: Instant) -> Result<Vec<Bytes>, AnswerError> {
        let message = HomeRequests::decode(message)?;
        // An address can pass to another generator, whose votes must not count under the old id.
        if message.receiver != self.state.voter.view().id {
            return Err(AnswerError::OtherGenerator);
        }
        // Held until all requests are answered, so that `save_votes` misses no vote.
        let is_saved = self.state.is_saved.read();
        let (is_alone, mut large) = (message.requests.len() == 1, HashMap::new());
        let requests = message.requests.into_iter().filter(|_| !*is_saved);
        let answers = requests.map(|request| {
            self.answer_request(&message.sender, request, is_alone, &mut large, now)
                .unwrap_or_default()
        });
        Ok(pieces::of_answers(HomeAnswers {
            answers: answers.collect(),
            large_state_bytes: large,
        }))
    }

    /// Returns `None` for a request that this version does not know, for a patch without its base, and if the tenant
    /// is too busy to decide. Adds the tenant to `large` if its state is.
    fn answer_request(
        &self,
        sender: &str,
        mut request: HomeRequest,
        is_alone: bool,
        large: &mut HashMap<String, u64>,
        now: Instant,
    ) -> Option<HomeAnswer> {
        let tenant = TenantId::parse(&request.tenant).ok()?;
        let increments = match &request.kind {
            Some(Kind::Increments(increments)) => Some(increments.clone()),
            Some(Kind::Scraped(_)) => {
                self.note_scraped(&tenant);
                return Some(HomeAnswer::default());
            }
            _ => None,
        };
        // Requests about a large tenant would take all threads while it is collected or restored, and delay the rest
        // of their calls. They are repeated, which is costly only for states.
        let moves_state = matches!(
            request.kind,
            Some(Kind::Copy(_) | Kind::Patch(_) | Kind::Claim(_))
        );
        let waits = is_alone && moves_state;
        if !waits && self.try_with_entry(&tenant, |_| ()).is_none() {
            // A home in a round objects. Without that, a helper would replace it during each long collection.
            let objects = matches!(request.kind, Some(Kind::Probe(_)))
                && self.has_quorum()
                && self.tenants.get(&tenant).is_some_and(|it| it.is_home());
            return objects.then(|| {
                wire::answer(Answer {
                    outcome: Outcome::Occupied,
                    memory: self.state.voter.view().own.memory,
                    ..Answer::default()
                })
            });
        }
        let copy = || self.with_entry(&tenant, |entry| Some(entry.machine.copy()?.body.clone()));
        let _patched = match &request.kind {
            Some(Kind::Patch(patch)) if !patch.frame.is_empty() => {
                let (bytes, time) = (
                    copy_patches::state_bytes(patch)?,
                    self.state.voter.time(now),
                );
                Some(self.state.memory.reserve_patched(bytes, time)?)
            }
            _ => None,
        };
        let full = std::mem::take(&mut request.full);
        let request = wire::read_request(request, copy)?;
        let is_copy = matches!(request.kind, homes::Kind::Copy(_));
        let answer = self.with_entry(&tenant, |entry| {
            let mut answer = self.answer_with_memory(entry, &tenant, now, (sender, request), full);
            if let Some(copy) = entry.machine.copy().filter(|_| is_copy) {
                answer.state_bytes = copy.body.len() as u64;
            }
            if answer.outcome() == HomeOutcome::Accepted
                && increments.as_ref().is_some_and(|it| it.is_overdue)
            {
                entry.secure_overdue_counts(self, &tenant, now);
            }
            let bytes = entry.machine.largest_state_bytes();
            if bytes >= LARGE_BYTES {
                large.insert(tenant.to_string(), bytes as u64);
            }
            answer
        });
        let home = self
            .tenants
            .get(&tenant)
            .filter(|instance| instance.is_home());
        Some(match home.zip(increments) {
            Some((home, increments)) => shared_targets::exchange(&home, &increments, answer),
            None => answer,
        })
    }

    /// Answers a request that lists these `full` generators, and adds what the sender must know about memory.
    fn answer_with_memory(
        &self,
        entry: &mut Entry,
        tenant: &TenantId,
        now: Instant,
        (sender, request): (&str, Request),
        full: Vec<NodeId>,
    ) -> HomeAnswer {
        let (view, time) = (self.state.voter.view(), self.state.voter.time(now));
        let is_probe = request.kind == homes::Kind::Probe;
        entry
            .series
            .memory
            .read_request(sender, full, &view.id, time);
        let mut answer = wire::answer(entry.answer(self, tenant, now, (sender, request)));
        let memory = &mut entry.series.memory;
        answer.lacks_memory = memory.take_lack(&view.id);
        if is_probe && answer.outcome() == HomeOutcome::Accepted {
            let home = self.tenants.get(tenant).filter(|it| it.is_home());
            let series = home.map(|home| home.registry().active().series);
            memory.report_size(&entry.machine, series, &mut answer);
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_routine_requests_to_a_slow_generator_wait_for_a_batch() {
        let (outbox, begin) = (Outbox::default(), Instant::now());
        let tenant = TenantId::parse("a").unwrap();
        outbox.note_slow("slow", begin, begin);
        for (name, millis, to, is_probe, want) in [
            ("first of a batch", 100, "slow", false, 0),
            ("another generator", 200, "fast", false, 1),
            ("end of the batch", 400, "slow", false, 2),
            ("takeover", 500, "slow", true, 1),
            ("next batch", 800, "slow", false, 1),
            ("last batch", 10_000, "slow", false, 1),
            ("fast again", 10_001, "slow", false, 1),
        ] {
            let kind = is_probe.then_some(Kind::Probe(true));
            let request = HomeRequest {
                kind,
                ..HomeRequest::default()
            };
            outbox.add(to, &tenant, request, Ticket::None, 0);
            let due = outbox.take_due(begin + Duration::from_millis(millis));
            assert_eq!(due.values().flatten().count(), want, "{name}");
        }
    }

    #[test]
    fn cork_holds_only_its_own_routine_requests_and_not_for_long() {
        let (outbox, now) = (Outbox::default(), Instant::now());
        let add = |kind| {
            let request = HomeRequest {
                kind,
                ..HomeRequest::default()
            };
            outbox.add("g", &TenantId::single(), request, Ticket::None, 0);
        };
        let due = |at| outbox.take_due(at).values().flatten().count();
        let cork = outbox.cork(now);
        add(None);
        assert_eq!(due(now), 0);
        add(Some(Kind::Probe(true)));
        assert_eq!(due(now), 2, "a takeover");
        add(None);
        let later = now + MAX_CORK_TIME / 2;
        drop(cork);
        let _next = outbox.cork(later);
        assert_eq!(due(later), 1, "under the next cork");
        add(None);
        assert_eq!([later, later + MAX_CORK_TIME].map(due), [0, 1]);
    }

    #[test]
    fn only_small_tenants_share_a_call() {
        let outbox = Outbox::default();
        for (tenant, bytes) in [("a", 0), ("b", LARGE_BYTES), ("c", 9), ("d", LARGE_BYTES)] {
            let tenant = TenantId::parse(tenant).unwrap();
            outbox.add("g", &tenant, HomeRequest::default(), Ticket::None, bytes);
        }
        let calls: Vec<_> = outbox.requests.lock().values().map(Vec::len).collect();
        assert_eq!(calls, [2, 1, 1]);
    }
}
