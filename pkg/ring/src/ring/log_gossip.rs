//! Gossip about the replicated log: each node's announcement of its replica, and an operator's request to switch to it.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::Ring;
use crate::gossip::MemberStatus;
use crate::time;

/// How long a node repeats a request to switch. One that cannot be met now must not take effect days later.
const SWITCH_REQUEST_TIME: Duration = Duration::from_secs(60);

/// The word for a request to switch.
const SWITCH: &str = "switch";

/// What a node gossips about the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogGossip {
    /// The encoded announcement of its replica; empty if it has none.
    pub replica: Bytes,
    requests_switch: bool,
}

/// The source of this node's [`LogGossip`].
#[derive(Debug, Default)]
pub(super) struct OwnLogGossip {
    replica: Bytes,
    requests_switch_until: Option<Instant>,
}

impl LogGossip {
    /// Returns the value of its key: the announcement in base64, and optional words after commas.
    pub(crate) fn to_value(&self) -> String {
        let replica = STANDARD.encode(&self.replica);
        match self.requests_switch {
            true => format!("{replica},{SWITCH}"),
            false => replica,
        }
    }

    /// Reads the value of its key, and ignores what it does not know.
    pub(crate) fn parse(value: &str) -> Self {
        let mut fields = value.split(',');
        let replica = fields.next().and_then(|it| STANDARD.decode(it).ok());
        Self {
            replica: replica.unwrap_or_default().into(),
            requests_switch: fields.any(|it| it == SWITCH),
        }
    }
}

impl OwnLogGossip {
    pub(super) fn at(&self, now: Instant) -> LogGossip {
        LogGossip {
            replica: self.replica.clone(),
            requests_switch: self.requests_switch_until.is_some_and(|until| now < until),
        }
    }
}

impl MemberStatus {
    /// Returns whether its version can use the log, which 0.2.0 cannot. Its gossip about the log may not have arrived yet.
    pub fn knows_log(&self) -> bool {
        self.protocols.is_some_and(|it| !it.includes_too_old())
    }
}

impl Ring {
    /// Publishes the announcement of this node's replica.
    pub fn announce_replica(&self, announcement: Bytes) {
        self.0.own.lock().log.replica = announcement;
    }

    /// Asks the generators to switch from the old voting to the log. The request expires after a minute.
    pub fn request_switch(&self) {
        self.0.own.lock().log.requests_switch_until = Some(time::now() + SWITCH_REQUEST_TIME);
        self.0.changed.notify_one();
    }

    /// Returns whether a live node asks for the switch. A dead one cannot withdraw its request.
    pub fn is_switch_requested(&self) -> bool {
        let asks = |it: &MemberStatus| it.member.is_alive && it.log.requests_switch;
        let is_own = self.0.own.lock().log.at(time::now()).requests_switch;
        is_own || self.members().iter().any(asks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol_versions::ProtocolVersions;
    use crate::ring::tests::generator;

    #[test]
    fn value_keeps_its_form_and_may_get_further_words() {
        for (name, value, want) in [
            ("nothing", "", ""),
            ("replica", "AQI=", "AQI="),
            ("request of a querier", ",switch", ",switch"),
            ("later version", "AQI=,later,switch", "AQI=,switch"),
            ("damaged", "%", ""),
        ] {
            assert_eq!(LogGossip::parse(value).to_value(), want, "{name}");
        }
    }

    #[test]
    fn node_of_0_2_0_does_not_know_the_log() {
        let mut node = generator(placement::MemberState::Active, 0.0);
        node.protocols = Some(ProtocolVersions::OURS);
        assert!(node.knows_log());
        node.protocols = ProtocolVersions::new(1, 3);
        assert!(!node.knows_log());
    }
}
