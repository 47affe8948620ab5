//! Calls between generators (`spanmill.v1.Homes/Exchange`). One call carries requests of many tenants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use model::TenantId;
use parking_lot::Mutex;
use prost::Message as _;
use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswer, HomeAnswers, HomeOutcome, HomeRequest, HomeRequests};
use ring::Member;
use tokio::sync::Notify;
use tonic::Status;

use super::Homes;
use super::replication::CONFIRMATION_TIME;
use super::tenant_home::{Step, Version};

/// The number of requests in a call, and the size at which it gets no more.
const MAX_REQUESTS: usize = 128;
const FULL_CALL_BYTES: usize = 1 << 20;

/// The timeout of a claim. Its answers have whole states.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of a probe of a generator that seems dead. Each takeover after a crash waits for it.
const DEAD_TIMEOUT: Duration = Duration::from_millis(300);

/// The timeout of other requests, except for copies.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The speed that timeouts allow for the bytes of a call, in bytes per second.
const SLOWEST_TRANSFER: f64 = 20e6;

/// A call to another generator. Its result must be passed to [`Homes::finish`].
#[derive(Debug)]
#[must_use = "tenants wait for the result"]
pub struct Call {
    /// The generator.
    pub to: Member,
    /// The request message.
    pub message: Bytes,
    /// The time after which the call has failed.
    pub timeout: Duration,
    tickets: Vec<(TenantId, Ticket)>,
}

/// Says what the answer to a request belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ticket {
    /// The number of the attempt.
    Probe(u64),
    Claim(u64),
    Copy(Version),
    LastState,
    /// Their incarnation and sequence number.
    Increments(u64, u64),
    Invite,
    Forget,
}

/// The id of a generator and a timeout. Requests with the same ones share a call.
type Destination = (Arc<str>, Duration);

/// Requests that wait for a call.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    requests: Mutex<BTreeMap<Destination, Vec<Queued>>>,
    added: Notify,
}

#[derive(Debug)]
struct Queued {
    tenant: TenantId,
    request: HomeRequest,
    ticket: Ticket,
}

impl Outbox {
    pub(super) fn add(&self, to: &Arc<str>, tenant: &TenantId, kind: Kind, ticket: Ticket) {
        let timeout = match ticket {
            Ticket::Copy(_) | Ticket::LastState => CONFIRMATION_TIME,
            Ticket::Claim(_) => CLAIM_TIMEOUT,
            Ticket::Probe(_) | Ticket::Increments(..) | Ticket::Invite | Ticket::Forget => TIMEOUT,
        };
        let request = HomeRequest {
            tenant: tenant.to_string(),
            kind: Some(kind),
        };
        let queued = Queued {
            tenant: tenant.clone(),
            request,
            ticket,
        };
        self.requests
            .lock()
            .entry((Arc::clone(to), timeout))
            .or_default()
            .push(queued);
        self.added.notify_one();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.lock().is_empty()
    }
}

impl Homes {
    /// Waits until there may be calls to make. Cancel-safe.
    pub async fn until_calls(&self) {
        self.state.outbox.added.notified().await;
    }

    /// Returns the calls to make now.
    pub fn take_calls(&self, now: Instant) -> Vec<Call> {
        let requests = std::mem::take(&mut *self.state.outbox.requests.lock());
        let view = self.state.view.load_full();
        let mut calls = Vec::new();
        for ((id, timeout), queued) in requests {
            let Some(to) = view.member(&id) else {
                for Queued { tenant, ticket, .. } in queued {
                    self.with_tenant(&tenant, now, |step| {
                        step.answered(&id, ticket, HomeAnswer::default())
                    });
                }
                continue;
            };
            let timeout = if to.is_alive || timeout != TIMEOUT {
                timeout
            } else {
                DEAD_TIMEOUT
            };
            let mut queued = queued.into_iter().peekable();
            while queued.peek().is_some() {
                let mut message = HomeRequests {
                    sender: self.state.identity.id.to_string(),
                    receiver: id.to_string(),
                    requests: Vec::new(),
                };
                let (mut tickets, mut bytes) = (Vec::new(), 0);
                while let Some(next) =
                    queued.next_if(|_| tickets.len() < MAX_REQUESTS && bytes < FULL_CALL_BYTES)
                {
                    bytes += next.request.encoded_len();
                    message.requests.push(next.request);
                    tickets.push((next.tenant, next.ticket));
                }
                calls.push(Call {
                    to: to.clone(),
                    message: message.encode_to_vec().into(),
                    timeout: timeout + Duration::from_secs_f64(bytes as f64 / SLOWEST_TRANSFER),
                    tickets,
                });
            }
        }
        calls
    }

