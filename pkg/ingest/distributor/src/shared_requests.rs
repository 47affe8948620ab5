//! Requests of a shared client, whose resources name their tenants: a scatter and gather over the tenants' parts.
//!
//! Each part takes the path of a request of its tenant. A part that a retry cannot help is discarded, so that it does
//! not hold up the client. If another part fails, the client is asked to retry, and [`PushHistory`] records which
//! parts that retry must skip. docs/internals/adr/0099-tenant-from-an-attribute.md has the reasons.

mod attempt;
mod partial_success;

use std::collections::HashSet;
use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use model::{Push, PushOutcome, TenantId};
use otlp::{Request, validate};
use parking_lot::Mutex;
use server::authentication::AccessError;
use server::{BodyError, RequestMemory, SharedClient, leave_connection_task};
use strum::VariantArray as _;
use telemetry::{Expected as _, LogThrottle};
use tokio::task::coop::consume_budget;
use tokio::time::timeout_at;
use xxhash_rust::xxh3::xxh3_64;

use self::attempt::{Attempt, PartOf};
pub(crate) use self::partial_success::NotAdmitted;
use crate::config::TenantSourceConfig;
use crate::distributor::{AcceptedPush, check};
use crate::error::ReceiveError;
use crate::limits::LeakyBucket;
use crate::metrics::Receiver;
use crate::push_history::PushKey;
use crate::tenant_attributes::{Part, ResourceTenantError, SHARED_CLIENT_PREFIX, TenantAttributes};
use crate::{Distributor, PushHistory};

/// The number of parts of a request that are in flight at first.
const FIRST_WINDOW: usize = 256;

/// The time after which that many more may be in flight. Otherwise the parts for one slow generator would fill the
/// window, and delay the tenants of all others.
const WINDOW_INTERVAL: Duration = Duration::from_millis(100);

/// The largest number of parts of a request that are in flight.
const MAX_WINDOW: usize = 2_048;

/// The memory in bytes that the split of a request needs for each resource, if each has another tenant.
const SPLIT_BYTES_PER_RESOURCE: usize = 256;

/// The most memory of a split for each byte of the request. A resource that names a tenant has at least 16 bytes.
const SPLIT_BYTES_PER_BYTE: usize = SPLIT_BYTES_PER_RESOURCE / 16;

/// The least time between two log lines with the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The settings and the state with which a distributor takes requests of shared clients.
pub struct SharedRequests {
    attributes: TenantAttributes,
    max_tenants: usize,
    new_tenants: TenantRate,
    find_new: Box<FindNew>,
    /// `None` if equal requests are not retries.
    history: Option<PushHistory>,
    /// One for each of [`NotAdmitted::VARIANTS`].
    logs: Vec<LogThrottle>,
}

type FindNew = dyn Fn(Vec<TenantId>) -> BoxFuture<'static, HashSet<TenantId>> + Send + Sync;

/// A limit on the number of tenants in a minute.
struct TenantRate {
    per_minute: u64,
    /// Each tenant adds 60, so that the rate for a minute drains in each second.
    bucket: Mutex<LeakyBucket>,
}

/// The decoded request of a shared client.
pub(crate) struct SharedRequest {
    pub(crate) receiver: Receiver,
    pub(crate) client: SharedClient,
    pub(crate) request: Bytes,
    pub(crate) skip_metrics: bool,
    pub(crate) memory: RequestMemory,
}

/// An admitted part, as a request of its tenant.
struct TenantPart {
    index: usize,
    push: Push,
    readable_spans: u64,
}

impl SharedRequests {
    /// Returns `None` if only headers name tenants. `find_new` gets the tenants that have not sent to this
    /// distributor, and returns those that do not exist elsewhere. Without a `history`, a retry repeats all parts.
    pub fn new(
        config: &TenantSourceConfig,
        history: Option<PushHistory>,
        find_new: impl Fn(Vec<TenantId>) -> BoxFuture<'static, HashSet<TenantId>>
        + Send
        + Sync
        + 'static,
    ) -> Option<Self> {
        let log = |_| LogThrottle::new(LOG_INTERVAL);
        Some(Self {
            attributes: TenantAttributes::new(config)?,
            max_tenants: config.max_tenants_per_request as usize,
            new_tenants: TenantRate::new(config.max_new_tenants_per_minute),
            find_new: Box::new(find_new),
            history,
            logs: NotAdmitted::VARIANTS.iter().map(log).collect(),
        })
    }

    pub(crate) fn attributes(&self) -> &TenantAttributes {
        &self.attributes
    }
}

impl TenantRate {
    fn new(per_minute: u32) -> Self {
        Self {
            per_minute: per_minute.into(),
            bucket: Mutex::new(LeakyBucket::new(Instant::now())),
        }
    }

