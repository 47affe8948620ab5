//! Small requests that are huge after decompression are rejected permanently, and do not affect
//! other tenants.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::ensure;
use axum::http::Request;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use futures_util::future::try_join_all;
use http_body_util::Full;
use spanmill_integration::http::client;
use spanmill_integration::polling::test_timeout;
use spanmill_integration::traces::Traces;
use spanmill_integration::{BackgroundLoad, Spanmill};
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint};

/// The number of zero bytes in a compressed chunk.
const PIECE: usize = 16 << 20;

/// The number of bombs of each kind that are sent at the same time.
const AT_ONCE: usize = 50;

/// The memory limit of the process in bytes: little more than the compressed bombs. Decompressing
/// all at the same time up to the limit of a request would take 1.5 GiB.
const MEMORY: u64 = 800 << 20;

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn zlib(pieces: usize) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
    for _ in 0..pieces {
        encoder.write_all(&vec![0; PIECE]).unwrap();
    }
    encoder.finish().unwrap()
}

fn zstd(pieces: usize) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 0).unwrap();
    for _ in 0..pieces {
        encoder.write_all(&vec![0; PIECE]).unwrap();
    }
    encoder.finish().unwrap()
}

async fn post(url: &str, encoding: &str, body: Bytes) -> anyhow::Result<u16> {
    let request = client()
        .post(url)
        .header("x-scope-orgid", "bomber")
        .header("content-type", "application/x-protobuf")
        .header("content-encoding", encoding)
        .body(body);
    Ok(request.send().await?.status().as_u16())
}

/// Sends a message unchanged and returns the number of the gRPC status.
async fn call(channel: &Channel, encoding: &str, message: &[u8]) -> anyhow::Result<String> {
    let mut frame = vec![1];
    frame.extend_from_slice(&u32::try_from(message.len())?.to_be_bytes());
    frame.extend_from_slice(message);
    let request = Request::post("/opentelemetry.proto.collector.trace.v1.TraceService/Export")
        .header("x-scope-orgid", "bomber")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-encoding", encoding)
        .body(Body::new(Full::new(Bytes::from(frame))))?;
    let mut channel = channel.clone();
    std::future::poll_fn(|context| channel.poll_ready(context)).await?;
    let response = channel.call(request).await?;
    Ok(response.headers()["grpc-status"].to_str()?.to_owned())
}

/// See `docs/internals/threats.md`.
#[tokio::test]
async fn bombs_are_rejected_under_load() -> anyhow::Result<()> {
    let piece = gzip(&vec![0; PIECE]);
    let of_256_mib = Bytes::from(piece.repeat(16));
    let of_10_gib = Bytes::from(piece.repeat(640));
    let nested = Bytes::from(gzip(&of_10_gib));
    let deflated = Bytes::from(zlib(16));
    let zstd = Bytes::from(zstd(16));
    ensure!(of_256_mib.len() < 300_000 && of_10_gib.len() < 11 << 20);

    let spanmill = Spanmill::builder()
        .config("{multitenancy_enabled: true, memory_limit: 16GiB}")
        .start()
        .await?;
    let url = spanmill.otlp_http();
    let channel = Endpoint::from_shared(spanmill.otlp_grpc())?
        .connect()
        .await?;
    let bombs = [
        ("gzip", &of_256_mib, 413),
        ("gzip", &of_10_gib, 413),
        ("deflate", &deflated, 413),
        ("zstd", &zstd, 413),
        // The contents are not a valid request, and are not decompressed again.
        ("gzip", &nested, 400),
    ];
    let attack = async |load: &BackgroundLoad| {
        load.more(20).await?;
        for (encoding, bomb, want) in bombs {
            let deadline = Instant::now() + test_timeout();
            let one = async |_| {
                let mut status = 503;
                // On a busy machine, some wait for the CPU for too long.
                while status == 503 && Instant::now() < deadline {
                    status = post(&url, encoding, bomb.clone()).await?;
                }
                ensure!(status == want, "{encoding} of {}: {status}", bomb.len());
                Ok(())
            };
            try_join_all((0..AT_ONCE).map(one)).await?;
        }
        for (encoding, bomb, _) in &bombs[..4] {
            let deadline = Instant::now() + test_timeout();
            let one = async |_| {
                let mut status = "14".to_owned();
                while status == "14" && Instant::now() < deadline {
                    status = call(&channel, encoding, bomb).await?;
                }
                ensure!(status == "8", "{encoding} of {}: {status}", bomb.len());
                Ok(())
            };
            try_join_all((0..AT_ONCE).map(one)).await?;
        }
        load.more(20).await?;
        ensure!(load.repeated() == 0, "spans were rejected");
        Ok(())
    };
    let request = |number| {
        let traces = Traces::of_service("shop");
        traces
            .spans("pay", 1, Duration::from_millis(3), number)
            .request()
    };
    let ((), spans) = BackgroundLoad::during(&url, Some("quiet"), request, attack).await?;
    let peak = spanmill.peak_resident_bytes()?;
    ensure!(peak < MEMORY, "{peak} bytes of memory");
    spanmill.finish(&[("quiet", spans), ("bomber", 0)]).await
}
