use http::HeaderMap;

use super::*;
use crate::client::response::{Attempt, FailureCause, Response};
use crate::protocol::Protocol;

/// Responses of real destinations, and their interpretation for a request with 100 samples.
#[test]
fn responses_say_how_many_samples_were_rejected() {
    use DropReason as R;
    use RejectedCount::{AtMost, Exactly};
    let mimir = "failed pushing to ingester ingester-0: user=acme: per-user series limit of 20000 \
                 exceeded (err-mimir-max-series-per-user). To adjust the related per-tenant limit, \
                 configure -ingester.max-global-series-per-user";
    let thanos = "forwarding request to endpoint b:10901: rpc error: code = AlreadyExists desc = \
                  store locally for endpoint b:10901: add 3 samples: out of order sample";
    let replicas = "2 errors: store locally for endpoint a:1: add 3 samples: out of order sample; \
                    store locally for endpoint b:1: add 3 samples: out of order sample";
    for (case, status, written, text, reason, rejected) in [
        ("Mimir", 400, None, mimir, R::BadRequest, Some(AtMost(100))),
        (
            "Mimir in 2.0 counts first",
            400,
            Some(100),
            mimir,
            R::BadRequest,
            Some(AtMost(100)),
        ),
        (
            "Mimir, out of order",
            400,
            None,
            "a later sample is stored already (err-mimir-sample-out-of-order)",
            R::OutOfOrder,
            Some(AtMost(100)),
        ),
        (
            "Mimir takes smaller requests",
            413,
            None,
            "the request is too large (err-mimir-distributor-max-write-message-size)",
            R::TooLarge,
            None,
        ),
        (
            "Mimir rejects a cluster",
            400,
            None,
            "too many clusters (err-mimir-tenant-too-many-ha-clusters)",
            R::Rejected,
            None,
        ),
        (
            "Cortex, ingester",
            400,
            None,
            "user=fake: err: out of order sample. timestamp=2022-08-02T12:21:24.1Z, series={a=\"b\"}",
            R::OutOfOrder,
            Some(AtMost(100)),
        ),
        (
            "Cortex in 2.0 says 0",
            400,
            Some(0),
            "user=fake: per-metric series limit of 50000 exceeded for series {a=\"b\"}",
            R::BadRequest,
            Some(AtMost(100)),
        ),
        (
            "Cortex, distributor",
            400,
            None,
            "series has too many labels (actual: 41, limit: 30) series: 'x'",
            R::BadRequest,
            Some(AtMost(100)),
        ),
        (
            "Cortex, ingester behind gRPC",
            400,
            Some(0),
            "maxFailure (quorum) on a given error family, rpc error: code = Code(400) desc = user=a: err: out of order sample",
            R::OutOfOrder,
            Some(AtMost(100)),
        ),
        (
            "Cortex, long label",
            400,
            None,
            "label value too long for metric (actual: 150, limit: 100) metric: \"m\"",
            R::BadRequest,
            Some(AtMost(100)),
        ),
        (
            "Cortex takes smaller requests",
            400,
            None,
            "received message larger than max (104857601 vs 104857600)",
            R::TooLarge,
            None,
        ),
        (
            "Thanos takes smaller requests",
            500,
            None,
            "forwarding request to endpoint a:10901: rpc error: code = ResourceExhausted desc = \
             grpc: received message larger than max (4194776 vs. 4194304)",
            R::TooLarge,
            None,
        ),
        (
            "Prometheus takes smaller requests",
            400,
            None,
            "snappy: decoded length 34811443 exceeds limit 33554432",
            R::TooLarge,
            None,
        ),
        (
            "VictoriaMetrics takes smaller requests",
            400,
            None,
            "too big unpacked request; mustn't exceed `-maxInsertRequestSize=33554432` bytes",
            R::TooLarge,
            None,
        ),
        (
            "Amazon",
            400,
            None,
            "per-user series limit of 2000000 exceeded, please contact administrator to raise it",
            R::BadRequest,
            Some(AtMost(100)),
        ),
        (
            "Thanos, early versions",
            409,
            None,
            "conflict",
            R::Rejected,
            Some(AtMost(100)),
        ),
        ("Thanos", 409, None, thanos, R::OutOfOrder, Some(Exactly(3))),
        (
            "Thanos, replicas",
            409,
            None,
            replicas,
            R::OutOfOrder,
            Some(AtMost(6)),
        ),
        (
            "Thanos, exemplars only",
            409,
            None,
            "store locally for endpoint a:1: add 9 exemplars: out of order exemplar",
            R::OutOfOrder,
            Some(Exactly(0)),
        ),
        (
            "Thanos, series",
            409,
            None,
            "store locally for endpoint a:1: add 2 series: out of order labels",
            R::OutOfOrder,
            Some(AtMost(100)),
        ),
        (
            "Prometheus in 1.0",
            400,
            None,
            "out of order sample",
            R::OutOfOrder,
            None,
        ),
        (
            "Prometheus, old versions",
            500,
            None,
            "too old sample",
            R::TooOld,
            None,
        ),
        (
            "Prometheus, labels",
            500,
            None,
            "label name \"a\" is not unique: invalid sample",
            R::BadRequest,
            None,
        ),
        (
            "Prometheus in 2.0",
            400,
            Some(97),
            "out of order sample for series {a=\"b\"}",
            R::OutOfOrder,
            Some(Exactly(3)),
        ),
        (
            "Prometheus in 2.0, all",
            400,
            Some(0),
            "duplicate sample for timestamp for series {a=\"b\"}",
            R::OutOfOrder,
            Some(Exactly(100)),
        ),
        (
            "Prometheus in 2.0, exemplars only",
            400,
            Some(100),
            "out of order exemplar for series {a=\"b\"}",
            R::OutOfOrder,
            Some(Exactly(0)),
        ),
        (
            "another in 2.0",
            400,
            Some(60),
            "no",
            R::BadRequest,
            Some(Exactly(40)),
        ),
        (
            "another in 2.0, none",
            400,
            Some(0),
            "no",
            R::BadRequest,
            None,
        ),
        ("another", 400, None, "no", R::BadRequest, None),
        (
            "counted before the check",
            404,
            Some(100),
            "no",
            R::NotFound,
            None,
        ),
    ] {
        let status = StatusCode::from_u16(status).unwrap();
        let Verdict::Drop(found) = verdict(status, text) else {
            panic!("{case}: {:?}", verdict(status, text));
        };
        let written = written.map(|samples| WrittenCounts {
            samples,
            exemplars: 0,
        });
        let got = (
            found,
            valid_samples(status, found, text).rejected_count(written, 100),
        );
        assert_eq!(got, (reason, rejected), "{case}");
    }
}

