//! A cluster rejects gossip and spans from senders that do not belong to it.

use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use prost::Message as _;
use server::grpc::BytesCodec;
use spanmill_integration::binaries::binary;
use spanmill_integration::traces::Traces;
use spanmill_integration::{Clients, Network};
use tokio::task::spawn_blocking;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use super::harness::{BETWEEN, Cluster};

/// The duration of the flood of invalid datagrams, and its rate per second.
const FLOOD: Duration = Duration::from_secs(10);
const DATAGRAMS_PER_SECOND: u64 = 100_000;
/// The number of datagrams between two checks of the clock.
const BURST: u64 = 50;

const GOSSIP_KEY: &str =
    "memberlist: {secret_keys: [AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=]}";
const NODE_TOKEN: &str = "node_authentication: {token: 0123456789abcdef}";

/// Sends invalid datagrams of all kinds: short ones, long ones, and some that start like gossip.
/// Returns their number.
fn flood(to: SocketAddr) -> anyhow::Result<u64> {
    let socket = UdpSocket::bind(("0.0.0.0", 0))?;
    socket.connect(to)?;
    let mut datagrams = [vec![0; 3], vec![0xa5; 200], vec![1; 400], vec![0; 1_400]];
    datagrams[3][..2].copy_from_slice(&[1, 1]);
    let (begin, mut sent) = (Instant::now(), 0);
    while begin.elapsed() < FLOOD {
        let due = begin.elapsed().as_micros() as u64 * DATAGRAMS_PER_SECOND / 1_000_000;
        if sent > due {
            thread::sleep(Duration::from_micros(200));
            continue;
        }
        for datagram in datagrams.iter().cycle().take(BURST as usize) {
            // Ignore errors: the buffer of the kernel can be full for a moment.
            let _ = socket.send(datagram);
        }
        sent += BURST;
    }
    Ok(sent)
}

#[test]
fn generator_rejects_senders_without_the_token() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let program = binary("spanmill")?;
        let cluster = Cluster::start_with(&mut network, NODE_TOKEN, &program).await?;
        let address = format!("http://{}:9095", cluster.generators[0].host().address());
        let traces = Traces::of_service("shop").spans("pay", 7, Duration::from_millis(5), 1);
        let request = Bytes::from(traces.request().encode_to_vec());
        for method in [
            "Push",
            "PushAll",
            "TakeEdges",
            "TakeAllEdges",
            "TakeSamples",
        ] {
            let path = format!("/spanmill.v1.Generator/{method}");
            for token in [None, Some("fedcba9876543210")] {
                let channel = Endpoint::from_shared(address.clone())?.connect().await?;
                let mut request = Request::new(request.clone());
                let metadata = request.metadata_mut();
                for (key, value) in [
                    ("x-scope-orgid", "single-tenant"),
                    ("spanmill-sender", "d9"),
                    ("spanmill-incarnation", "1"),
                    ("spanmill-sent-at", "1"),
                    ("spanmill-expires-in", "5000"),
                    ("spanmill-placement", "1"),
                ] {
                    metadata.insert(key, value.parse()?);
                }
                if let Some(token) = token {
                    metadata.insert("spanmill-node-token", token.parse()?);
                }
                let mut grpc = Grpc::new(channel);
                grpc.ready().await?;
                let path = PathAndQuery::try_from(path.clone())?;
                let response = grpc.unary(request, path, BytesCodec).await;
                let code = response.map_or_else(|status| status.code(), |_| Code::Ok);
                let is_rejected = matches!(code, Code::Unauthenticated | Code::PermissionDenied);
                ensure!(is_rejected, "{method} with {token:?}: {code:?}");
            }
        }
        // Senders with the token are accepted, and only their spans are counted.
        let some = async |clients: &Clients| clients.more(BETWEEN).await;
        let ((), sent) = Clients::during(cluster.addresses(), some).await?;
        cluster.is_exact(&sent, 1.0).await?;
        cluster.stop().await
    })
}

mod full_suite {
    use super::*;

    #[test]
    fn flood_of_invalid_gossip_changes_no_ownership() -> anyhow::Result<()> {
        Network::run(async |mut network| {
            let program = binary("spanmill")?;
            let cluster = Cluster::start_with(&mut network, GOSSIP_KEY, &program).await?;
            let distributors = cluster.addresses();
            let node = &cluster.generators[0];
            let to = (node.host().address(), 7946).into();
            let rejected = async || -> anyhow::Result<f64> {
                let metrics = node.metrics().await?;
                Ok(metrics.sum("spanmill_ring_gossip_refused_total", &[]))
            };
            let attack = async |clients: &Clients| {
                clients.more(BETWEEN).await?;
                let (changes, cpu) = (cluster.ring_changes().await?, node.cpu()?);
                let sent = spawn_blocking(move || flood(to)).await??;
                let (cpu, rejected) = (node.cpu()? - cpu, rejected().await?);
                eprintln!(
                    "{sent} datagrams in {FLOOD:?}, of which {rejected} were read, for {cpu:?} of CPU"
                );
                ensure!(rejected > 0.0);
                let moved = cluster.ring_changes().await? - changes;
                ensure!(moved == 0.0, "{moved} changes");
                clients.more(BETWEEN).await
            };
            let ((), sent) = Clients::during(distributors, attack).await?;
            cluster.is_exact(&sent, 0.99).await?;
            cluster.stop().await
        })
    }
}
