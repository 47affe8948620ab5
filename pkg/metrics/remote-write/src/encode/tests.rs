use std::collections::BTreeMap;

use model::{Exemplar, HistogramSample, LabelSet, LabelSetBuf, Metadata, MetricType, Series};
use proptest::prelude::*;
use prost::Message;
use proto::remote_write as pb;
use proto::remote_write::v2 as pb2;

use super::test_transcode::to_v1;
use super::v1::{SharedLabels, write_labelled_series};
use super::v2::{Content, Labels};
use super::*;

mod version_2;

#[derive(Clone, Debug)]
struct Case {
    own: Vec<(String, String)>,
    external: BTreeMap<String, String>,
    name: String,
    le: Option<String>,
    points: Vec<(i64, f64)>,
    exemplar: Option<([u8; 16], f64, i64)>,
}

fn case() -> impl Strategy<Value = Case> {
    // Names before, between and after `__name__` and `le`, and these two.
    let name = prop_oneof![
        Just("__name__"),
        Just("le"),
        Just("A"),
        Just("__a"),
        Just("_"),
        Just("a"),
        Just("lf"),
        Just("z"),
    ]
    .prop_map(String::from);
    let value = prop_oneof!["[a-zé]{0,3}", "x{120,140}"];
    let timestamp = prop_oneof![Just(0), Just(-1), 1..i64::MAX, Just(1_700_000_000_123)];
    (
        prop::collection::vec((name.clone(), value.clone()), 0..6),
        prop::collection::btree_map(name, "[a-z]{1,3}", 0..4),
        "[a-z_]{1,20}",
        prop::option::of("[0-9.]{1,5}"),
        prop::collection::vec((timestamp.clone(), any::<f64>()), 1..3),
        prop::option::of((any::<[u8; 16]>(), any::<f64>(), timestamp)),
    )
        .prop_map(|(own, external, name, le, points, exemplar)| Case {
            own,
            external,
            name,
            le,
            points,
            exemplar,
        })
}

/// Builds the expected message with generated types.
fn expected(case: &Case) -> pb::TimeSeries {
    let mut labels = case.external.clone();
    labels.remove("__name__");
    let mut own = BTreeMap::new();
    for (name, value) in &case.own {
        own.insert(name.clone(), value.clone());
    }
    own.retain(|_, value| !value.is_empty());
    labels.extend(own);
    labels.insert("__name__".into(), case.name.clone());
    if let Some(le) = &case.le {
        labels.insert("le".into(), le.clone());
    }
    pb::TimeSeries {
        labels: labels
            .into_iter()
            .map(|(name, value)| pb::Label { name, value })
            .collect(),
        samples: case
            .points
            .iter()
            .map(|&(timestamp, value)| pb::Sample { value, timestamp })
            .collect(),
        exemplars: case
            .exemplar
            .iter()
            .map(|(id, value, timestamp)| pb::Exemplar {
                labels: vec![pb::Label {
                    name: "traceID".into(),
                    value: id.iter().map(|byte| format!("{byte:02x}")).collect(),
                }],
                value: *value,
                timestamp: *timestamp,
            })
            .collect(),
        histograms: vec![],
    }
}

/// Labels, points and exemplars. Values are bits, so that NaNs can be compared.
type Bits = (
    Vec<pb::Label>,
    Vec<(i64, u64)>,
    Vec<(Vec<pb::Label>, i64, u64)>,
);

fn bits(series: &pb::TimeSeries) -> Bits {
    (
        series.labels.clone(),
        series
            .samples
            .iter()
            .map(|sample| (sample.timestamp, sample.value.to_bits()))
            .collect(),
        series
            .exemplars
            .iter()
            .map(|e| (e.labels.clone(), e.timestamp, e.value.to_bits()))
            .collect(),
    )
}

fn label_set<'a>(buf: &'a mut LabelSetBuf, case: &Case) -> LabelSet<'a> {
    let mut own = BTreeMap::new();
    for (name, value) in &case.own {
        own.insert(name, value);
    }
    own.retain(|_, value| !value.is_empty());
    for (name, value) in case.external.iter().chain(own) {
        buf.push(name, value);
    }
    buf.finish()
}

