//! Authenticates calls between the nodes of a cluster, by a shared token or by a client
//! certificate.

use http::{HeaderMap, HeaderValue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::{Problem, Secret};
use subtle::{Choice, ConstantTimeEq as _};
use tonic::Status;

use crate::authentication::{Digest, PeerIdentity, digest};

/// The gRPC metadata key of the token.
pub const NODE_TOKEN_HEADER: &str = "spanmill-node-token";

/// The least length of a token in bytes. Shorter ones could be guessed with many attempts.
const MIN_TOKEN_BYTES: usize = 16;

/// How the nodes of a cluster authenticate each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "NodeAuthentication")]
pub struct NodeAuthenticationConfig {
    /// The token that every node sends with its calls and requires from others; the same on all
    /// nodes. At least 16 printable characters. Default: empty, no token is sent or required.
    pub token: Secret,
    /// A second token that is accepted and never sent, to change the token without downtime: the
    /// new one before the change, the old one after it. Default: empty.
    pub other_token: Secret,
    /// Names in the client certificates of nodes: subject alternative names or common names. A node
    /// whose certificate has one of them needs no token. Works only on listeners that ask for
    /// client certificates. Default: empty.
    pub certificate_names: Vec<String>,
}

/// Checks that calls come from nodes of the cluster.
#[derive(Clone, Debug)]
pub struct NodeAuthentication {
    /// SHA-256 digests, so that the memory of the process does not contain the tokens here.
    tokens: Vec<Digest>,
    certificate_names: Vec<String>,
}

/// A call did not come from a node of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeAuthenticationError {
    /// It has no token, and no certificate of a node.
    #[error("only nodes of the cluster may call this: no token, and no certificate of a node")]
    NoProof,
    /// It has another token.
    #[error("only nodes of the cluster may call this: the token is not this cluster's")]
    WrongToken,
}

