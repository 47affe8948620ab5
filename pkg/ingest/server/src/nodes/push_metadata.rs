//! The gRPC metadata of a push from a distributor to a generator: `spanmill.v1.Generator/Push`.
//!
//! The message has only the spans, so that a distributor can forward the bytes that it received.
//! Everything else is in the metadata.

use std::str;
use std::sync::Arc;
use std::time::Duration;

use http::header::InvalidHeaderValue;
use http::{HeaderMap, HeaderName, HeaderValue};
use model::TenantId;
use strum::{EnumString, IntoStaticStr};
use tonic::Status;

use crate::tenancy::{TENANT_HEADER, Tenancy, TenantError};

/// The gRPC service that generators offer to the nodes of their cluster.
pub const NODE_PUSH_SERVICE: &str = "spanmill.v1.Generator";
/// The path of the method that imports waiting edges of the service graph from another generator.
/// The message has the edges as that generator exported them. The tenant is in the metadata.
pub const NODE_TAKE_EDGES: &str = "/spanmill.v1.Generator/TakeEdges";
/// The path of the method that imports the waiting edges of several tenants.
pub const NODE_TAKE_ALL_EDGES: &str = "/spanmill.v1.Generator/TakeAllEdges";
/// The path of the method for a push.
pub const NODE_PUSH: &str = "/spanmill.v1.Generator/Push";
/// The path of the method for a batch of pushes with the same metadata.
pub const NODE_PUSH_ALL: &str = "/spanmill.v1.Generator/PushAll";

/// The response header with the reason why a push was not applied, see [`NotApplied`]. After an
/// error without this header, it is unknown whether the push was applied.
pub const NOT_APPLIED_HEADER: &str = "spanmill-not-applied";

/// The response header with the milliseconds since the tenant's home made the confirmed copy of its last
/// collection. A crash no longer loses earlier spans. It is sent up to [`MAX_COPY_AGE`].
pub const COPY_AGE_HEADER: HeaderName = HeaderName::from_static("spanmill-copy-age");
/// The time after a collection is due at which distributors assume, without either header, that its copy is complete.
pub const MAX_COPY_AGE: Duration = Duration::from_secs(1);
/// The response header with the milliseconds by which the generator is behind: it has written or passed on all counts
/// that were due before that time.
pub const COLLECTION_LAG_HEADER: HeaderName = HeaderName::from_static("spanmill-collection-lag");

const TENANT: HeaderName = HeaderName::from_static(TENANT_HEADER);
const SENDER: HeaderName = HeaderName::from_static("spanmill-sender");
const INCARNATION: HeaderName = HeaderName::from_static("spanmill-incarnation");
const SENT_AT: HeaderName = HeaderName::from_static("spanmill-sent-at");
const EXPIRES_IN: HeaderName = HeaderName::from_static("spanmill-expires-in");
const PLACEMENT: HeaderName = HeaderName::from_static("spanmill-placement");
const EXPECTED_INCARNATION: HeaderName = HeaderName::from_static("spanmill-meant-for");
const SKIP_METRICS: HeaderName = HeaderName::from_static("spanmill-skip-metrics");
const NEEDS_SERIES: HeaderName = HeaderName::from_static("spanmill-needs-series");

/// The metadata of a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushMetadata {
    /// The tenant of the spans.
    pub tenant: TenantId,
    /// The id of the distributor.
    pub sender: Arc<str>,
    /// The incarnation of the distributor: a number that increases with each start.
    pub incarnation: u64,
    /// The time of sending, by a monotonic clock of the distributor that starts at any moment. In
    /// microseconds on the wire.
    pub sent_at: Duration,
    /// The time after `sent_at` for which the distributor waits for a response. In milliseconds on
    /// the wire.
    pub expires_in: Duration,
    /// The hash of the placement by which the distributor chose this generator.
    pub placement: u64,
    /// Set when a push is sent again: the incarnation of the generator that may have applied it
    /// already. Another incarnation could not recognize the duplicate, and has to reject the push.
    pub expected_incarnation: Option<u64>,
    /// Whether the client asked for no metrics from these spans.
    pub skip_metrics: bool,
    /// Whether the generator has to reject the push if the tenant has no processor that makes series there. Set if
    /// other generators have other settings.
    pub needs_series: bool,
}