fn encode(cases: &[Case]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut buf = LabelSetBuf::new();
    let mut labels = SharedLabels::default();
    for case in cases {
        buf.clear();
        labels.set(label_set(&mut buf, case));
        let series = Series {
            name: &case.name,
            le: case.le.as_deref(),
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
        labels.write_series(
            &mut out,
            series,
            Samples::Points(&points),
            ("traceID", exemplar.as_slice()),
        );
    }
    out
}

fn read_v2(batch: &Request) -> pb2::Request {
    assert_eq!(batch.protocol, Protocol::V2);
    let raw = snap::raw::Decoder::new()
        .decompress_vec(&batch.body)
        .unwrap();
    pb2::Request::decode(raw.as_slice()).unwrap()
}

fn read_v1(body: &[u8]) -> pb::WriteRequest {
    let raw = snap::raw::Decoder::new().decompress_vec(body).unwrap();
    pb::WriteRequest::decode(raw.as_slice()).unwrap()
}

proptest! {
    /// forall series: prost reads our bytes as the sorted union of own and external labels, with
    /// every point and exemplar bit for bit.
    #[test]
    fn encoding_reads_back_with_prost(cases in prop::collection::vec(case(), 1..4)) {
        let request = pb::WriteRequest::decode(encode(&cases).as_slice()).unwrap();
        prop_assert_eq!(request.timeseries.len(), cases.len());
        for (series, case) in request.timeseries.iter().zip(&cases) {
            prop_assert_eq!(bits(series), bits(&expected(case)));
        }
    }

    /// forall series without zero values: the bytes are the same as prost's.
    #[test]
    fn encoding_is_byte_for_byte_the_reference(mut case in case()) {
        for (timestamp, value) in &mut case.points {
            if *timestamp == 0 { *timestamp = 1; }
            if *value == 0.0 { *value = 1.0; }
        }
        if let Some((_, value, timestamp)) = &mut case.exemplar {
            if *timestamp == 0 { *timestamp = 1; }
            if *value == 0.0 { *value = 1.0; }
        }
        let request = pb::WriteRequest { timeseries: vec![expected(&case)], metadata: vec![] };
        prop_assert_eq!(encode(&[case]), request.encode_to_vec());
    }

    /// forall series: writing all labels one by one gives the same bytes.
    #[test]
    fn both_writers_agree(case in case()) {
        let want = expected(&case);
        let mut out = Vec::new();
        let points: Vec<_> = case.points.iter()
            .map(|&(timestamp_ms, value)| Point { timestamp_ms, value }).collect();
        let exemplar = case.exemplar
            .map(|(trace_id, value, timestamp_ms)| Exemplar { trace_id, value, timestamp_ms });
        let labels = want.labels.iter().map(|label| (label.name.as_str(), label.value.as_str()));
        write_labelled_series(&mut out, labels, Samples::Points(&points), ("traceID", exemplar.as_slice()));
        prop_assert_eq!(out, encode(&[case]));
    }
}

#[test]
fn batches_close_at_the_sample_limit_and_keep_a_series_together() {
    let mut batcher = Batcher::new(Version::V1, 3);
    let point = |timestamp_ms| Point {
        timestamp_ms,
        value: 1.0,
    };
    let batches = [
        batcher.add(Samples::Points(&[point(1), point(9)]), 0, |raw| raw.push(1)),
        batcher.add(Samples::Points(&[point(2), point(3)]), 0, |raw| raw.push(2)),
        batcher.add(Samples::Points(&[point(4)]), 0, |raw| raw.push(3)),
        batcher.add(Samples::Points(&[point(5)]), 0, |raw| raw.push(4)),
        batcher.close(),
    ];
    let batches: Vec<_> = batches
        .into_iter()
        .flatten()
        .map(|batch| {
            let raw = snap::raw::Decoder::new()
                .decompress_vec(&batch.body)
                .unwrap();
            (raw, batch.samples, batch.highest_timestamp_ms)
        })
        .collect();
    assert_eq!(
        batches,
        [(vec![1], 2, 9), (vec![2, 3], 3, 4), (vec![4], 1, 5)]
    );
}

#[test]
fn histograms_follow_the_exemplars_and_count_as_samples() {
    let mut buf = LabelSetBuf::new();
    buf.push("service", "web");
    let mut labels = SharedLabels::default();
    labels.set(buf.finish());
    let mut histograms = EncodedHistograms::default();
    histograms.set(&[3, 4].map(|at| HistogramSample::empty(at, 3, 1.0)));
    let exemplar = Exemplar {
        trace_id: [1; 16],
        value: 2.0,
        timestamp_ms: 3,
    };
    let series = Series {
        name: "latency",
        le: None,
    };
    let samples = Samples::Histograms(&histograms);
    let mut batcher = Batcher::new(Version::V1, 10);
    batcher.add(samples, 3, |raw| {
        labels.write_series(raw, series, samples, ("traceID", &[exemplar; 3]));
    });
    let batch = batcher.close().unwrap();
    assert_eq!((batch.samples, batch.exemplars), (2, 3));
    assert_eq!(batch.highest_timestamp_ms, 4);
    let raw = snap::raw::Decoder::new()
        .decompress_vec(&batch.body)
        .unwrap();
    let request = pb::WriteRequest::decode(raw.as_slice()).unwrap();
    let read = &request.timeseries[0];
    let times: Vec<_> = read.histograms.iter().map(|h| h.timestamp).collect();
    assert_eq!((times, read.exemplars.len()), (vec![3, 4], 3));
    let mut relabelled = Vec::new();
    let all = read.labels.iter();
    let all = all.map(|label| (label.name.as_str(), label.value.as_str()));
    write_labelled_series(&mut relabelled, all, samples, ("traceID", &[exemplar; 3]));
    assert_eq!(relabelled, raw);

    let labels = Labels {
        number: 1,
        own: buf.finish(),
    };
    let content = Content {
        samples,
        started_ms: Some(4),
        metadata: None,
        exemplars: ("traceID", &[exemplar; 3]),
    };
    let mut batcher = Batcher::new(Version::V2, 10);
    batcher.add_v2(samples, 3, |encoder, out| {
        encoder.write_series(out, labels, series, content)
    });
    let second = batcher.close().unwrap();
    assert_eq!((second.samples, second.exemplars), (2, 3));
    assert_eq!(second.highest_timestamp_ms, 4);
    assert_eq!(read_v1(&to_v1(&second.body).unwrap()), request);
    let starts = read_v2(&second).timeseries[0].histograms.clone();
    let starts: Vec<_> = starts.iter().map(|h| h.start_timestamp).collect();
    assert_eq!(starts, [0, 4]);
}

#[test]
fn batches_close_at_the_byte_limit() {
    let mut batcher = Batcher::new(Version::V1, 1000);
    let mut add = || {
        let point = Point {
            timestamp_ms: 1,
            value: 1.0,
        };
        let half = |raw: &mut Vec<u8>| raw.resize(raw.len() + MAX_REQUEST_BYTES / 2, 0);
        batcher
            .add(Samples::Points(&[point]), 0, half)
            .map(|batch| batch.samples)
    };
    assert_eq!([add(), add(), add()], [None, None, Some(2)]);
    assert_eq!(batcher.close().map(|batch| batch.samples), Some(1));
}