/// A destination that is unable to store a request for now has not rejected it.
#[test]
fn server_errors_are_final_only_if_they_are_about_a_sample() {
    for (status, text) in [
        (500, "out of order sample; target not available"),
        (500, "rpc error"),
        (503, "too old sample"),
        (429, "err-mimir-tenant-max-ingestion-rate"),
    ] {
        let status = StatusCode::from_u16(status).unwrap();
        assert_eq!(verdict(status, text), Verdict::Retry, "{status} {text}");
    }
}

/// Returns the interpretation of a response without its message, which has the status.
fn read(protocol: Protocol, status: u16, text: &str) -> Attempt {
    let mut headers = HeaderMap::new();
    let mut status = StatusCode::from_u16(status).unwrap();
    if protocol == Protocol::OtlpGrpc {
        let code = if status.as_u16() == 429 { 8 } else { 3 };
        headers.insert("grpc-status", code.into());
        headers.insert("grpc-message", text.parse().unwrap());
        // A `RetryInfo` without a delay.
        let details = "GioKKHR5cGUuZ29vZ2xlYXBpcy5jb20vZ29vZ2xlLnJwYy5SZXRyeUluZm8";
        headers.insert("grpc-status-details-bin", details.parse().unwrap());
        status = StatusCode::OK;
    }
    let response = Response {
        status,
        headers: &headers,
        body: text.as_bytes(),
    };
    let mut attempt = Attempt::from_response(&response, protocol, 0);
    if let Attempt::Rejected { problem, .. } | Attempt::Failed { problem, .. } = &mut attempt {
        problem.clear();
    }
    attempt
}

const PROTOCOLS: [Protocol; 4] = [
    Protocol::V1,
    Protocol::V2,
    Protocol::OtlpHttp,
    Protocol::OtlpGrpc,
];