    /// Handles the response to a call; `None` if the call has failed.
    pub fn finish(&self, call: Call, response: Option<Bytes>, now: Instant) {
        let answers = response.and_then(|response| HomeAnswers::decode(response).ok());
        let mut answers = answers.unwrap_or_default().answers.into_iter();
        for (tenant, ticket) in call.tickets {
            let answer = answers.next().unwrap_or_default();
            self.with_tenant(&tenant, now, |step| {
                step.answered(&call.to.id, ticket, answer)
            });
        }
    }

    /// Answers the call of another generator.
    ///
    /// # Errors
    ///
    /// `INVALID_ARGUMENT` if the message cannot be read, `NOT_FOUND` if it is for another generator.
    pub fn answer(&self, message: Bytes, now: Instant) -> Result<Bytes, Status> {
        let message = HomeRequests::decode(message)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if *message.receiver != *self.state.identity.id {
            return Err(Status::not_found("another generator has this address"));
        }
        let sender: Arc<str> = message.sender.into();
        let answers = message.requests.into_iter().map(|request| {
            match (TenantId::parse(&request.tenant), request.kind) {
                (Ok(tenant), Some(kind)) => {
                    self.with_tenant(&tenant, now, |step| step.answer(&sender, kind))
                }
                // A later version may have other requests.
                (Err(_), _) | (_, None) => HomeAnswer::default(),
            }
        });
        let answers = HomeAnswers {
            answers: answers.collect(),
        };
        Ok(answers.encode_to_vec().into())
    }
}

impl Step<'_> {
    fn answer(&mut self, sender: &Arc<str>, kind: Kind) -> HomeAnswer {
        match kind {
            Kind::Probe(_) => self.answer_probe(sender),
            Kind::Claim(term) => self.answer_claim(sender, term),
            Kind::Forget(version) => {
                self.forget_copy_before(version.into());
                answer(HomeOutcome::Accepted, self.highest_term())
            }
            _ if self.is_closed() => HomeAnswer::default(),
            Kind::Copy(state) => self.answer_copy(sender, state),
            Kind::Increments(increments) => self.answer_increments(&increments),
            Kind::Invite(_) => self.answer_invitation(),
        }
    }

    fn answered(&mut self, by: &Arc<str>, ticket: Ticket, answer: HomeAnswer) {
        match ticket {
            Ticket::Probe(attempt) | Ticket::Claim(attempt) => {
                self.attempt_answered(by, attempt, answer)
            }
            Ticket::Copy(version) => self.copy_answered(by, version, &answer),
            Ticket::Increments(incarnation, sequence) => {
                self.increments_answered(by, (incarnation, sequence), &answer);
            }
            Ticket::Invite => {
                if let Some(published) = answer.published {
                    self.forget_copy_before(published.into());
                }
            }
            Ticket::LastState => self.last_state_answered(&answer),
            Ticket::Forget => {}
        }
    }
}

/// Creates an answer without a state.
pub(super) fn answer(outcome: HomeOutcome, term: u64) -> HomeAnswer {
    HomeAnswer {
        outcome: outcome.into(),
        term,
        ..HomeAnswer::default()
    }
}
