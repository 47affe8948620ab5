//! Compression contexts: the last bytes that a distributor has pushed to a generator for one tenant.
//!
//! A short push repeats little of itself, but much of the pushes before it. Both ends keep those as a dictionary.
//! A call removes its context from the sender's store, and only its response puts the continuation back. So a call
//! that is lost, late or repeated can make a context unknown, but never wrong.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use model::TenantId;
use parking_lot::Mutex;
use telemetry::Expected as _;
use tokio::time::Instant;
use tonic::body::Body as GrpcBody;
use tonic::{Code, Status};

use crate::grpc::{MessageBody, unary, unary_response};

/// In a request, the id of its context. In a response, the bytes that the receiver keeps, or [`UNKNOWN`].
const HEADER: &str = "spanmill-context";
const UNKNOWN: &str = "unknown";

/// The largest context in bytes. Each call takes CPU time in proportion to it.
const MAX_CONTEXT_BYTES: usize = 64 << 10;

/// The step of sizes in bytes. It also limits the number of contexts, to one for each step of the budget.
const STEP_BYTES: usize = 1 << 10;

/// The bytes of all contexts in a store.
const BUDGET_BYTES: usize = 4 << 20;

/// The time for which a sender uses a context. Stores drop one after two or three times that.
const LIFETIME: Duration = Duration::from_secs(90);

/// The contexts of one end. All have equal shares of a fixed budget.
#[derive(Debug, Default)]
pub struct Contexts(Mutex<Store>);

/// The tenant of a context, and the hash of its other end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ContextKey(TenantId, u64);

/// The context of a call that this node makes. Until it is dropped, other calls with its key get none.
#[derive(Debug)]
pub struct ContextInUse<'a> {
    contexts: &'a Contexts,
    context: Context,
}

/// The end of a sequence of messages.
#[derive(Debug)]
struct Context {
    key: ContextKey,
    id: ContextId,
    /// The sender's bytes are never more than the receiver's.
    bytes: Bytes,
}

/// Names the content of a context. A sender uses each id for one message only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ContextId {
    sequence: u64,
    messages: u64,
}

#[derive(Debug, Default)]
struct Store {
    entries: HashMap<ContextKey, Entry>,
    /// The bytes of all entries.
    bytes: usize,
    in_use: HashSet<ContextKey>,
    last_sequence: u64,
    next_sweep: Option<Instant>,
}

#[derive(Debug)]
struct Entry {
    id: ContextId,
    bytes: Bytes,
    since: Instant,
}

impl ContextKey {
    /// Makes the key for a tenant's calls to or from `peer`, which must change when that process restarts.
    pub fn new(tenant: &TenantId, peer: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        peer.hash(&mut hasher);
        Self(tenant.clone(), hasher.finish())
    }
}

impl Contexts {
    /// Removes the context for a call that this node makes, or starts an empty one. Returns `None` while another call
    /// has it, because the receiver keeps only one.
    pub fn begin_call(&self, key: ContextKey) -> Option<ContextInUse<'_>> {
        let mut store = self.0.lock();
        if !store.in_use.insert(key.clone()) {
            return None;
        }
        let entry = store.remove(&key);
        let context = match entry.filter(|it| it.since.elapsed() < LIFETIME) {
            Some(Entry { id, bytes, .. }) => Context { key, id, bytes },
            None => {
                store.last_sequence += 1;
                let id = ContextId {
                    sequence: store.last_sequence,
                    messages: 0,
                };
                Context::empty(key, id)
            }
        };
        Some(ContextInUse {
            contexts: self,
            context,
        })
    }

    /// Answers a call as [`unary`] does, and decompresses its message with the context that `headers` name.
    ///
    /// Not cancel-safe: the bytes that were read are lost.
    pub async fn unary<F: Future<Output = Result<Bytes, Status>>>(
        &self,
        key: Option<ContextKey>,
        headers: &HeaderMap,
        mut body: MessageBody<Body>,
        call: impl FnOnce(Bytes) -> F,
    ) -> Response<GrpcBody> {
        let Some(id) = headers.get(HEADER) else {
            return unary(body, call).await;
        };
        let known = key.zip(ContextId::parse(id));
        let Some(context) = known.and_then(|(key, id)| self.resume(key, id)) else {
            body.discard().await;
            return unknown_context();
        };
        body.set_context(context.bytes.clone());
        let message = match body.only_message().await {
            Ok(message) => message,
            // A proxy that repeats the first call of a sequence can leave fewer bytes here than the sender has.
            Err(status) if status.code() == Code::InvalidArgument => return unknown_context(),
            Err(status) => return status.into_http(),
        };
        let kept = self.keep(&context, &message, MAX_CONTEXT_BYTES);
        drop(context);
        let result = call(message).await;
        let mut response = result.map_or_else(Status::into_http, |it| unary_response(&it));
        if let Some(kept) = kept {
            response.headers_mut().insert(HEADER, kept.into());
        }
        response
    }

    /// Removes the context for a call that has arrived; `None` if it is unknown.
    fn resume(&self, key: ContextKey, id: ContextId) -> Option<Context> {
        if id.messages == 0 {
            return Some(Context::empty(key, id));
        }
        let mut store = self.0.lock();
        // A late call must not remove the context of a later sequence.
        store.entries.get(&key).filter(|entry| entry.id == id)?;
        let bytes = store.remove(&key)?.bytes;
        Some(Context { key, id, bytes })
    }

    /// Stores the end of a context and its message. Returns the size that it may have; `None` if there are too many,
    /// or if the call is so late that its sender has begun another sequence.
    fn keep(&self, context: &Context, message: &[u8], max_bytes: usize) -> Option<usize> {
        let now = Instant::now();
        let mut store = self.0.lock();
        store.sweep(now);
        let known = store.entries.get(&context.key);
        if known.is_some_and(|it| it.id.sequence > context.id.sequence) {
            return None;
        }
        store.remove(&context.key);
        // Contexts above their share shrink with their next call.
        let share = (BUDGET_BYTES / (store.entries.len() + 1)).min(BUDGET_BYTES - store.bytes);
        let limit = share.min(max_bytes).min(MAX_CONTEXT_BYTES) / STEP_BYTES * STEP_BYTES;
        // A context without room is stored empty, so that the others leave its share free.
        if store.entries.len() >= BUDGET_BYTES / STEP_BYTES {
            return None;
        }
        let message = last_bytes(message, limit);
        let earlier = last_bytes(&context.bytes, limit - message.len());
        let entry = Entry {
            id: ContextId {
                messages: context.id.messages + 1,
                ..context.id
            },
            bytes: [earlier, message].concat().into(),
            since: now,
        };
        store.bytes += entry.bytes.len();
        store.entries.insert(context.key.clone(), entry);
        Some(limit)
    }
}

