//! The address that a request comes from.

use std::fmt;
use std::net::SocketAddr;

/// The remote address of the connection of a request: the client, or the last proxy before this
/// server. It is in the extensions of each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerAddress(pub SocketAddr);

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
