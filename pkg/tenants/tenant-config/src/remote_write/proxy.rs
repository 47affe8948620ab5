//! Decides which requests bypass the HTTP proxy.

use std::net::IpAddr;

use ipnet::IpNet;
use url::{Host, Url};

use super::allowed_addresses::parse_range;

/// The hosts that are reached without a proxy, parsed from `no_proxy`.
///
/// See `http_config` in
/// <https://prometheus.io/docs/prometheus/latest/configuration/configuration/#http_config>.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NoProxy(Vec<NoProxyEntry>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct NoProxyEntry {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Hosts {
    Any,
    Range(IpNet),
    /// A host name and its subdomains.
    Name(String),
    /// Only the subdomains of a name.
    Subdomains(String),
}

impl NoProxy {
    /// Parses a comma-separated list. `*` matches all hosts.
    pub fn parse(text: &str) -> Self {
        let items = text.split(',').map(|item| item.trim().to_lowercase());
        Self(
            items
                .filter(|item| !item.is_empty())
                .map(|item| NoProxyEntry::parse(&item))
                .collect(),
        )
    }

    /// Returns whether requests to a URL bypass the proxy.
    pub fn covers(&self, url: &Url) -> bool {
        self.0.iter().any(|direct| direct.covers(url))
    }
}

/// Returns whether a URL points to this host, as `localhost` or a loopback address.
///
/// Such requests always bypass the proxy, as with Go's HTTP client: the proxy would look for the
/// destination on its own host.
pub fn is_loopback(url: &Url) -> bool {
    url.host_str().is_some_and(settings::is_loopback_host)
}

impl NoProxyEntry {
    fn parse(item: &str) -> Self {
        let any_port = |hosts| Self { hosts, port: None };
        if item == "*" {
            return any_port(Hosts::Any);
        }
        if let Some(range) = range(item) {
            return any_port(Hosts::Range(range));
        }
        let split = item.rsplit_once(':');
        let split = split.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
        let (host, port) = split.unwrap_or((item, None));
        let hosts = match (
            range(host),
            host.strip_prefix("*.").or(host.strip_prefix('.')),
        ) {
            (Some(range), _) => Hosts::Range(range),
            (None, Some(below)) => Hosts::Subdomains(format!(".{below}")),
            (None, None) => Hosts::Name(host.to_owned()),
        };
        Self { hosts, port }
    }

    fn covers(&self, url: &Url) -> bool {
        if self.port.is_some() && self.port != url.port_or_known_default() {
            return false;
        }
        let name = url.host_str().unwrap_or_default().trim_end_matches('.');
        match &self.hosts {
            Hosts::Any => true,
            Hosts::Range(range) => ip_address(url).is_some_and(|address| range.contains(&address)),
            Hosts::Name(host) => {
                name == host
                    || name
                        .strip_suffix(host.as_str())
                        .is_some_and(|rest| rest.ends_with('.'))
            }
            Hosts::Subdomains(suffix) => name.ends_with(suffix.as_str()),
        }
    }
}

/// Returns the host of a URL if it is an IP address.
pub(super) fn ip_address(url: &Url) -> Option<IpAddr> {
    match url.host()? {
        Host::Ipv4(address) => Some(address.into()),
        Host::Ipv6(address) => Some(address.into()),
        Host::Domain(_) => None,
    }
}

/// Parses a range or a single address, optionally in brackets.
fn range(text: &str) -> Option<IpNet> {
    let inner = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    parse_range(inner.unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_known_by_name_and_address() {
        for (url, want) in [
            ("http://localhost:9009/w", true),
            ("http://LOCALHOST./", true),
            ("http://mimir.localhost/", true),
            ("http://127.0.0.1/", true),
            ("http://127.9.8.7/", true),
            ("http://127.1/", true),
            ("https://[::1]:9/", true),
            ("http://[::ffff:127.0.0.1]/", true),
            ("http://localhost.example/", false),
            ("http://notlocalhost/", false),
            ("http://10.0.0.1/", false),
            ("http://[::2]/", false),
        ] {
            assert_eq!(is_loopback(&url.parse().unwrap()), want, "{url}");
        }
    }

    #[test]
    fn hosts_are_reached_directly_by_name_address_range_and_port() {
        for (no_proxy, url, direct) in [
            ("", "http://a/", false),
            ("*", "http://a/", true),
            ("a.example", "http://a.example/", true),
            ("A.Example", "http://a.example./", true),
            ("a.example", "http://b.a.example/", true),
            ("a.example", "http://ba.example/", false),
            (".a.example", "http://b.a.example/", true),
            (".a.example", "http://a.example/", false),
            ("*.a.example", "http://b.a.example/", true),
            ("x, a.example:8080 ,", "http://a.example:8080/", true),
            ("a.example:8080", "http://a.example/", false),
            ("a.example:443", "https://a.example/", true),
            ("10.0.0.0/8", "http://10.1.2.3:9/", true),
            ("10.0.0.0/8", "http://11.1.2.3/", false),
            ("10.1.2.3", "http://10.1.2.3/", true),
            ("10.1.2.3:9", "http://10.1.2.3:9/", true),
            ("10.1.2.3:9", "http://10.1.2.3/", false),
            ("[::1]:9", "http://[::1]:9/", true),
            ("::1", "http://[::1]/", true),
            ("10.0.0.0/8", "http://a.example/", false),
        ] {
            let covers = NoProxy::parse(no_proxy).covers(&url.parse().unwrap());
            assert_eq!(covers, direct, "{no_proxy:?} {url}");
        }
    }
}
