//! Property tests: generated spans in both encodings, and arbitrary bytes.

use super::*;

fn sent() -> impl Strategy<Value = zipkin::Span> {
    let ids = (
        any::<[u8; 16]>(),
        any::<[u8; 8]>(),
        option::of(any::<[u8; 8]>()),
    );
    let times = (0_u64..1 << 52, 0_u64..1 << 40);
    let endpoint = || {
        let ip = option::of(any::<[u8; 4]>());
        (".{0,5}", ip, 0..65_536).prop_map(|(service_name, ip, port)| zipkin::Endpoint {
            service_name,
            ipv4: ip.map(Vec::from).unwrap_or_default(),
            port,
            ..Default::default()
        })
    };
    let key = prop_oneof!["[a-z]{1,4}", "host\\.name", "error", "otel\\.status_code"];
    let tags = btree_map(key, prop_oneof![".{0,5}", "true", "OK", "ERROR"], 0..6);
    let annotations = vec((0_u64..1 << 52, ".{0,5}"), 0..3);
    let kind = 0..5;
    (
        ids,
        kind,
        ".{0,9}",
        times,
        (endpoint(), endpoint()),
        annotations,
        tags,
    )
        .prop_map(
            |(ids, kind, name, times, endpoints, annotations, tags)| zipkin::Span {
                trace_id: ids.0.into(),
                id: ids.1.into(),
                parent_id: ids.2.map(Vec::from).unwrap_or_default(),
                kind,
                name,
                timestamp: times.0,
                duration: times.1,
                local_endpoint: Some(endpoints.0),
                remote_endpoint: Some(endpoints.1),
                annotations: annotations
                    .into_iter()
                    .map(|(timestamp, value)| zipkin::Annotation { timestamp, value })
                    .collect(),
                tags: tags.into_iter().collect(),
                ..Default::default()
            },
        )
}

fn as_json(span: &zipkin::Span) -> Json {
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let endpoint = |endpoint: &Option<zipkin::Endpoint>| {
        let endpoint = endpoint.as_ref().unwrap();
        let ip = <[u8; 4]>::try_from(endpoint.ipv4.as_slice());
        json!({
            "serviceName": endpoint.service_name,
            "ipv4": ip.ok().map(|ip| IpAddr::from(ip).to_string()),
            "port": endpoint.port,
        })
    };
    let annotation = |annotation: &zipkin::Annotation| json!({"timestamp": annotation.timestamp, "value": annotation.value});
    let annotations: Vec<_> = span.annotations.iter().map(annotation).collect();
    let kinds = ["", "CLIENT", "SERVER", "PRODUCER", "CONSUMER"];
    json!({
        "traceId": hex(&span.trace_id),
        "id": hex(&span.id),
        "parentId": hex(&span.parent_id),
        "kind": kinds[span.kind as usize],
        "name": span.name,
        "timestamp": span.timestamp,
        "duration": span.duration,
        "localEndpoint": endpoint(&span.local_endpoint),
        "remoteEndpoint": endpoint(&span.remote_endpoint),
        "annotations": annotations,
        "tags": span.tags,
    })
}

proptest! {
    /// forall spans: JSON and protobuf are converted to the same OTLP, with the values that were
    /// sent.
    #[test]
    fn both_encodings_of_a_span_become_the_same(sent in sent()) {
        let body = json!([as_json(&sent)]).to_string();
        let (resource, span) = single_span(&v2_json(body.as_bytes(), Options::default()).unwrap());
        let body = zipkin::ListOfSpans { spans: vec![sent.clone()] }.encode_to_vec();
        let of_protobuf = single_span(&list_of_spans(&body, Options::default()).unwrap());
        let sorted = |mut span: proto::otlp::trace::Span| {
            span.attributes.sort_by(|one, other| one.key.cmp(&other.key));
            span
        };
        prop_assert_eq!(&of_protobuf.0, &resource);
        prop_assert_eq!(sorted(of_protobuf.1), sorted(span.clone()));
        prop_assert_eq!(&span.trace_id, &sent.trace_id);
        prop_assert_eq!(&span.name, &sent.name);
        prop_assert_eq!(span.start_time_unix_nano, sent.timestamp * 1_000);
        let took = span.end_time_unix_nano - span.start_time_unix_nano;
        prop_assert_eq!(took, sent.duration * 1_000);
        let service = sent.local_endpoint.unwrap().service_name;
        let want = (!service.is_empty()).then(|| text(&service));
        prop_assert_eq!(resource.get("service.name"), want.as_ref());
        let attributes = map(&span.attributes);
        for (key, value) in &sent.tags {
            if key.len() <= 4 {
                prop_assert_eq!(attributes.get(key), Some(&text(value)));
            }
        }
    }

    #[test]
    fn arbitrary_bytes_are_converted_or_rejected(bytes in vec(any::<u8>(), 0..300)) {
        for convert in [v1_json, v2_json, list_of_spans] {
            if let Ok(written) = convert(&bytes, Options::default()) {
                otlp::validate::check(&written).unwrap();
            }
        }
    }
}

#[test]
fn spans_of_a_list_keep_their_order() {
    let span = |name: &str| json!({"traceId": TRACE, "id": "1", "name": name});
    let body = json!([span("a"), span("b"), span("c")]).to_string();
    let written = v2_json(body.as_bytes(), Options::default()).unwrap();
    let names: Vec<_> = all_spans(&written)
        .into_iter()
        .map(|(_, span)| span.name)
        .collect();
    assert_eq!(names, ["a", "b", "c"]);
}
