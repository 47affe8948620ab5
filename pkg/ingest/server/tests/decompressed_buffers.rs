//! A large compressed request uses the memory of the one before it, instead of causing a page fault for each 4 KiB.
//!
//! This is a program of its own, because all requests of a process share the free list.

use std::alloc::System;
use std::io::Write as _;
use std::time::Duration;

use axum::body::Body;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, header};
use scheduler::{CountingAllocator, allocated};
use spanmill_server::read_body;

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator::new(System);

#[tokio::test]
async fn buffer_of_a_decompressed_body_is_used_again() {
    let gzip = HeaderValue::from_static("gzip");
    let headers = HeaderMap::from_iter([(header::CONTENT_ENCODING, gzip)]);
    let mut addresses = Vec::new();
    for (byte, length) in [(1, 1_200_000), (2, 1_250_000), (3, 50_000), (4, 1_100_000)] {
        let data = vec![byte; length];
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&data).unwrap();
        let body = Body::from(encoder.finish().unwrap());
        let read = read_body(&headers, body, 4 << 20, Duration::from_secs(600)).await;
        let read = read.unwrap();
        assert!(read == data);
        addresses.extend((length > 1_000_000).then(|| read.as_ptr().addr()));
        let before = allocated();
        drop(read);
        let freed = before - allocated();
        assert!(freed < 1_000, "{freed} bytes were freed");
    }
    addresses.dedup();
    assert_eq!(addresses.len(), 1);
}
