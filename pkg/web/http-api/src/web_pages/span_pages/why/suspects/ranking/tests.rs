use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// Returns a value with its counts among 100 bad spans, 100 good ones and 100 before.
fn candidate(attribute: &str, value: &str, counts: [u32; 3]) -> Candidate {
    Candidate {
        place: Place::Own,
        service: None,
        attribute: attribute.to_owned(),
        value: value.to_owned(),
        shares: counts.map(|count| Share {
            count: count.into(),
            of: 100.0,
        }),
        traces: [None; 3],
        query: None,
    }
}

#[test]
fn causes_stand_out_and_noise_does_not() {
    const HASH: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    for (case, attribute, value, counts, want) in [
        ("release", "service.version", HASH, [100, 100, 0], true),
        ("old version", "service.version", "1", [100, 0, 100], true),
        (
            "image",
            "resource.container.image.tag",
            HASH,
            [100, 100, 0],
            true,
        ),
        (
            "commit",
            "resource.git.commit.sha",
            HASH,
            [100, 100, 0],
            true,
        ),
        ("fix", "service.version", "2", [60, 100, 0], false),
        ("one of three", "customer", "a", [33, 0, 10], true),
        ("flood", "customer.id", "42", [90, 90, 5], true),
        ("poison message", "message.id", "42", [95, 0, 0], true),
        ("renamed pod", "pod.name", "a", [33, 33, 0], false),
        ("new process", "process.pid", "42", [100, 100, 0], false),
        ("new batch", "batch", HASH, [100, 100, 0], false),
        ("retried request", "requestId", "42", [30, 0, 0], false),
        ("only probes succeed", "agent", "a", [30, 0, 30], false),
    ] {
        let found = candidate(attribute, value, counts).stands_out(100);
        assert_eq!(found, want, "{case}");
    }
}

#[test]
fn evidence_counts_traces_and_a_new_id_needs_many_spans() {
    let (pod, id) = ("resource.pod", "span.message.id");
    for (case, attribute, bad, traces, good, want) in [
        ("calls of many requests", pod, 100.0, 50.0, 100.0, true),
        ("calls of two requests", pod, 100.0, 2.0, 100.0, false),
        ("a few retries", id, 8.0, 8.0, 100.0, false),
        ("redeliveries", id, 100.0, 1.0, 100.0, true),
        ("blocked queue", id, 100.0, 100.0, 0.0, true),
        ("restart", "resource.process.pid", 100.0, 100.0, 0.0, false),
    ] {
        let shares = [(bad, bad), (0.0, good), (0.0, 100.0)];
        let value = Candidate {
            shares: shares.map(|(count, of)| Share { count, of }),
            traces: [Some(traces), None, None],
            ..candidate(attribute, "42", [0; 3])
        };
        assert_eq!(value.stands_out(100), want, "{case}");
    }
}

#[test]
fn a_release_comes_before_what_only_probes_lack() {
    for before in [90, 70] {
        let rows = rank(vec![
            candidate("span.http.request.method", "POST", [100, 0, before]),
            candidate("resource.service.version", "2", [100, 100, 0]),
        ]);
        assert_eq!(rows[0].value, "2");
    }
}

#[test]
fn forall_sizes_unrelated_attributes_are_seldom_listed() {
    let mut random = StdRng::seed_from_u64(1);
    let mut pages_with_noise = 0;
    for _ in 0..200 {
        let sizes = [3..40, 0..200, 0..200].map(|sizes| random.random_range(sizes));
        let mut values = Vec::new();
        for _ in 0..30 {
            let mut counts = vec![[0.0; 3]; random.random_range(2..12)];
            for (set, size) in sizes.into_iter().enumerate() {
                for _ in 0..size {
                    let value = random.random_range(0..counts.len());
                    counts[value][set] += 1.0;
                }
            }
            values.extend(counts.into_iter().filter(|[bad, ..]| *bad > 0.0));
        }
        let stands_out = |counts: &[f64; 3]| {
            let shares = std::array::from_fn(|set| Share {
                count: counts[set],
                of: f64::from(sizes[set]),
            });
            let value = candidate("zone", "a", [0; 3]);
            Candidate { shares, ..value }.stands_out(values.len())
        };
        pages_with_noise += u32::from(values.iter().any(stands_out));
    }
    assert!(pages_with_noise <= 4, "{pages_with_noise} of 200");
}

#[test]
fn one_finding_has_one_row() {
    let of_root = Candidate {
        place: Place::Root,
        ..candidate("span.customer", "acme", [45, 5, 5])
    };
    let rows = rank(vec![
        of_root,
        candidate("span.http.route", "/buy", [30, 5, 5]),
        candidate("name", "GET /buy", [30, 5, 5]),
        candidate("span.customer", "acme", [40, 5, 5]),
        candidate("resource.container.id", "c0ffee", [100, 0, 0]),
        candidate("resource.k8s.node.name", "node-c", [100, 0, 0]),
        candidate("resource.k8s.pod.name", "pod-1", [33, 0, 0]),
        candidate("resource.image.tag", "1.2", [100, 0, 0]),
        candidate("resource.service.version", "1.2", [99, 0, 0]),
    ]);
    let rows = rows.iter().map(|row| {
        let alike = row.alike.iter().map(|(.., value)| value.as_str());
        (&*row.attribute, row.bad, alike.collect::<Vec<_>>())
    });
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [
            ("resource.service.version", 0.99, vec!["node-c"]),
            ("span.customer", 0.4, vec![]),
            ("name", 0.3, vec![])
        ]
    );
}