#[test]
fn limit_of_series_means_the_same_with_429_as_with_400() {
    use DropReason as R;
    use ValidSamples as V;
    for (case, text, reason, valid_samples) in [
        (
            "Amazon",
            "user=1_ws: per-user series limit (local limit: 0 global limit: 3000000 actual local limit: 500000) exceeded",
            R::BadRequest,
            V::Stored,
        ),
        (
            "Mimir",
            "limit of 10 exceeded (err-mimir-max-active-series)",
            R::BadRequest,
            V::Stored,
        ),
        (
            "Thanos rejects all series",
            "tenant is above active series limit",
            R::Rejected,
            V::Rejected,
        ),
        (
            "a label names a rate limit",
            "per-metric series limit of 5 exceeded for series {span_name=\"check rate limit\"}",
            R::BadRequest,
            V::Stored,
        ),
        (
            "another, in JSON",
            r#"{"error":{"message":"Too many time series"}}"#,
            R::BadRequest,
            V::Unknown,
        ),
    ] {
        let want = Attempt::Rejected {
            problem: String::new(),
            reason,
            written: None,
            valid_samples,
        };
        for protocol in PROTOCOLS {
            for status in [400, 429] {
                let got = read(protocol, status, text);
                assert_eq!(got, want, "{case}, {protocol:?}, {status}");
            }
        }
    }
}

#[test]
fn rate_limit_is_not_taken_for_a_limit_of_series() {
    let want = Attempt::failed(String::new(), FailureCause::TooManyRequests);
    for (case, text) in [
        ("no text", ""),
        (
            "Amazon",
            "user=1_ws: ingestion rate limit (6666.6) exceeded while adding 499 samples and 0 metadata",
        ),
        (
            "Mimir",
            "limit of 10 exceeded (err-mimir-tenant-max-ingestion-rate)",
        ),
        ("new series", "new series limit of 100 per second exceeded"),
        ("both", "Rate limit exceeded at 70000 active series"),
        (
            "a label names a limit of series",
            "slow down: {span_name=\"series limit\"}",
        ),
    ] {
        for protocol in PROTOCOLS {
            let mut got = read(protocol, 429, text);
            if let Attempt::Failed { retry_after, .. } = &mut got {
                *retry_after = None;
            }
            assert_eq!(got, want, "{case}, {protocol:?}");
        }
    }
}

/// One tenant's span name could otherwise switch off native histograms for all tenants.
#[test]
fn words_in_quoted_labels_do_not_change_the_meaning() {
    let words = [
        &TOO_LARGE[..],
        &TOO_OLD,
        &OUT_OF_ORDER,
        &WHOLE_REQUEST,
        &[HISTOGRAMS_DISABLED, MIMIR_ITEM_SIZE],
    ];
    for text in [
        "user=a: per-metric series limit of 5 exceeded for series {span_name=\"WORDS\"}",
        "a label is too long, value: 'WORDS' (err-mimir-label-value-too-long)",
    ] {
        for words in words.concat() {
            for protocol in PROTOCOLS {
                let got = read(protocol, 400, &text.replace("WORDS", words));
                assert_eq!(got, read(protocol, 400, text), "{words}, {protocol:?}");
            }
        }
    }
}

#[test]
fn each_kind_of_rejection_is_logged_once() {
    let logged = LoggedKinds::default();
    let mut new = Vec::new();
    for problem in [
        "400 Bad Request: user=a: limit of 10 exceeded (err-mimir-max-series-per-user)",
        "400 Bad Request: user=b: limit of 20 exceeded (err-mimir-max-series-per-user). To adjust",
        "400 Bad Request: sample of {a=\"1\"} (err-mimir-sample-out-of-order)",
        "409 Conflict: store locally for endpoint a-0.b:10901: add 3 samples: out of order sample",
        "409 Conflict: store locally for endpoint a-1.b:10901: add 12 samples: out of order sample",
        "409 Conflict: store locally for endpoint a-1.b:10901: add 12 samples: too old sample",
        "400 Bad Request: out of order sample for series {a=\"1\"}",
        "400 Bad Request: out of order sample for series {b=\"2\"}",
        "404 Not Found: ",
        "403 Forbidden: ",
    ] {
        if logged.is_new(problem) {
            logged.add(problem);
            new.push(problem.split(':').next().unwrap());
        }
    }
    let want = [
        "400 Bad Request",
        "400 Bad Request",
        "409 Conflict",
        "409 Conflict",
        "400 Bad Request",
        "404 Not Found",
        "403 Forbidden",
    ];
    assert_eq!(new, want);
    for number in 0..100_u8 {
        let letter = char::from(b'a' + number % 26).to_string();
        let problem = letter.repeat(usize::from(number) + 1);
        if logged.is_new(&problem) {
            logged.add(&problem);
        }
    }
    assert!(!logged.is_new("something else"));
}
