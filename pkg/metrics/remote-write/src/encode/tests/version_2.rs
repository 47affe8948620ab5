//! The encoding of remote write 2.0: symbols, metadata and start times.

use super::*;

const STARTED_MS: i64 = 1_600_000_000_000;

fn metadata(case: &Case) -> Metadata<'static> {
    match case.name.len() % 3 {
        0 => Metadata {
            kind: MetricType::Counter,
            help: "Calls",
            unit: "",
        },
        1 => Metadata {
            kind: MetricType::Gauge,
            help: "",
            unit: "",
        },
        _ => Metadata {
            kind: MetricType::Histogram,
            help: "Time",
            unit: "seconds",
        },
    }
}

/// Writes each case as two series in 2.0: one of a label set, and one with complete labels.
fn encode_v2(batcher: &mut Batcher, cases: &[Case]) -> Vec<Request> {
    let mut batches = Vec::new();
    let mut buf = LabelSetBuf::new();
    for (number, case) in (1..).zip(cases) {
        buf.clear();
        let labels = Labels {
            number,
            own: label_set(&mut buf, case),
        };
        let points: Vec<_> = case
            .points
            .iter()
            .map(|&(timestamp_ms, value)| Point {
                timestamp_ms,
                value,
            })
            .collect();
        let exemplar = case
            .exemplar
            .map(|(trace_id, value, timestamp_ms)| Exemplar {
                trace_id,
                value,
                timestamp_ms,
            });
        let content = Content {
            samples: Samples::Points(&points),
            started_ms: Some(STARTED_MS),
            metadata: Some(metadata(case)),
            exemplars: ("traceID", exemplar.as_slice()),
        };
        let series = Series {
            name: &case.name,
            le: case.le.as_deref(),
        };
        batches.extend(batcher.add_v2(
            Samples::Points(&points),
            exemplar.iter().len(),
            |encoder, out| encoder.write_series(out, labels, series, content),
        ));
        let full = expected(case).labels;
        let full = full
            .iter()
            .map(|label| (label.name.as_str(), label.value.as_str()));
        batches.extend(batcher.add_v2(
            Samples::Points(&points),
            exemplar.iter().len(),
            |encoder, out| encoder.write_labelled_series(out, full, content),
        ));
    }
    batches
}