/// Why a generator has not applied a push. The distributor may send it again, or to another
/// generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum NotApplied {
    /// The generator leaves the cluster, or accepts no spans for another reason that the ring
    /// shows.
    Leaving,
    /// Another generator owns the spans.
    NotOwner,
    /// The distributor had stopped waiting before the push was read.
    Expired,
    /// The process of the generator was frozen, and is not back in the ring yet.
    Frozen,
    /// The generator shuts down.
    Stopping,
    /// The generator has restarted since. Its earlier incarnation may have applied the push.
    #[strum(serialize = "begun_anew")]
    Restarted,
    /// The generator has no memory for it now. The client has to retry later; no other generator
    /// gets the push.
    Overloaded,
    /// The tenant is being deleted. The client has to retry later; no other generator gets the
    /// push, because it would create the tenant again.
    #[strum(serialize = "tenant_leaves")]
    TenantDeleted,
    /// The push [needs series](PushMetadata::needs_series), but the tenant has no processors on this generator.
    NoProcessors,
    /// The push needs series, but this generator would only store the spans.
    NoSeries,
}

/// The metadata of a push are invalid. Distributors do not send such metadata.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    /// It does not name a tenant.
    #[error(transparent)]
    Tenant(#[from] TenantError),
    /// A key is missing or invalid.
    #[error("metadata {key} is missing or invalid")]
    Invalid {
        /// The key.
        key: HeaderName,
    },
}

impl PushMetadata {
    /// Writes the metadata to the headers of a call.
    ///
    /// # Errors
    ///
    /// [`InvalidHeaderValue`] if the id of the sender has control characters.
    pub fn write(&self, headers: &mut HeaderMap) -> Result<(), InvalidHeaderValue> {
        let micros = u64::try_from(self.sent_at.as_micros()).unwrap_or(u64::MAX);
        let millis = u64::try_from(self.expires_in.as_millis()).unwrap_or(u64::MAX);
        headers.insert(TENANT, HeaderValue::from_str(self.tenant.as_str())?);
        headers.insert(SENDER, HeaderValue::from_bytes(self.sender.as_bytes())?);
        headers.insert(INCARNATION, self.incarnation.into());
        headers.insert(SENT_AT, unindexed(micros));
        headers.insert(EXPIRES_IN, unindexed(millis));
        headers.insert(PLACEMENT, self.placement.into());
        if let Some(incarnation) = self.expected_incarnation {
            headers.insert(EXPECTED_INCARNATION, incarnation.into());
        }
        if self.skip_metrics {
            headers.insert(SKIP_METRICS, HeaderValue::from_static("true"));
        }
        if self.needs_series {
            headers.insert(NEEDS_SERIES, HeaderValue::from_static("true"));
        }
        Ok(())
    }

    /// Reads the metadata from the headers of a call.
    ///
    /// # Errors
    ///
    /// [`MetadataError`].
    pub fn read(headers: &HeaderMap) -> Result<Self, MetadataError> {
        let with_tenants = Tenancy {
            multitenancy_enabled: true,
        };
        let sender = text(headers, SENDER)?;
        Ok(Self {
            tenant: with_tenants.tenant(headers)?,
            sender: sender.into(),
            incarnation: number(headers, INCARNATION)?,
            sent_at: Duration::from_micros(number(headers, SENT_AT)?),
            expires_in: Duration::from_millis(number(headers, EXPIRES_IN)?),
            placement: number(headers, PLACEMENT)?,
            expected_incarnation: match headers.contains_key(EXPECTED_INCARNATION) {
                true => Some(number(headers, EXPECTED_INCARNATION)?),
                false => None,
            },
            skip_metrics: headers.contains_key(SKIP_METRICS),
            needs_series: headers.contains_key(NEEDS_SERIES),
        })
    }
}

impl NotApplied {
    /// Returns the gRPC status with the reason.
    pub fn grpc_status(self) -> Status {
        let sentence = match self {
            Self::Leaving => "the generator is leaving",
            Self::NotOwner => "another generator owns the spans",
            Self::Expired => "the push arrived too late",
            Self::Frozen => "the generator was frozen and is not back in the ring yet",
            Self::Stopping => "the generator is stopping",
            Self::Restarted => "the generator has restarted",
            Self::Overloaded => "the generator is short of memory or CPU",
            Self::TenantDeleted => "the tenant is being deleted",
            Self::NoProcessors => "the generator's overrides give the tenant no processors",
            Self::NoSeries => "the generator's overrides give the tenant no series",
        };
        let mut status = Status::unavailable(sentence);
        let value = HeaderValue::from_static(self.into());
        let metadata = status.metadata_mut().as_mut();
        metadata.insert(NOT_APPLIED_HEADER, value);
        status
    }

    /// Reads the reason from the headers or trailers of a response; `None` if there is none, or if
    /// this version does not know it.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        headers.get(NOT_APPLIED_HEADER)?.to_str().ok()?.parse().ok()
    }
}

/// Returns a header value that differs in each push. It is marked as sensitive, because HTTP/2 then
/// does not add it to the compression tables of the connection, where it would displace others:
/// <https://www.rfc-editor.org/rfc/rfc7541#section-7.1.3>.
fn unindexed(number: u64) -> HeaderValue {
    let mut value = HeaderValue::from(number);
    value.set_sensitive(true);
    value
}

