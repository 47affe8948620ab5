use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::HeaderValue;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use model::TenantId;

use super::*;
use crate::MemoryBudget;
use crate::cpu_fair_queue::Work;
use crate::cpu_fair_queue::tests::saturated_queue;
use crate::decompression::tests::{gzip, zstd_of_unknown_size};

fn headers(encodings: &[&'static str]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for encoding in encodings {
        headers.append(header::CONTENT_ENCODING, HeaderValue::from_static(encoding));
    }
    headers
}

/// A body in pieces of 1,000 bytes, without a declared length.
fn pieces(data: &[u8]) -> Body {
    let frames: Vec<_> = data
        .chunks(1_000)
        .map(|piece| Ok::<_, Infallible>(Frame::data(Bytes::copy_from_slice(piece))))
        .collect();
    Body::new(StreamBody::new(futures_util::stream::iter(frames)))
}

#[tokio::test]
async fn encodings_give_the_same_bytes() {
    let data: Vec<u8> = (0..50_000_u32).flat_map(u32::to_le_bytes).collect();
    let limit = data.len();
    for (name, encodings, sent) in [
        ("none", &[] as &[_], data.clone()),
        ("identity", &["identity"], data.clone()),
        ("gzip", &["gzip"], gzip(&data)),
        ("case and space", &[" GZIP "], gzip(&data)),
        ("identity and gzip", &["identity", "gzip"], gzip(&data)),
        ("zstd", &["zstd"], zstd_of_unknown_size(&data)),
    ] {
        let read = read_body(&headers(encodings), pieces(&sent), limit, BODY_READ_TIMEOUT).await;
        assert_eq!(read.unwrap(), data, "{name}");
    }
}

#[tokio::test]
async fn body_in_one_piece_is_not_copied() {
    let sent = Bytes::from(vec![7; 4_096]);
    let read = read_body(
        &HeaderMap::new(),
        Body::from(sent.clone()),
        4_096,
        BODY_READ_TIMEOUT,
    )
    .await;
    assert_eq!(read.unwrap().as_ptr(), sent.as_ptr());
}

#[tokio::test]
async fn unknown_and_nested_encodings_are_415() {
    for encodings in [
        &["br"] as &[_],
        &["gzip, gzip"],
        &["gzip", "gzip"],
        &["\u{7f}"],
    ] {
        let mut map = HeaderMap::new();
        for encoding in encodings {
            map.append(
                header::CONTENT_ENCODING,
                HeaderValue::from_bytes(encoding.as_bytes())
                    .unwrap_or_else(|_| HeaderValue::from_static("weird")),
            );
        }
        let error = read_body(&map, pieces(b""), 10, BODY_READ_TIMEOUT)
            .await
            .unwrap_err();
        assert_eq!(error.http_status(), StatusCode::UNSUPPORTED_MEDIA_TYPE);
    }
}