impl ContextInUse<'_> {
    /// Returns whether a call has failed, without any effect, because the receiver lacks its context.
    pub fn is_unknown(status: &Status) -> bool {
        let value = status.metadata().get(HEADER);
        value.is_some_and(|value| value == UNKNOWN)
    }

    /// Returns the bytes to which a message can refer.
    pub fn bytes(&self) -> &[u8] {
        &self.context.bytes
    }

    /// Names the context in the headers of its call.
    pub fn write(&self, headers: &mut HeaderMap) {
        let ContextId { sequence, messages } = self.context.id;
        let value = HeaderValue::try_from(format!("{sequence}.{messages}"));
        if let Some(mut value) = value.ok().expected() {
            // It differs in each call, so it would only displace other headers from the tables of HTTP/2.
            value.set_sensitive(true);
            headers.insert(HeaderName::from_static(HEADER), value);
        }
    }

    /// Continues the context with the message of its call, if the headers of the response say that the receiver has.
    pub fn finish_call(&self, message: &[u8], response: &HeaderMap) {
        let kept = response.get(HEADER).and_then(|it| it.to_str().ok());
        if let Some(kept) = kept.and_then(|it| it.parse().ok()) {
            self.contexts.keep(&self.context, message, kept);
        }
    }
}

impl Drop for ContextInUse<'_> {
    fn drop(&mut self) {
        self.contexts.0.lock().in_use.remove(&self.context.key);
    }
}

impl Context {
    fn empty(key: ContextKey, id: ContextId) -> Self {
        let bytes = Bytes::new();
        Self { key, id, bytes }
    }
}

impl ContextId {
    fn parse(value: &HeaderValue) -> Option<Self> {
        let (sequence, messages) = value.to_str().ok()?.split_once('.')?;
        Some(Self {
            sequence: sequence.parse().ok()?,
            messages: messages.parse().ok()?,
        })
    }
}

impl Store {
    fn remove(&mut self, key: &ContextKey) -> Option<Entry> {
        let entry = self.entries.remove(key)?;
        self.bytes -= entry.bytes.len();
        Some(entry)
    }

    fn sweep(&mut self, now: Instant) {
        if self.next_sweep.is_some_and(|at| now < at) {
            return;
        }
        self.next_sweep = Some(now + LIFETIME);
        self.entries.retain(|_, it| now < it.since + 2 * LIFETIME);
        self.bytes = self.entries.values().map(|it| it.bytes.len()).sum();
    }
}

fn unknown_context() -> Response<GrpcBody> {
    let mut status = Status::failed_precondition("the compression context is unknown");
    let headers = status.metadata_mut().as_mut();
    headers.insert(HEADER, HeaderValue::from_static(UNKNOWN));
    status.into_http()
}

fn last_bytes(bytes: &[u8], length: usize) -> &[u8] {
    bytes.split_at(bytes.len().saturating_sub(length)).1
}

#[cfg(test)]
mod tests;
