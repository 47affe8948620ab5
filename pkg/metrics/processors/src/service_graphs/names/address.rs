//! Network addresses in the attributes of client spans, in the forms that libraries write them.

use std::fmt;
use std::net::IpAddr;

/// The longest scheme and authority of a URL that is read, in bytes. A host name has at most 253.
const MAX_ORIGIN: usize = 512;

/// A host in lower case, with a port if the span has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
}

impl Address {
    /// Reads `host`, `host:port`, `[::1]:port`, the path of a socket, or a URL. `None` without a host.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let (scheme, authority) = match text.split_once("://") {
            Some(("unix", path)) => ("", path),
            // gRPC's `dns:///host:port` has its host in the path.
            Some((scheme, rest)) => (scheme, rest.trim_start_matches('/').split('/').next()?),
            None => ("", text),
        };
        // A password must never become the name of a node.
        let authority = authority.rsplit('@').next()?;
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => {
                (host, port.parse().ok())
            }
            _ => (authority, None),
        };
        let host = host.trim_matches(['[', ']']).trim_end_matches('.');
        let default_port = match &*scheme.to_ascii_lowercase() {
            "http" | "ws" => Some(80),
            "https" | "wss" => Some(443),
            _ => None,
        };
        (!host.is_empty()).then(|| Self {
            host: host.to_ascii_lowercase(),
            port: port.or(default_port),
        })
    }

    /// Returns whether the host is an IP address or a socket, which a library may have resolved a name to.
    pub(crate) fn is_resolved(&self) -> bool {
        self.host.starts_with('/') || self.host.parse::<IpAddr>().is_ok()
    }

    /// Returns the host, with one name for all loopback addresses.
    pub(crate) fn canonical_host(&self) -> &str {
        match &*self.host {
            "127.0.0.1" | "::1" | "0:0:0:0:0:0:0:1" => "localhost",
            host => host,
        }
    }

    /// Returns the name of a node at this address. It has the port if the host says too little.
    pub(crate) fn node_name(&self) -> String {
        match self.is_resolved() || self.host == "localhost" {
            true => self.to_string(),
            false => self.host.clone(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.host, self.port) {
            (host, None) => f.write_str(host),
            (host, Some(port)) if host.contains(':') => write!(f, "[{host}]:{port}"),
            (host, Some(port)) => write!(f, "{host}:{port}"),
        }
    }
}

/// Returns the scheme and authority of a URL; empty if it has none.
#[inline]
pub(crate) fn origin(url: &[u8]) -> &[u8] {
    let is_cut = url.len() > MAX_ORIGIN;
    let url = url.get(..MAX_ORIGIN).unwrap_or(url);
    let start = match url {
        [b'h', b't', b't', b'p', b':', b'/', b'/', ..] => 7,
        [b'h', b't', b't', b'p', b's', b':', b'/', b'/', ..] => 8,
        _ => match url.iter().position(|byte| matches!(byte, b':' | b'/')) {
            Some(end) if url.get(end..end + 3) == Some(b"://") => end + 3,
            _ => return &[],
        },
    };
    let mut authority = url.iter().skip(start);
    let length = authority.position(|byte| matches!(byte, b'/' | b'?' | b'#'));
    if is_cut && length.is_none() {
        // The part that was read may be a long token before an `@`.
        return &[];
    }
    length
        .and_then(|length| url.get(..start + length))
        .unwrap_or(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_libraries_are_read() {
        for (text, want) in [
            ("Pay.Prod.svc.", Some("pay.prod.svc")),
            ("pay:8080", Some("pay:8080")),
            ("http://pay", Some("pay:80")),
            ("HTTPS://user:se@cret@pay", Some("pay:443")),
            ("https://[::1]:8443", Some("[::1]:8443")),
            ("http://[::1]", Some("[::1]:80")),
            ("fe80::1", Some("fe80::1")),
            ("dns:///pay:9090", Some("pay:9090")),
            ("unix:///run/pay.sock", Some("/run/pay.sock")),
            ("pay:99999", Some("pay")),
            ("http://", None),
            (" ", None),
        ] {
            let got = Address::parse(text).map(|address| address.to_string());
            assert_eq!(got.as_deref(), want, "{text}");
            let again = got.as_deref().and_then(Address::parse);
            assert_eq!(again, Address::parse(text), "{text}");
        }
    }

    #[test]
    fn origin_ends_before_path_query_and_fragment() {
        for (url, want) in [
            ("http://pay:80/a/b", "http://pay:80"),
            ("https://pay?next=http://other/", "https://pay"),
            ("ws://pay#top", "ws://pay"),
            ("http://pay", "http://pay"),
            ("/login?next=http://other/", ""),
            (&format!("https://{}@pay/", "secret".repeat(100)), ""),
            ("", ""),
        ] {
            assert_eq!(origin(url.as_bytes()), want.as_bytes(), "{url}");
        }
    }
}