    fn admits(&self, now: Instant) -> bool {
        let rate = self.per_minute;
        self.bucket.lock().add(now, 60, rate, 60 * rate).is_ok()
    }
}

impl fmt::Debug for SharedRequests {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SharedRequests({:?})", self.attributes)
    }
}

impl Distributor {
    /// Pushes each tenant's part of a request. The outcome reports the parts that were discarded.
    ///
    /// Not cancel-safe: parts in flight may have been applied. A retry skips those that had ended.
    ///
    /// # Errors
    ///
    /// [`ReceiveError::Malformed`], or [`ReceiveError::Body`] or [`ReceiveError::Part`] if the client has to retry.
    pub(crate) async fn push_shared(
        &self,
        shared: &SharedRequests,
        request: SharedRequest,
    ) -> Result<PushOutcome, ReceiveError> {
        // A part could not leave later, because it is polled only when it is woken.
        leave_connection_task().await;
        let key = shared.history.as_ref().map(|_| request.key(shared));
        let client = budget_id(&request.client);
        let mut attempt = Attempt::begin(self, shared, request.receiver, client, key).await;
        let parts = self.admit_parts(shared, &request, &mut attempt).await?;
        // From here on each part counts towards its tenant's memory. With both reservations, a request that fits only
        // alone would never succeed.
        drop(request);
        let accept = |part| self.accept_part(part, &mut attempt);
        let accepted: Vec<_> = parts.into_iter().filter_map(accept).collect();
        self.deliver_parts(accepted, &mut attempt).await;
        attempt.finish().await
    }

    /// Returns the parts whose tenants may get spans, except those that an earlier attempt has settled.
    async fn admit_parts(
        &self,
        shared: &SharedRequests,
        request: &SharedRequest,
        attempt: &mut Attempt<'_>,
    ) -> Result<Vec<TenantPart>, ReceiveError> {
        let malformed = |source| ReceiveError::Malformed { source };
        let resources = Request::new(&request.request).resource_spans();
        let split_bytes = resources.map_while(Result::ok).count() * SPLIT_BYTES_PER_RESOURCE;
        let split_bytes = split_bytes.min(request.request.len() * SPLIT_BYTES_PER_BYTE);
        let grown = request.memory.grow_to(request.request.len() + split_bytes);
        grown.map_err(BodyError::from)?;
        let parts = shared.attributes.split(&request.request);
        let parts = parts.map_err(malformed)?;
        let spans: Vec<_> = parts.iter().map(Part::count_spans).collect();
        if spans.iter().all(|spans| *spans == 0) {
            // It may be a message of another protocol.
            validate::check(&request.request).map_err(malformed)?;
        }
        let (mut admitted, mut others) = (Vec::new(), Vec::new());
        for (index, (part, spans)) in parts.iter().zip(spans).enumerate() {
            // An undecodable part may hide spans, so the client has to learn of it.
            if spans == 0 && validate::check(&part.to_request()).is_ok() {
                continue;
            }
            let tenant = match admit(&request.client, part) {
                Ok(tenant) => tenant,
                Err((reason, name)) => {
                    attempt.not_admitted(index, reason, name, spans);
                    continue;
                }
            };
            if self.metrics.has_tenant(tenant) || shared.attributes.fallback() == Some(tenant) {
                admitted.push((index, tenant, part, spans));
            } else {
                others.push((index, tenant, part, spans));
            }
        }
        // An earlier attempt has applied the limits to the parts that it has settled.
        others.retain(|(index, ..)| !attempt.is_settled(*index));
        let tenants = Vec::from_iter(others.iter().map(|(_, tenant, ..)| (*tenant).clone()));
        let new = match tenants.is_empty() {
            true => HashSet::new(),
            false => (shared.find_new)(tenants).await,
        };
        admitted.extend(others.extract_if(.., |(_, tenant, ..)| !new.contains(*tenant)));
        let now = Instant::now();
        for (index, tenant, part, spans) in others {
            let name = tenant.as_str();
            if admitted.len() >= shared.max_tenants {
                attempt.not_admitted(index, NotAdmitted::TooManyTenants, name, spans);
            } else if !shared.new_tenants.admits(now) {
                attempt.not_admitted(index, NotAdmitted::TooManyNewTenants, name, spans);
            } else {
                admitted.push((index, tenant, part, spans));
            }
        }
        admitted.retain(|(index, ..)| !attempt.is_settled(*index));
        let copy = |(index, tenant, part, spans): (_, &TenantId, &Part<'_>, _)| TenantPart {
            index,
            push: Push {
                tenant: tenant.clone(),
                request: part.to_request(),
                skip_metrics: request.skip_metrics,
            },
            readable_spans: spans,
        };
        Ok(admitted.into_iter().map(copy).collect())
    }

