//! Nodes that authenticate each other by certificates.

use fixtures::certificates::Authority;
use node_client::MetricsGeneratorClientConfig;
use server::{NodeAuthenticationConfig, ServeOptions, Tls, TlsConfig};

use crate::harness::{Cluster, Options, request};

/// Returns options for listeners that require a client certificate, and a distributor that has
/// one.
fn mutual_tls(authority: &Authority, required_authentication: &[&str]) -> (Options, Tls) {
    let tls = Tls::load(&TlsConfig {
        cert_file: authority.path("generator.pem"),
        key_file: authority.path("generator.key"),
        client_ca_file: authority.path("ca.pem"),
        ..TlsConfig::default()
    });
    let tls = tls.unwrap();
    let mut client = MetricsGeneratorClientConfig::default();
    client.grpc_client_config.tls_enabled = true;
    client.grpc_client_config.tls_ca_path = authority.path("ca.pem");
    client.grpc_client_config.tls_cert_path = authority.path("distributor.pem");
    client.grpc_client_config.tls_key_path = authority.path("distributor.key");
    assert_eq!(client.validate(), []);
    let options = Options {
        client,
        serve: ServeOptions {
            tls: Some(tls.clone()),
            ..ServeOptions::default()
        },
        required_authentication: NodeAuthenticationConfig {
            certificate_names: required_authentication
                .iter()
                .map(|name| (*name).to_owned())
                .collect(),
            ..NodeAuthenticationConfig::default()
        },
        ..Options::default()
    };
    (options, tls)
}

#[tokio::test]
async fn node_with_the_required_certificate_is_accepted() {
    let authority = Authority::generate();
    authority.issue("generator", "127.0.0.1");
    authority.issue("distributor", "node.cluster");
    let (options, _) = mutual_tls(&authority, &["node.cluster"]);
    let cluster = Cluster::with(2, options);
    cluster.push(&request(0..100)).await.unwrap();
    assert_eq!(cluster.counted(), cluster.owned(0..100, 0));

    // A certificate of the same CA for another name is not enough.
    let (options, _) = mutual_tls(&authority, &["another.cluster"]);
    let cluster = Cluster::with(2, options);
    cluster.push(&request(0..100)).await.unwrap_err();
    assert_eq!(cluster.counted(), [0, 0]);
    assert!(cluster.nodes[0].rejected("not_a_node") > 0);
}

#[tokio::test]
async fn generator_with_an_untrusted_certificate_gets_no_span() {
    let (authority, stranger) = (Authority::generate(), Authority::generate());
    authority.issue("generator", "127.0.0.1");
    authority.issue("distributor", "node.cluster");
    let (mut options, _) = mutual_tls(&authority, &["node.cluster"]);
    options.client.grpc_client_config.tls_ca_path = stranger.path("ca.pem");
    let cluster = Cluster::with(1, options);
    cluster.push(&request(0..100)).await.unwrap_err();
    // The same holds for a certificate with another name.
    let (mut options, _) = mutual_tls(&authority, &["node.cluster"]);
    options.client.grpc_client_config.tls_server_name = "elsewhere".to_owned();
    let named = Cluster::with(1, options);
    named.push(&request(0..100)).await.unwrap_err();
    for cluster in [cluster, named] {
        assert_eq!(cluster.nodes[0].generator.tenants(), []);
        assert_eq!(cluster.ledger(), (300, 0, 300));
        assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
    }
}
