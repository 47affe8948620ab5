//! Recognizes the hosts of URLs that mean this machine.

use std::net::IpAddr;

/// Returns whether the host of a parsed URL is `localhost`, a name below it, or a loopback address.
pub fn is_loopback_host(host: &str) -> bool {
    let name = host.trim_end_matches('.');
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_local = address.is_ok_and(|address| address.to_canonical().is_loopback());
    is_local || name == "localhost" || name.ends_with(".localhost")
}
