//! Translates the errors of librdkafka into a cause and advice.

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use strum::{IntoStaticStr, VariantArray};

/// A reason for which reading or committing fails.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Problem {
    pub(super) cause: Cause,
    pub(super) message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Cause {
    Login,
    Connection,
    Topic,
    Group,
    Partition,
}

impl Problem {
    pub(super) fn new(cause: Cause, message: &str) -> Self {
        // Parts of the text come from brokers.
        let printable = message.chars().filter(|character| !character.is_control());
        Self {
            cause,
            message: printable.take(1_000).collect(),
        }
    }

    /// Explains an error that a client reports apart from any call. `reason` has the broker's address.
    pub(super) fn of_client(error: &KafkaError, reason: &str) -> Option<Self> {
        let (cause, failure, advice) = match error.rdkafka_error_code()? {
            // This summary follows the errors that have the details.
            Code::AllBrokersDown => return None,
            Code::Authentication | Code::SaslAuthenticationFailed => {
                (Cause::Login, "the login has failed", "auth.sasl")
            }
            Code::SSL => (Cause::Connection, "TLS has failed", "tls"),
            _ => (
                Cause::Connection,
                "cannot connect to a broker",
                "brokers, the broker's advertised.listeners, and whether it requires tls or auth.sasl",
            ),
        };
        Some(Self::new(
            cause,
            &format!("{failure}: {reason}; check {advice}"),
        ))
    }

    /// Explains why a client cannot be created.
    pub(super) fn of_settings(error: KafkaError) -> Self {
        let reason = match error {
            // The full text has the value, which can be a secret.
            KafkaError::ClientConfig(_, _, key, _) => format!("{key} is invalid"),
            other => other.to_string(),
        };
        Self::new(Cause::Login, &format!("{reason}; check tls and auth"))
    }

    pub(super) fn of_topic(topic: &str, code: Code) -> Self {
        let message = match code {
            Code::UnknownTopicOrPartition => {
                format!("the topic {topic} does not exist; create it, or correct traces.topics")
            }
            Code::TopicAuthorizationFailed => {
                format!("this login may not read the topic {topic}; allow it Describe and Read")
            }
            _ => format!("cannot read the topic {topic}: {code}"),
        };
        Self::new(Cause::Topic, &message)
    }

    pub(super) fn of_group(group: &str, error: &KafkaError) -> Self {
        let message = match error.rdkafka_error_code() {
            Some(
                Code::UnknownMemberId
                | Code::IllegalGeneration
                | Code::RebalanceInProgress
                | Code::StaleMemberEpoch,
            ) => format!(
                "the group {group} has other members, such as Tempo or a Collector, so the broker rejects commits; \
                 set a group_id that no other program uses"
            ),
            Some(Code::GroupAuthorizationFailed) => format!(
                "this login may not use the group {group}; allow it Read, or change group_id"
            ),
            _ => format!("cannot read or commit the offsets of the group {group}: {error}"),
        };
        Self::new(Cause::Group, &message)
    }
}