proptest! {
    /// forall series, in requests with few and with many: prost reads our 2.0 with metadata and
    /// start times, every symbol occurs once, and the conversion to 1.0 is the same as our 1.0.
    #[test]
    fn second_version_reads_back_with_prost_and_as_the_first(
        mut cases in prop::collection::vec(case(), 1..6), max_samples in 1..12_u64
    ) {
        // prost treats it as 0, and omits the field.
        let positive_zero = |value: &mut f64| if *value == 0.0 { *value = 0.0 };
        for case in &mut cases {
            case.points.iter_mut().for_each(|(_, value)| positive_zero(value));
            case.exemplar.iter_mut().for_each(|(_, value, _)| positive_zero(value));
        }
        let mut batcher = Batcher::new(Version::V2, max_samples);
        let mut batches = encode_v2(&mut batcher, &cases);
        batches.extend(batcher.close());
        let twice: Vec<_> = cases.iter().flat_map(|case| [case, case]).collect();
        let mut first_version = Vec::new();
        let mut written = Vec::new();
        for batch in &batches {
            let request = read_v2(batch);
            let unique: std::collections::BTreeSet<_> = request.symbols.iter().collect();
            prop_assert_eq!(unique.len(), request.symbols.len());
            prop_assert_eq!(request.symbols[0].as_str(), "");
            written.extend(request.timeseries.into_iter().map(|series| (request.symbols.clone(), series)));
            first_version.extend(read_v1(&to_v1(&batch.body).unwrap()).timeseries);
        }
        prop_assert_eq!(written.len(), twice.len());
        for (((symbols, series), first), case) in written.iter().zip(&first_version).zip(twice) {
            prop_assert_eq!(bits(first), bits(&expected(case)));
            let told = series.metadata.unwrap();
            let want = metadata(case);
            let text = |reference: u32| symbols[reference as usize].as_str();
            prop_assert_eq!((text(told.help_ref), text(told.unit_ref)), (want.help, want.unit));
            let kind = match want.kind {
                MetricType::Counter => pb2::metadata::MetricType::Counter,
                MetricType::Gauge => pb2::metadata::MetricType::Gauge,
                _ => pb2::metadata::MetricType::Histogram,
            };
            prop_assert_eq!(told.r#type(), kind);
            for sample in &series.samples {
                let want = if sample.timestamp < STARTED_MS { 0 } else { STARTED_MS };
                prop_assert_eq!(sample.start_timestamp, want);
            }
        }
    }

    /// forall series without zero values: the bytes of a series are the same as prost's.
    #[test]
    fn second_version_is_byte_for_byte_the_reference(mut cases in prop::collection::vec(case(), 1..4)) {
        for case in &mut cases {
            for (timestamp, value) in &mut case.points {
                if *timestamp == 0 { *timestamp = 1; }
                if *value == 0.0 { *value = 1.0; }
            }
            if let Some((_, value, timestamp)) = &mut case.exemplar {
                if *timestamp == 0 { *timestamp = 1; }
                if *value == 0.0 { *value = 1.0; }
            }
        }
        let mut batcher = Batcher::new(Version::V2, u64::MAX);
        encode_v2(&mut batcher, &cases);
        let body = batcher.close().unwrap().body;
        let raw = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let request = pb2::Request::decode(raw.as_slice()).unwrap();
        prop_assert_eq!(raw, request.encode_to_vec());
    }
}

/// The first of several requests has other symbol numbers than the second, and one label set
/// continues from one to the other.
#[test]
fn symbols_begin_anew_in_each_request() {
    let mut batcher = Batcher::new(Version::V2, 2);
    let (mut cluster, mut both) = (LabelSetBuf::new(), LabelSetBuf::new());
    cluster.push("cluster", "x1");
    both.push("cluster", "x1");
    both.push("service", "web");
    let (own, first) = (both.finish(), cluster.finish());
    let points = [Point {
        timestamp_ms: 1,
        value: 1.0,
    }];
    let content = Content {
        samples: Samples::Points(&points),
        started_ms: None,
        metadata: None,
        exemplars: ("", &[]),
    };
    let mut batches = Vec::new();
    for (name, number, own) in [("first", 1, first), ("second", 2, own), ("third", 2, own)] {
        batches.extend(batcher.add_v2(Samples::Points(&points), 0, |encoder, out| {
            let labels = Labels { number, own };
            encoder.write_series(out, labels, Series { name, le: None }, content)
        }));
    }
    batches.extend(batcher.close());
    let read: Vec<_> = batches
        .iter()
        .map(|batch| {
            let request = read_v2(batch);
            let references = request.timeseries.iter().map(|s| s.labels_refs.clone());
            (request.symbols.join(","), references.collect::<Vec<_>>())
        })
        .collect();
    assert_eq!(
        read,
        [
            (
                ",__name__,le,cluster,x1,first,service,web,second".to_owned(),
                vec![vec![1, 5, 3, 4], vec![1, 8, 3, 4, 6, 7]]
            ),
            (
                ",__name__,le,cluster,x1,service,web,third".to_owned(),
                vec![vec![1, 7, 3, 4, 5, 6]]
            ),
        ]
    );
}

/// A text that many series share occurs once in 2.0, and counts once.
#[test]
fn requests_of_the_second_version_close_at_the_byte_limit() {
    let mut batcher = Batcher::new(Version::V2, 1_000);
    let points = [Point {
        timestamp_ms: 1,
        value: 1.0,
    }];
    let content = Content {
        samples: Samples::Points(&points),
        started_ms: None,
        metadata: None,
        exemplars: ("", &[]),
    };
    let add = |letter: &str| {
        let long = letter.repeat(MAX_REQUEST_BYTES / 2);
        let full = batcher.add_v2(Samples::Points(&points), 0, |encoder, out| {
            encoder.write_labelled_series(out, [("a", long.as_str())].into_iter(), content);
        });
        full.map(|request| request.samples)
    };
    assert_eq!(["x", "x", "y", "y"].map(add), [None, None, None, Some(3)]);
}