fn text(headers: &HeaderMap, key: HeaderName) -> Result<&str, MetadataError> {
    let value = headers.get(&key).map(HeaderValue::as_bytes);
    let value = value.and_then(|value| str::from_utf8(value).ok());
    value.ok_or(MetadataError::Invalid { key })
}

fn number(headers: &HeaderMap, key: HeaderName) -> Result<u64, MetadataError> {
    let parsed = text(headers, key.clone())?.parse();
    parsed.map_err(|_| MetadataError::Invalid { key })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata() -> PushMetadata {
        PushMetadata {
            tenant: TenantId::parse("acme").unwrap(),
            sender: "distributor-ö".into(),
            incarnation: u64::MAX,
            sent_at: Duration::from_micros(12_345_678),
            expires_in: Duration::from_millis(5_001),
            placement: 7,
            expected_incarnation: None,
            skip_metrics: true,
            needs_series: false,
        }
    }

    #[test]
    fn metadata_are_read_back_as_written() {
        let mut headers = HeaderMap::new();
        metadata().write(&mut headers).unwrap();
        assert_eq!(PushMetadata::read(&headers), Ok(metadata()));
        let counted = PushMetadata {
            expected_incarnation: Some(3),
            skip_metrics: false,
            needs_series: true,
            ..metadata()
        };
        let mut headers = HeaderMap::new();
        counted.write(&mut headers).unwrap();
        assert_eq!(PushMetadata::read(&headers), Ok(counted));
    }

    /// The version of the method is in its path.
    #[test]
    fn metadata_are_those_of_their_version_and_later_keys_are_ignored() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "push-metadata");
        let version = NODE_PUSH.strip_prefix("/spanmill.v").unwrap();
        let (version, _) = version.split_once('.').unwrap();
        let mut headers = HeaderMap::new();
        metadata().write(&mut headers).unwrap();
        let lines = headers.iter().map(|(key, value)| {
            let value = str::from_utf8(value.as_bytes()).unwrap();
            format!("{key}: {value}")
        });
        let mut lines: Vec<_> = lines.collect();
        lines.sort();
        let written = lines.join("\n") + "\n";
        let version = version.parse().unwrap();
        format.check(version, written.as_bytes()).unwrap();
        for (version, kept) in format.kept().unwrap() {
            let kept = String::from_utf8(kept).unwrap();
            let mut headers = HeaderMap::new();
            for line in kept.lines().chain(["spanmill-later: x"]) {
                let (key, value) = line.split_once(": ").unwrap();
                let key = http::HeaderName::try_from(key).unwrap();
                headers.insert(key, HeaderValue::from_bytes(value.as_bytes()).unwrap());
            }
            let read = PushMetadata::read(&headers);
            assert_eq!(read, Ok(metadata()), "{version}");
        }
    }

    #[test]
    fn missing_key_is_an_error() {
        let mut whole = HeaderMap::new();
        metadata().write(&mut whole).unwrap();
        for key in [SENDER, INCARNATION, SENT_AT, EXPIRES_IN, PLACEMENT] {
            let mut headers = whole.clone();
            headers.remove(&key);
            let found = PushMetadata::read(&headers);
            assert_eq!(found, Err(MetadataError::Invalid { key }));
        }
        whole.remove(TENANT_HEADER);
        let found = PushMetadata::read(&whole);
        assert_eq!(found, Err(MetadataError::Tenant(TenantError::Missing)));
    }

    #[test]
    fn every_reason_is_read_back_and_no_other_word_is() {
        for (reason, word) in [
            (NotApplied::Leaving, "leaving"),
            (NotApplied::NotOwner, "not_owner"),
            (NotApplied::Expired, "expired"),
            (NotApplied::Frozen, "frozen"),
            (NotApplied::Stopping, "stopping"),
            (NotApplied::Restarted, "begun_anew"),
            (NotApplied::Overloaded, "overloaded"),
            (NotApplied::TenantDeleted, "tenant_leaves"),
            (NotApplied::NoProcessors, "no_processors"),
            (NotApplied::NoSeries, "no_series"),
        ] {
            let status = reason.grpc_status();
            let headers = status.into_http::<String>().into_parts().0.headers;
            assert_eq!(headers[NOT_APPLIED_HEADER], word);
            assert_eq!(NotApplied::from_headers(&headers), Some(reason));
        }
        let mut headers = HeaderMap::new();
        assert_eq!(NotApplied::from_headers(&headers), None);
        headers.insert(NOT_APPLIED_HEADER, HeaderValue::from_static("tired"));
        assert_eq!(NotApplied::from_headers(&headers), None);
    }
}
