//! The state that a node advertises in gossip, as keys and values.
//!
//! Each key begins with the version of its format. A node reads the keys that it knows, and ignores
//! the others. Later versions can add keys. A node with an unknown value, such as a state of a
//! later version, gets no traffic.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use placement::tokens::TOKENS;
use placement::{Member, MemberState, Role};

use super::failure_detector::IncarnationId;
use crate::cluster_id::ClusterId;
use crate::protocol_versions::ProtocolVersions;

/// The [`Role`] of the node.
const ROLE: &str = "1.role";
/// Its [`MemberState`], or [`LEFT`].
const STATE: &str = "1.state";
/// Its availability zone.
const ZONE: &str = "1.zone";
/// The address and port of its internal gRPC.
pub(super) const GRPC: &str = "1.grpc";
/// The same, until the node has passed the [version gate](super::version_gate).
pub(super) const CANDIDATE: &str = "1.candidate";
/// The seed of its tokens: 16 hexadecimal digits.
const TOKEN_SEED: &str = "1.token_seed";
/// The number of its tokens for which it accepts spans.
const TOKEN_COUNT: &str = "1.tokens";
/// The version of its software.
const VERSION: &str = "1.version";
/// Its load in thousandths of its capacity.
const LOAD: &str = "1.load";
/// A fingerprint of its cluster seed, which does not reveal the seed: 8 hexadecimal digits.
const CLUSTER_SEED: &str = "1.cluster_seed";
/// Its [`ProtocolVersions`].
const PROTOCOLS: &str = "1.protocols";
/// Its [`ClusterId`], final or proposed. Optional.
const CLUSTER_ID: &str = "1.cluster_id";
/// A digest of its tenants' settings: 16 hexadecimal digits. Optional.
const SETTINGS: &str = "1.settings";
/// Its latest changes of stored overrides, as JSON. Optional.
const CHANGES: &str = "1.changes";
/// The tenants of which it has data. Optional. Keys are published in alphabetical order, so a node that sees
/// [`LEFT`] also has the last value of this key.
const DATA: &str = "1.data";
/// Its [`NodeReport`](placement::NodeReport) as JSON.
const REPORT: &str = "1.report";
/// Present if the node has left for good, after copying its spans to object storage.
const REMOVED: &str = "1.removed";
/// The prefix of keys for dead nodes that an operator asked to forget. The id of the node follows.
/// The value is the last incarnation to forget.
pub(crate) const FORGET: &str = "1.forget.";

/// The state of a node that has left the cluster. It is not a member any more.
const LEFT: &str = "left";

/// The state that a node advertises.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AdvertisedState {
    /// The member, except whether it is alive: the failure detector decides that.
    pub(crate) member: Member,
    /// Its load as a share of its capacity, from 0; 1 is fully loaded.
    pub(crate) load: f64,
    /// See [`CLUSTER_SEED`].
    pub(crate) cluster_seed: String,
    /// Its protocol versions; `None` if they cannot be parsed.
    pub(crate) protocols: Option<ProtocolVersions>,
    /// See [`CLUSTER_ID`].
    pub(crate) cluster_id: Option<ClusterId>,
    /// See [`SETTINGS`].
    pub(crate) settings_digest: Option<u64>,
    /// See [`CHANGES`]. Empty if it has none.
    pub(crate) change_notice: Arc<str>,
    /// See [`DATA`]. Empty if it has none.
    pub(crate) announcement: Arc<str>,
    /// See [`REPORT`]. Empty if it has none.
    pub(crate) report: Arc<str>,
    /// Whether it has left the cluster.
    pub(crate) has_left: bool,
    /// See [`REMOVED`].
    pub(crate) is_removed: bool,
}