#[tokio::test]
async fn limits_hold_before_and_after_decompression() {
    let zeros = vec![0; 32 << 20];
    let limit = 1 << 20;
    for (name, encodings, sent) in [
        ("plain", &[] as &[_], zeros.clone()),
        ("gzip bomb", &["gzip"], gzip(&zeros)),
        ("zstd bomb", &["zstd"], zstd_of_unknown_size(&zeros)),
        // Compressed data that alone is over the limit, whatever it holds.
        ("long gzip", &["gzip"], gzip(b"").repeat(100_000)),
        ("long zstd", &["zstd"], zeros.clone()),
    ] {
        let error = read_body(&headers(encodings), pieces(&sent), limit, BODY_READ_TIMEOUT)
            .await
            .unwrap_err();
        assert!(
            matches!(error, BodyError::TooLarge { .. }),
            "{name}: {error}"
        );
        assert_eq!(error.http_status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert_eq!(error.grpc_code(), Code::ResourceExhausted);
    }
}

#[tokio::test]
async fn declared_length_over_the_limit_is_rejected_without_reading() {
    let mut map = HeaderMap::new();
    map.insert(header::CONTENT_LENGTH, HeaderValue::from_static("11"));
    let never = Body::from_stream(futures_util::stream::pending::<Result<Bytes, Infallible>>());
    let error = read_body(&map, never, 10, BODY_READ_TIMEOUT)
        .await
        .unwrap_err();
    assert!(matches!(error, BodyError::TooLarge { limit: 10 }));
}

#[tokio::test]
async fn damaged_gzip_is_400_and_nested_gzip_is_inflated_once() {
    let error = read_body(
        &headers(&["gzip"]),
        pieces(b"plain text"),
        100,
        BODY_READ_TIMEOUT,
    )
    .await
    .unwrap_err();
    assert_eq!(error.http_status(), StatusCode::BAD_REQUEST);
    let inner = gzip(b"spans");
    let read = read_body(
        &headers(&["gzip"]),
        pieces(&gzip(&inner)),
        100,
        BODY_READ_TIMEOUT,
    )
    .await;
    assert_eq!(read.unwrap(), inner);
}

#[tokio::test(start_paused = true)]
async fn slow_body_is_cut_off() {
    let never = Body::from_stream(futures_util::stream::pending::<Result<Bytes, Infallible>>());
    let limit = Duration::from_secs(7);
    let start = tokio::time::Instant::now();
    let error = read_body(&HeaderMap::new(), never, 10, limit)
        .await
        .unwrap_err();
    assert_eq!(start.elapsed(), limit);
    assert_eq!(error.http_status(), StatusCode::REQUEST_TIMEOUT);
    assert_eq!(error.to_string(), "request body took longer than 7s");
}

#[tokio::test(start_paused = true)]
async fn wait_for_cpu_does_not_count_against_the_read_timeout() {
    let tenant = TenantId::parse("acme").unwrap();
    let queue = saturated_queue();
    // The tenant has used its share, and the queue grants nothing while blocking work runs.
    let blocking_work = queue.deferred_work().try_acquire_owned().unwrap();
    queue.permit(&tenant, Work::Process(2 << 20)).await;
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue);
    let memory = RequestMemory::default();
    memory.reserve(&budget, &tenant, 100).unwrap();
    let (headers, body) = (headers(&["gzip"]), Body::from(gzip(b"spans")));
    let read_timeout = Duration::from_millis(500);
    let read = read_held_body(&headers, body, 100, read_timeout, &memory);
    let mut read = pin!(read);

    let early = timeout(2 * read_timeout, &mut read).await;
    assert!(early.is_err(), "{early:?}");
    drop(blocking_work);
    assert_eq!(read.await.unwrap(), "spans");
}

/// A body that counts the bytes that were read from it.
fn counted(data: &[u8], taken: Arc<AtomicUsize>) -> Body {
    Body::new(pieces(data).map_frame(move |frame| {
        taken.fetch_add(frame.data_ref().map_or(0, Bytes::len), Ordering::Relaxed);
        frame
    }))
}

#[tokio::test]
async fn body_without_memory_is_read_to_its_end() {
    const LIMIT: usize = 100_000;
    let (tenant, other) = (
        TenantId::parse("acme").unwrap(),
        TenantId::parse("b").unwrap(),
    );
    let plain = vec![7; 50_000];
    let zeros = vec![0; 4_000_000];
    let zipped = gzip(&zeros);
    let endless = vec![7; 1_000_000];
    // The declared size is five bytes.
    let lying = [zipped.clone(), gzip(b"short")].concat();
    let zstd = |data: &[u8]| zstd::bulk::compress(data, 3).unwrap();
    let lying_zstd = [zstd(b"short"), zstd_of_unknown_size(&zeros)].concat();
    let long = ("content-length", "50000");
    let (is_gzip, is_zstd) = (("content-encoding", "gzip"), ("content-encoding", "zstd"));
    for (name, reserved, header, sent, taken) in [
        ("rejected before", 60_000, None, &plain, plain.len()),
        (
            "rejected by its declared length",
            10,
            Some(long),
            &plain,
            plain.len(),
        ),
        ("rejected partway", 10, None, &plain, plain.len()),
        (
            "rejected by what it becomes",
            10,
            Some(is_gzip),
            &zipped,
            zipped.len(),
        ),
        (
            "rejected as it grows",
            10,
            Some(is_gzip),
            &lying,
            lying.len(),
        ),
        (
            "rejected as it grows, zstd",
            10,
            Some(is_zstd),
            &lying_zstd,
            lying_zstd.len(),
        ),
        (
            "rejected and never ending",
            60_000,
            None,
            &endless,
            LIMIT + 1_000,
        ),
    ] {
        let budget = MemoryBudget::new(60_000);
        let _other = budget.reserve(&other, 20_000).unwrap();
        let memory = RequestMemory::default();
        let _ = memory.reserve(&budget, &tenant, reserved);
        let mut headers = HeaderMap::new();
        if let Some((name, value)) = header {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let count = Arc::new(AtomicUsize::new(0));
        let body = counted(sent, Arc::clone(&count));
        let read = read_held_body(&headers, body, LIMIT, BODY_READ_TIMEOUT, &memory).await;
        let rejected = Overloaded::Full;
        assert!(
            matches!(read, Err(BodyError::Overloaded(why)) if why == rejected),
            "{name}: {read:?}"
        );
        assert_eq!(count.load(Ordering::Relaxed), taken, "{name}");
    }
}
