//! Nodes that authenticate each other with certificates, which are replaced while they run.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::binaries::binary;
use spanmill_integration::certificate_authority::CertificateAuthority;
use spanmill_integration::{Clients, Network, eventually};

use crate::cluster::harness::{BETWEEN, Cluster};

/// The interval at which nodes check for new certificates.
const LOOK: Duration = Duration::from_secs(60);

/// The host name in the certificates of all nodes.
const NODE: &str = "node.test";

/// See `docs/internals/threats.md`.
#[test]
fn certificates_of_nodes_change_under_load_without_a_lost_span() -> anyhow::Result<()> {
    let authority = CertificateAuthority::new()?;
    let node = authority.issue(NODE)?;
    let tls = json!({
        "server": {"grpc_tls_config": {
            "cert_file": node.certificate,
            "key_file": node.key,
            "client_ca_file": authority.certificate(),
            "client_auth_type": "RequireAndVerifyClientCert",
        }},
        "metrics_generator_client": {"grpc_client_config": {
            "tls_enabled": true,
            "tls_cert_path": node.certificate,
            "tls_key_path": node.key,
            "tls_ca_path": authority.certificate(),
            "tls_server_name": NODE,
        }},
        "node_authentication": {"certificate_names": [NODE]},
    });
    Network::run(async |mut network| {
        let program = binary("spanmill")?;
        let mut cluster = Cluster::start_with(&mut network, &tls.to_string(), &program).await?;
        let distributors = cluster.addresses();
        let more = async |clients: &Clients| clients.more(BETWEEN).await;
        let ((), before) = Clients::during(distributors.clone(), more).await?;
        authority.issue(NODE)?;
        tokio::time::sleep(LOOK).await;
        for node in cluster.distributors.iter().chain(&cluster.generators) {
            eventually("a node to have the new one", async || {
                let log = node.log();
                ensure!(log.contains("certificate reloaded"), "{log}");
                Ok(())
            })
            .await?;
        }
        // Existing connections keep the old certificate. Restarted nodes create new connections,
        // for everything that nodes send to each other.
        let restart = async |clients: &Clients| {
            for index in 0..3 {
                cluster.generators[index].restart().await?;
                cluster.wait_for_generators(3).await?;
                clients.more(BETWEEN).await?;
            }
            Ok(cluster)
        };
        let (cluster, after) = Clients::during(distributors, restart).await?;
        cluster.is_exact(&before.and(&after), 0.99).await?;
        cluster.stop().await
    })
}