    /// Applies the tenant's rate limit to a part, and reserves its memory. The limit comes first, so that a flood is
    /// discarded instead of retried.
    fn accept_part(
        &self,
        part: TenantPart,
        attempt: &mut Attempt<'_>,
    ) -> Option<(PartOf, AcceptedPush, RequestMemory)> {
        let of = PartOf {
            index: part.index,
            tenant: part.push.tenant.clone(),
            spans: part.readable_spans,
            bytes: part.push.request.len(),
        };
        let checked = check(&part.push.request).inspect_err(|error| {
            let metrics = self.metrics.for_tenant(&of.tenant);
            metrics.received(of.spans, of.bytes);
            metrics.rejected(error.discard_reason(), of.spans);
        });
        let memory = RequestMemory::default();
        let accepted = checked.and_then(|checked| {
            let mut accepted = self.accept(part.push, checked)?;
            if accepted.is_charged() {
                attempt.note_charge(&of);
            }
            let reserved = self.reserve_memory(&of.tenant, of.bytes, &memory);
            reserved.map_err(|error| accepted.reject(BodyError::from(error).into()))?;
            Ok(accepted)
        });
        match accepted {
            Ok(accepted) => Some((of, accepted, memory)),
            Err(error) => {
                attempt.end_part(of, Err(error));
                None
            }
        }
    }

    /// Sends parts to forwarders and generators, many at a time.
    async fn deliver_parts(
        &self,
        parts: Vec<(PartOf, AcceptedPush, RequestMemory)>,
        attempt: &mut Attempt<'_>,
    ) {
        let deliver = async |(of, mut accepted, memory): (_, AcceptedPush, RequestMemory)| {
            let result = match memory.wait_for_cpu().await {
                Ok(()) => self.deliver(accepted, memory).await,
                Err(error) => Err(accepted.reject(BodyError::from(error).into())),
            };
            (of, result)
        };
        let (mut waiting, mut in_flight) = (parts.into_iter(), FuturesUnordered::new());
        let mut window = FIRST_WINDOW;
        let mut grows_at = tokio::time::Instant::now() + WINDOW_INTERVAL;
        loop {
            let room = window.saturating_sub(in_flight.len());
            for part in waiting.by_ref().take(room) {
                in_flight.push(deliver(part));
            }
            match timeout_at(grows_at, in_flight.next()).await {
                Ok(Some((of, result))) => attempt.end_part(of, result),
                Ok(None) => return,
                Err(_) => {
                    window = MAX_WINDOW.min(window + FIRST_WINDOW);
                    grows_at += WINDOW_INTERVAL;
                }
            }
            // A generator in this process applies parts without ever waiting.
            consume_budget().await;
        }
    }
}

impl SharedRequest {
    /// Returns the key of its record. The numbers and the fates of parts depend on the settings and the credential.
    fn key(&self, shared: &SharedRequests) -> PushKey {
        let attributes = &shared.attributes;
        let fallback = attributes.fallback().map_or("", TenantId::as_str);
        let names = attributes.names().iter().map(String::as_str);
        let context = [self.client.credential(), fallback].into_iter();
        PushKey::of_shared(&self.request, self.skip_metrics, context.chain(names))
    }
}

/// Returns the id under which a client uses memory and CPU until its request is split: one for each credential.
pub(crate) fn budget_id(client: &SharedClient) -> TenantId {
    let hash = xxh3_64(client.credential().as_bytes());
    let id = TenantId::parse(&format!("{SHARED_CLIENT_PREFIX}{hash:x}"));
    id.ok().expected().unwrap_or_else(TenantId::single)
}

/// Returns the tenant of a part, or the reason against it with a name for the client.
fn admit<'p>(
    client: &SharedClient,
    part: &'p Part<'_>,
) -> Result<&'p TenantId, (NotAdmitted, &'p str)> {
    let tenant = part.tenant.as_ref().map_err(|error| match error {
        ResourceTenantError::Missing => (NotAdmitted::NoTenant, ""),
        ResourceTenantError::Invalid { value, .. } => (NotAdmitted::InvalidTenant, value.as_str()),
    })?;
    let reason = match client.admit(tenant) {
        Ok(()) => return Ok(tenant),
        Err(AccessError::Deleted) => NotAdmitted::DeletedTenant,
        Err(AccessError::Suspended) => NotAdmitted::SuspendedTenant,
        Err(_) => NotAdmitted::ForbiddenTenant,
    };
    Err((reason, tenant.as_str()))
}

#[cfg(test)]
mod tests;
