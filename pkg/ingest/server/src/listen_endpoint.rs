//! Parses the `host:port` addresses of settings that say where to listen.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};

/// A host and a port to listen on. The host may be a name that resolves to an
/// address of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    host: String,
    port: u16,
}

/// The error for an invalid address to listen on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEndpoint {
    /// `:port` is missing.
    #[error("it has no port")]
    NoPort,
    /// The host is neither an IP address nor a name.
    #[error("its host is neither an address nor a name")]
    Host,
}

impl Endpoint {
    /// Parses `host:port`. Without a host it stands for all IPv4 addresses of the machine. Parsing
    /// does not resolve names.
    ///
    /// # Errors
    ///
    /// [`InvalidEndpoint`].
    pub fn parse(text: &str) -> Result<Self, InvalidEndpoint> {
        let (host, port) = text.rsplit_once(':').ok_or(InvalidEndpoint::NoPort)?;
        Self::new(host, port.parse().map_err(|_| InvalidEndpoint::NoPort)?)
    }

    /// Creates an endpoint. An empty host stands for all IPv4 addresses of the machine.
    ///
    /// # Errors
    ///
    /// [`InvalidEndpoint::Host`].
    pub fn new(host: &str, port: u16) -> Result<Self, InvalidEndpoint> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_address = host.is_empty() || host.parse::<IpAddr>().is_ok();
        if !is_address && !is_host_name(host) {
            return Err(InvalidEndpoint::Host);
        }
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }

    /// Returns the host as it was written, without brackets; empty for all addresses.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Resolves the address. Of a name with several addresses it returns the first IPv4 address.
    ///
    /// # Errors
    ///
    /// The name cannot be resolved on this machine.
    pub fn resolve(&self) -> io::Result<SocketAddr> {
        if self.host.is_empty() {
            return Ok((Ipv4Addr::UNSPECIFIED, self.port).into());
        }
        let addresses: Vec<_> = (self.host.as_str(), self.port).to_socket_addrs()?.collect();
        let first = addresses.iter().find(|address| address.is_ipv4());
        let first = first.or(addresses.first()).copied();
        first.ok_or_else(|| io::Error::other("the name has no address"))
    }
}

/// Whether a text can be a host name.
///
/// A text whose last part is a number is a mistyped IP address, see
/// <https://www.rfc-editor.org/rfc/rfc3696#section-2>. `_` is allowed, because Docker and
/// Kubernetes use it in names.
fn is_host_name(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_label = |part: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        !part.is_empty() && part.len() < 64 && part.bytes().all(is_allowed)
    };
    let last = host.rsplit('.').next().unwrap_or_default();
    host.split('.').all(is_label) && last.bytes().any(|byte| !byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        for (text, want) in [
            ("127.0.0.1:4317", "127.0.0.1:4317"),
            (":4317", "0.0.0.0:4317"),
            ("[::1]:4317", "[::1]:4317"),
            ("::1:4317", "[::1]:4317"),
            ("localhost:0", "127.0.0.1:0"),
        ] {
            let address = Endpoint::parse(text).unwrap().resolve().unwrap();
            assert_eq!(address.to_string(), want, "{text}");
        }
    }

    #[test]
    fn names_are_accepted_without_resolving_them() {
        for name in [
            "tracing:4317",
            "spanmill_1:4317",
            "a.b.svc.cluster.local.:1",
        ] {
            Endpoint::parse(name).unwrap();
        }
    }

    #[test]
    fn text_that_is_no_address_is_rejected() {
        for (text, want) in [
            ("localhost", InvalidEndpoint::NoPort),
            ("4317", InvalidEndpoint::NoPort),
            ("localhost:many", InvalidEndpoint::NoPort),
            ("localhost:70000", InvalidEndpoint::NoPort),
            ("http://0.0.0.0:4317", InvalidEndpoint::Host),
            ("0.0.0.256:4317", InvalidEndpoint::Host),
            ("0.0.0:4317", InvalidEndpoint::Host),
            ("a b:1", InvalidEndpoint::Host),
            ("a..b:1", InvalidEndpoint::Host),
        ] {
            assert_eq!(Endpoint::parse(text), Err(want), "{text}");
        }
    }
}
