//! A DNS resolver that returns only the addresses that a tenant's destination may reach.
//!
//! It protects the network of this process from requests that tenants configure (server-side
//! request forgery).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tenant_config::AllowedAddresses;
use tokio::net::lookup_host;

/// Resolves names with the system's resolver, and removes the addresses that are not allowed.
///
/// Names are resolved anew for each connection. So a name that changes its address after the
/// settings were validated (DNS rebinding) gains nothing.
#[derive(Clone, Debug)]
pub(super) struct GuardedResolver(pub(super) Arc<AllowedAddresses>);

/// None of a name's addresses is allowed.
#[derive(Debug, thiserror::Error)]
#[error(
    "overrides may not reach {host}, which is {addresses}; overrides.remote_write_allowed_addresses \
     can allow it"
)]
struct NotAllowed {
    host: String,
    addresses: String,
}

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let allowed = Arc::clone(&self.0);
        Box::pin(async move {
            let host = name.as_str();
            let found: Vec<SocketAddr> = lookup_host((host, 0)).await?.collect();
            Ok(permitted(&allowed, host, found)?)
        })
    }
}

/// Removes the addresses that are not allowed.
fn permitted(allowed: &AllowedAddresses, host: &str, found: Vec<SocketAddr>) -> io::Result<Addrs> {
    let (kept, rejected): (Vec<_>, Vec<_>) = found
        .into_iter()
        .partition(|address| allowed.allows_host(host) || allowed.allows(address.ip()));
    if kept.is_empty() && !rejected.is_empty() {
        let addresses: Vec<_> = rejected
            .iter()
            .map(|address| address.ip().to_string())
            .collect();
        return Err(io::Error::other(NotAllowed {
            host: host.to_owned(),
            addresses: addresses.join(", "),
        }));
    }
    Ok(Box::new(kept.into_iter()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the permitted addresses of a host, or the error.
    fn left(allowed: &[&str], host: &str, found: &[&str]) -> Result<Vec<String>, String> {
        let allowed = allowed.iter().map(|item| item.parse().unwrap()).collect();
        let found = found
            .iter()
            .map(|ip| SocketAddr::new(ip.parse().unwrap(), 0));
        permitted(&AllowedAddresses::new(allowed), host, found.collect())
            .map(|left| left.map(|address| address.ip().to_string()).collect())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn only_allowed_addresses_of_a_name_are_left() {
        let found = ["127.0.0.1", "8.8.8.8", "::ffff:10.0.0.1", "fe80::1"];
        assert_eq!(left(&["public"], "a", &found).unwrap(), ["8.8.8.8"]);
        assert_eq!(
            left(&["10.0.0.0/8"], "a", &found).unwrap(),
            ["::ffff:10.0.0.1"]
        );
        assert_eq!(left(&["A"], "a.", &found).unwrap().len(), 4);
        assert_eq!(
            left(&["private", "b"], "a", &["127.0.0.1", "::1"]).unwrap_err(),
            "overrides may not reach a, which is 127.0.0.1, ::1; \
             overrides.remote_write_allowed_addresses can allow it"
        );
        assert_eq!(left(&["private"], "a", &[]), Ok(vec![]));
    }
}