impl NodeAuthenticationConfig {
    /// Checks the values, and returns all problems. `path` is the path of this block.
    pub fn validate(&self, path: &str) -> Vec<Problem> {
        let tokens = [("token", &self.token), ("other_token", &self.other_token)];
        let unusable = tokens.into_iter().filter(|(_, token)| {
            let text = token.expose();
            let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic());
            !(text.is_empty() || is_printable && text.len() >= MIN_TOKEN_BYTES)
        });
        let message = "is not accepted; expected at least 16 printable ASCII characters";
        unusable
            .map(|(key, _)| Problem::new(format!("{path}.{key}"), message))
            .collect()
    }

    /// Returns the value of [`NODE_TOKEN_HEADER`] for calls of this node; `None` if there is no
    /// token, or it is not [valid](Self::validate).
    pub fn shown(&self) -> Option<HeaderValue> {
        if self.token.is_empty() {
            return None;
        }
        let mut value = HeaderValue::from_str(self.token.expose()).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

impl NodeAuthentication {
    /// Creates the check. Without a token or a certificate name it accepts every call.
    pub fn new(config: &NodeAuthenticationConfig) -> Self {
        let tokens = [&config.token, &config.other_token];
        let tokens = tokens.into_iter().filter(|token| !token.is_empty());
        Self {
            tokens: tokens.map(|token| digest(token.expose())).collect(),
            certificate_names: config.certificate_names.clone(),
        }
    }

    /// Whether calls are checked at all.
    pub fn is_on(&self) -> bool {
        !self.tokens.is_empty() || !self.certificate_names.is_empty()
    }

    /// Checks a call by its headers and the client certificate of its connection.
    ///
    /// # Errors
    ///
    /// [`NodeAuthenticationError`].
    pub fn admit(
        &self,
        headers: &HeaderMap,
        peer: Option<&PeerIdentity>,
    ) -> Result<(), NodeAuthenticationError> {
        if !self.is_on() || peer.is_some_and(|peer| self.knows(peer)) {
            return Ok(());
        }
        let shown = headers
            .get(NODE_TOKEN_HEADER)
            .ok_or(NodeAuthenticationError::NoProof)?;
        let shown = digest(shown.as_bytes());
        // In constant time: all tokens are compared, and each to its end.
        let matches = self.tokens.iter().map(|token| token.ct_eq(&shown));
        if matches.fold(Choice::from(0), |a, b| a | b).into() {
            Ok(())
        } else {
            Err(NodeAuthenticationError::WrongToken)
        }
    }

    fn knows(&self, peer: &PeerIdentity) -> bool {
        let mut names = peer.alternative_names.iter().chain(&peer.common_names);
        names.any(|name| self.certificate_names.contains(name))
    }
}

impl NodeAuthenticationError {
    /// Returns the gRPC status for the caller.
    pub fn grpc_status(&self) -> Status {
        match self {
            Self::NoProof => Status::unauthenticated(self.to_string()),
            Self::WrongToken => Status::permission_denied(self.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(token: &str, other: &str, names: &[&str]) -> NodeAuthenticationConfig {
        NodeAuthenticationConfig {
            token: Secret::new(token),
            other_token: Secret::new(other),
            certificate_names: names.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    fn showing(token: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let shown = config(token, "", &[]).shown();
        headers
            .extend(shown.map(|value| (http::HeaderName::from_static(NODE_TOKEN_HEADER), value)));
        headers
    }

    const ONE: &str = "one-token-of-a-cluster";
    const OTHER: &str = "other-token-of-a-cluster";

    #[test]
    fn node_is_authenticated_by_either_token_or_by_a_name_in_its_certificate() {
        let peer = PeerIdentity {
            alternative_names: vec!["node.cluster".to_owned()],
            common_names: vec!["collector".to_owned()],
            ..PeerIdentity::default()
        };
        let both = config(ONE, OTHER, &["node.cluster"]);
        let by_name = config("", "", &["collector"]);
        for (config, token, peer, want) in [
            (config("", "", &[]), "", None, Ok(())),
            (
                config(ONE, "", &[]),
                "",
                None,
                Err(NodeAuthenticationError::NoProof),
            ),
            (config(ONE, "", &[]), ONE, None, Ok(())),
            (
                config(ONE, "", &[]),
                OTHER,
                None,
                Err(NodeAuthenticationError::WrongToken),
            ),
            (both.clone(), OTHER, None, Ok(())),
            (both.clone(), "", Some(&peer), Ok(())),
            (by_name.clone(), "", Some(&peer), Ok(())),
            (
                by_name.clone(),
                "",
                None,
                Err(NodeAuthenticationError::NoProof),
            ),
            (by_name, ONE, None, Err(NodeAuthenticationError::WrongToken)),
            (
                config(ONE, "", &["x"]),
                "",
                Some(&peer),
                Err(NodeAuthenticationError::NoProof),
            ),
        ] {
            let found = NodeAuthentication::new(&config).admit(&showing(token), peer);
            assert_eq!(found, want, "{config:?} {token:?} {peer:?}");
        }
    }

    #[test]
    fn errors_and_debug_output_do_not_contain_the_token() {
        let codes = [
            NodeAuthenticationError::NoProof,
            NodeAuthenticationError::WrongToken,
        ]
        .map(|error| error.grpc_status().code());
        assert_eq!(
            codes,
            [tonic::Code::Unauthenticated, tonic::Code::PermissionDenied]
        );
        let shown = config(ONE, "", &[]).shown().unwrap();
        assert_eq!(format!("{shown:?}"), "Sensitive");
    }

    #[test]
    fn tokens_that_are_short_or_not_printable_are_rejected() {
        assert_eq!(config("", ONE, &[]).validate("n"), []);
        let problems = config("short", "not one\nline of it", &[]).validate("n");
        let paths: Vec<_> = problems
            .iter()
            .map(|problem| problem.path.as_str())
            .collect();
        assert_eq!(paths, ["n.token", "n.other_token"]);
    }
}
