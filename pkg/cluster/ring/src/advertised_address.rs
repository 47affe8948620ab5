//! Determines the addresses that this node advertises to the others.

use std::net::{IpAddr, SocketAddr};

use crate::config::GossipSettings;
use crate::gossip::seed_nodes::{ResolvedSeeds, own_address};
use crate::ring::Identity;

/// Returns the address at which other nodes reach the gossip of this one.
pub(crate) fn gossip_address(
    settings: &GossipSettings,
    bound: SocketAddr,
    seeds: &ResolvedSeeds,
) -> SocketAddr {
    let port = match settings.advertise_port {
        0 => bound.port(),
        port => port,
    };
    let from_route = || match bound.ip() {
        ip if ip.is_unspecified() => own_address(seeds.addresses.first().copied()),
        ip => ip,
    };
    let ip: IpAddr = settings.advertise_address.unwrap_or_else(from_route);
    (ip, port).into()
}

/// Replaces an unspecified gRPC address by the IP address of gossip. Warns if other nodes cannot
/// reach the result.
pub(crate) fn with_grpc_address(mut identity: Identity, gossip: IpAddr) -> Identity {
    if identity.address.ip().is_unspecified() {
        identity.address.set_ip(gossip);
    }
    if identity.address.ip().is_loopback() && !gossip.is_loopback() {
        tracing::warn!(
            address = %identity.address,
            "other nodes cannot reach this address; set server.grpc_listen_address or \
             metrics_generator.ring.instance_addr"
        );
    }
    identity
}

#[cfg(test)]
mod tests {
    use super::*;
    use placement::Role;

    #[test]
    fn node_that_listens_on_all_addresses_advertises_one() {
        let gossip = "10.0.0.7".parse().unwrap();
        for (listens, want) in [
            ("0.0.0.0:9095", "10.0.0.7:9095"),
            ("10.0.0.8:1", "10.0.0.8:1"),
        ] {
            let identity = Identity {
                id: "g".into(),
                incarnation: 1,
                role: Role::Generator,
                zone: "".into(),
                address: listens.parse().unwrap(),
                token_seed: 0,
                version: "".into(),
                cluster_seed: String::new(),
            };
            assert_eq!(
                with_grpc_address(identity, gossip).address.to_string(),
                want
            );
        }
    }
}