impl AdvertisedState {
    /// Returns the keys and values for gossip.
    pub(crate) fn to_keys(&self) -> BTreeMap<&'static str, String> {
        let member = &self.member;
        let state = match self.has_left {
            true => LEFT,
            false => member.state.into(),
        };
        let role: &str = member.role.into();
        let protocols = self.protocols.unwrap_or(ProtocolVersions::OURS);
        let mut keys = BTreeMap::from([
            (ROLE, role.to_owned()),
            (STATE, state.to_owned()),
            (ZONE, member.zone.to_string()),
            (GRPC, member.address.to_string()),
            (TOKEN_SEED, format!("{:016x}", member.token_seed)),
            (TOKEN_COUNT, member.tokens.to_string()),
            (VERSION, member.version.to_string()),
            (LOAD, format!("{:.0}", self.load * 1000.0)),
            (CLUSTER_SEED, self.cluster_seed.clone()),
            (PROTOCOLS, protocols.to_string()),
        ]);
        let digest = self.settings_digest.map(|digest| format!("{digest:016x}"));
        keys.extend(self.cluster_id.map(|id| (CLUSTER_ID, id.to_string())));
        keys.extend(digest.map(|digest| (SETTINGS, digest)));
        if !self.change_notice.is_empty() {
            keys.insert(CHANGES, self.change_notice.to_string());
        }
        if !self.announcement.is_empty() {
            keys.insert(DATA, self.announcement.to_string());
        }
        if !self.report.is_empty() {
            keys.insert(REPORT, self.report.to_string());
        }
        keys.extend(self.is_removed.then(|| (REMOVED, "true".to_owned())));
        keys
    }

    /// Reads the state of a node from its keys; `None` until its address, role, state and protocol
    /// versions are known.
    ///
    /// The state of a node without a common protocol version is [`MemberState::Unknown`], so it
    /// gets no traffic.
    pub(crate) fn read<'a>(
        id: &IncarnationId,
        key: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<Self> {
        let address: SocketAddr = key(GRPC).or_else(|| key(CANDIDATE))?.parse().ok()?;
        let role = key(ROLE)?.parse().unwrap_or(Role::Unknown);
        let state = key(STATE)?;
        let text = |name| Arc::from(key(name).unwrap_or_default());
        let thousandths: f64 = key(LOAD).and_then(|load| load.parse().ok()).unwrap_or(0.0);
        let seed = key(TOKEN_SEED).and_then(|seed| u64::from_str_radix(seed, 16).ok());
        let tokens = key(TOKEN_COUNT).and_then(|count| count.parse().ok());
        // Tokens cannot be derived without the seed.
        let tokens: u16 = seed.and(tokens).unwrap_or(0);
        let protocols = ProtocolVersions::parse(key(PROTOCOLS)?);
        let is_compatible = protocols.is_some_and(ProtocolVersions::is_compatible);
        let parsed = state.parse().ok().filter(|_| is_compatible);
        Some(Self {
            member: Member {
                id: id.node.clone(),
                incarnation: id.incarnation,
                role,
                state: parsed.unwrap_or(MemberState::Unknown),
                zone: text(ZONE),
                address,
                token_seed: seed.unwrap_or_default(),
                tokens: tokens.min(TOKENS),
                version: text(VERSION),
                is_alive: false,
            },
            load: if thousandths.is_finite() {
                thousandths.max(0.0) / 1000.0
            } else {
                0.0
            },
            cluster_seed: key(CLUSTER_SEED).unwrap_or_default().to_owned(),
            protocols,
            cluster_id: key(CLUSTER_ID).and_then(ClusterId::parse),
            settings_digest: key(SETTINGS).and_then(|digest| u64::from_str_radix(digest, 16).ok()),
            change_notice: text(CHANGES),
            announcement: text(DATA),
            report: text(REPORT),
            has_left: state == LEFT,
            is_removed: key(REMOVED).is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id() -> IncarnationId {
        IncarnationId {
            node: "g-1".into(),
            incarnation: 7,
            gossip_address: ([127, 0, 0, 1], 7946).into(),
        }
    }

    fn advertised() -> AdvertisedState {
        AdvertisedState {
            member: Member {
                id: "g-1".into(),
                incarnation: 7,
                role: Role::Generator,
                state: MemberState::ReadOnly,
                zone: "z1".into(),
                address: ([10, 0, 0, 1], 9095).into(),
                token_seed: 0xabc,
                tokens: 512,
                version: "0.1.0".into(),
                is_alive: false,
            },
            load: 0.25,
            cluster_seed: "0badcafe".to_owned(),
            protocols: Some(ProtocolVersions::OURS),
            cluster_id: None,
            settings_digest: None,
            change_notice: "".into(),
            announcement: "".into(),
            report: Arc::default(),
            has_left: false,
            is_removed: false,
        }
    }

    /// Nodes of earlier and later versions read them.
    #[test]
    fn keys_and_values_are_those_of_their_version() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "gossip-keys");
        let mut written = String::new();
        let mut released = advertised();
        released.protocols = ProtocolVersions::new(1, 1);
        for (key, value) in released.to_keys() {
            assert!(key.starts_with("1."), "{key}");
            written += &format!("{key}={value}\n");
        }
        format.check(1, written.as_bytes()).unwrap();
        // The fixture is from 0.1.0, which has no protocol in common with this release.
        released.member.state = MemberState::Unknown;
        for (version, kept) in format.kept().unwrap() {
            let kept = String::from_utf8(kept).unwrap();
            let keys: BTreeMap<_, _> = kept
                .lines()
                .filter_map(|line| line.split_once('='))
                .collect();
            let read = AdvertisedState::read(&id(), |key| keys.get(key).copied());
            assert_eq!(read.as_ref(), Some(&released), "{version}");
        }
    }

    #[test]
    fn node_without_a_common_protocol_version_gets_no_traffic() {
        for (protocols, want) in [
            (None, None),
            (Some("1-2"), Some(MemberState::Unknown)),
            (Some("1-3"), Some(MemberState::ReadOnly)),
            (Some("2-99"), Some(MemberState::ReadOnly)),
            (Some("98-99"), Some(MemberState::Unknown)),
            (Some("later"), Some(MemberState::Unknown)),
        ] {
            let mut keys = advertised().to_keys();
            keys.remove(PROTOCOLS);
            keys.extend(protocols.map(|versions| (PROTOCOLS, versions.to_owned())));
            let read = AdvertisedState::read(&id(), |key| keys.get(key).map(String::as_str));
            assert_eq!(read.map(|read| read.member.state), want, "{protocols:?}");
        }
    }

    #[test]
    fn advertised_state_is_read_back() {
        for has_left in [false, true] {
            let mut advertised = advertised();
            advertised.has_left = has_left;
            advertised.cluster_id = Some(ClusterId(1));
            advertised.settings_digest = Some(2);
            advertised.report = "{}".into();
            let keys = advertised.to_keys();
            if has_left {
                advertised.member.state = MemberState::Unknown;
            }
            let read = AdvertisedState::read(&id(), |key| keys.get(key).map(String::as_str));
            assert_eq!(read, Some(advertised));
        }
    }

    #[test]
    fn node_with_values_of_a_later_version_gets_no_traffic() {
        for (key, value) in [("1.state", "draining"), ("1.role", "indexer")] {
            let mut keys = advertised().to_keys();
            keys.insert("1.state", "active".to_owned());
            let owns_tokens = |keys: &BTreeMap<&str, String>| {
                let mut advertised =
                    AdvertisedState::read(&id(), |key| keys.get(key).map(String::as_str)).unwrap();
                advertised.member.is_alive = true;
                advertised.member.owns_tokens()
            };
            assert!(owns_tokens(&keys));
            keys.insert(key, value.to_owned());
            keys.insert("2.role", "whatever".to_owned());
            assert!(!owns_tokens(&keys), "{key}");
        }
    }

    #[test]
    fn invalid_values_are_ignored() {
        for (key, value, want) in [
            ("1.grpc", "nowhere", None),
            ("1.tokens", "60000", Some((512, 0.25))),
            ("1.tokens", "-1", Some((0, 0.25))),
            ("1.token_seed", "xyz", Some((0, 0.25))),
            ("1.load", "-5", Some((512, 0.0))),
            ("1.load", "NaN", Some((512, 0.0))),
        ] {
            let mut keys = advertised().to_keys();
            keys.insert(key, value.to_owned());
            let read = AdvertisedState::read(&id(), |key| keys.get(key).map(String::as_str));
            let got = read.map(|advertised| (advertised.member.tokens, advertised.load));
            assert_eq!(got, want, "{key} {value}");
        }
    }
}
