mod merging_rules;
mod series;
mod sources;

use proptest::prelude::*;

use super::*;

const SAMPLES: [(&str, Format, &str); 5] = [
    (
        "alloy",
        Format::Alloy,
        include_str!("../testdata/alloy-full.alloy"),
    ),
    (
        "flow",
        Format::AgentFlow,
        include_str!("../testdata/agent-flow-otlp.river"),
    ),
    (
        "static",
        Format::AgentStatic,
        include_str!("../testdata/agent-static.yaml"),
    ),
    (
        "collector",
        Format::Collector,
        include_str!("../testdata/otelcol-remote-write.yaml"),
    ),
    (
        "operator",
        Format::Collector,
        include_str!("../testdata/otelcol-operator.yaml"),
    ),
];

/// Converts without spanmill's own check, which the tests of `spanmillctl convert` add.
fn run(
    format: Format,
    text: &str,
    keep_listen_addresses: bool,
) -> Result<Conversion, ConvertError> {
    let input = Input {
        format,
        name: "old",
        text,
        further: &[],
        select: &[],
        keep_listen_addresses,
    };
    convert(&input, &|_, _| Findings::default())
}

fn printed(format: Format, text: &str) -> String {
    let Conversion { config, report } = run(format, text, false).unwrap();
    format!("{config}\n{report}")
}

/// Returns a Collector's configuration with these settings of receiver, connector and exporter.
fn collector(grpc: &str, connector: &str, exporter: &str) -> String {
    format!(
        "receivers: {{otlp: {{protocols: {{grpc: {{{grpc}}}}}}}}}
connectors: {{spanmetrics: {{{connector}}}}}
exporters: {{prometheusremotewrite: {{endpoint: 'http://p/write', {exporter}}}}}
service:
  pipelines:
    traces: {{receivers: [otlp], exporters: [spanmetrics]}}
    metrics: {{receivers: [spanmetrics], exporters: [prometheusremotewrite]}}"
    )
}

#[test]
fn converts_the_samples() {
    for (name, format, text) in SAMPLES {
        insta::assert_snapshot!(name, printed(format, text));
    }
}

#[test]
fn reports_contain_no_passwords() {
    for (name, format, text) in SAMPLES {
        let Conversion { config, report } = run(format, text, false).unwrap();
        assert_eq!(
            config.contains("hunter2"),
            text.contains("hunter2"),
            "{name}"
        );
        assert!(!report.to_string().contains("hunter2"), "{name}");
    }
}

#[test]
fn byte_order_marks_and_line_ends_change_nothing() {
    for (name, format, text) in SAMPLES {
        for end in ["\r\n", "\r"] {
            let saved = format!("\u{feff}{}", text.replace('\n', end));
            assert_eq!(printed(format, &saved), printed(format, text), "{name}");
        }
    }
}

#[test]
fn an_unknown_key_is_reported_in_every_converted_block() {
    let (_, format, text) = SAMPLES[0];
    let lines: Vec<_> = text.lines().collect();
    let notes = run(format, text, false).unwrap().report.notes().to_vec();
    let mut checked = 0;
    for (index, line) in lines.iter().enumerate() {
        if !line.ends_with(" {") || line.contains('=') || line.trim() == "output {" {
            continue;
        }
        // Components that are not converted get one note for all their settings.
        let start = lines[..=index]
            .iter()
            .rposition(|line| line.starts_with(char::is_alphabetic));
        let start = start.map(|start| u32::try_from(start + 1).unwrap());
        if notes.iter().any(|note| {
            note.line == start
                && !note.message.starts_with("add the exporter")
                && matches!(note.outcome, Outcome::NotNeeded | Outcome::ToDo)
        }) {
            continue;
        }
        let changed = [&lines[..=index], &["surprise = 1"], &lines[index + 1..]].concat();
        let report = run(format, &changed.join("\n"), false).unwrap().report;
        let is_it =
            |note: &Note| note.outcome == Outcome::ToDo && note.subject.ends_with(".surprise");
        assert!(report.notes().iter().any(is_it), "line {}", index + 1);
        checked += 1;
    }
    assert_eq!(checked, 20);
}

#[test]
fn settings_of_the_connector_are_converted_or_reported() {
    for (name, connector, want) in [
        (
            "misspelled key",
            "dimension: []",
            "dimension: unknown key, left out; did you mean dimensions?",
        ),
        (
            "no histogram",
            "histogram: {disable: true}",
            "processors: [span-metrics-count]",
        ),
        ("no namespace", "namespace: ''", "namespace: \"\"\n"),
        (
            "unsorted buckets",
            "histogram: {explicit: {buckets: [1s, 5ms, 1000ms]}}",
            "histogram_buckets: [0.005, 1]",
        ),
        (
            "bucket without unit",
            "histogram: {explicit: {buckets: [5, 1s]}}",
            "buckets[0]: is not a duration",
        ),
        (
            "variable for a duration",
            "metrics_flush_interval: '${env:A}'",
            "metrics_flush_interval: cannot be evaluated",
        ),
        (
            "default of a variable",
            "metrics_flush_interval: '${env:A:-5s}'",
            "collection_interval: 5s",
        ),
        (
            "variable for a text",
            "namespace: '${env:A}'",
            "--config.expand-env, and set A\n",
        ),
        (
            "variable for a block",
            "histogram: '${env:A}'",
            "histogram: has a value that cannot be evaluated",
        ),
        (
            "variable for exemplars",
            "exemplars: '${env:A}'",
            "exemplars: has a value that cannot be evaluated",
        ),
        (
            "misspelled switch",
            "exemplars: {enable: true}",
            "enable: unknown key, left out; did you mean enabled?",
        ),
        (
            "other provider",
            "namespace: '${http://a/b}'",
            "became ${CONNECTORS_SPANMETRICS_NAMESPACE}",
        ),
        (
            "names instead of dimensions",
            "dimensions: [http.route]",
            "dimensions[0]: has a value that",
        ),
        (
            "pattern",
            "dimensions: [{glob: 'db.*'}]",
            "glob: spanmill has no patterns",
        ),
        (
            "dollar without variables",
            "dimensions: [{name: a, default: $$5}]",
            "a: \"$5\"",
        ),
        (
            "early expiration",
            "metrics_expiration: 10s",
            "stale_duration: 1m",
        ),
    ] {
        let printed = printed(Format::Collector, &collector("", connector, ""));
        assert!(printed.contains(want), "{name}: {printed}");
    }
}

#[test]
fn listeners_are_open_only_on_request_and_never_without_their_authentication() {
    for (name, grpc, keep, want) in [
        ("default", "endpoint: '[::]:5317'", false, "127.0.0.1:5317"),
        ("kept", "endpoint: '[::]:5317'", true, "[::]:5317"),
        (
            "all interfaces",
            "endpoint: '0.0.0.0:5317'",
            true,
            "[::]:5317",
        ),
        ("no host", "endpoint: ':5317'", true, "[::]:5317"),
        (
            "one interface",
            "endpoint: '10.0.0.0:5317'",
            true,
            "10.0.0.0:5317",
        ),
        ("loopback", "endpoint: '[::1]:5317'", false, "[::1]:5317"),
        (
            "variable",
            "endpoint: '${env:A:-a:1}'",
            false,
            "127.0.0.1:4317",
        ),
        (
            "credentials",
            "endpoint: ':5317', auth: {authenticator: a}",
            true,
            "127.0.0.1:5317",
        ),
    ] {
        let config = run(Format::Collector, &collector(grpc, "", ""), keep)
            .unwrap()
            .config;
        assert!(
            config.contains(&format!("endpoint: \"{want}\"")),
            "{name}: {config}"
        );
    }
}

#[test]
fn receiver_gets_the_oldest_tls_version_that_spanmill_has() {
    let text = printed(
        Format::Collector,
        &collector("tls: {min_version: 1.0}", "", ""),
    );
    assert!(text.contains("min_version: \"1.2\""), "{text}");
}

#[test]
fn reports_what_the_pipeline_hides() {
    let text = r#"
        otelcol.connector.spanmetrics "unused" { namespace = "unused" }
        otelcol.connector.spanmetrics "first" {
          output { metrics = [otelcol.processor.batch.loop.input, elsewhere.a.input] }
        }
        otelcol.connector.spanmetrics "second" { namespace = "second" }
        otelcol.processor.batch "loop" {
          output { metrics = [otelcol.processor.batch.loop.input] }
        }
        custom "a" {
          next = [otelcol.connector.spanmetrics.first.input, otelcol.connector.spanmetrics.second.input]
        }
        otelcol.connector.host_info "sampled" {}
        otelcol.processor.tail_sampling "a" {
          output { traces = [otelcol.connector.host_info.sampled.input] }
        }
        import.git "modules" {}"#;
    let printed = printed(Format::Alloy, text);
    for want in [
        "unused: gets no spans in this file",
        "second: left out: a tenant has one of these",
        "metrics[1]: names a component that is not in this file",
        "loop: gets the same metrics in several ways",
        "custom.a: is not known to the converter",
        "modules: modules are not read",
        "sampled: gets other spans than otelcol.connector.spanmetrics.first",
    ] {
        assert!(printed.contains(want), "{want}: {printed}");
    }
    assert!(!printed.contains("  namespace:"), "{printed}");
}

#[test]
fn other_spelling_of_bounds_is_reported() {
    for is_on in [true, false] {
        let text = collector("", "", &format!("enable_open_metrics: {is_on}"))
            .replace("prometheusremotewrite", "prometheus")
            .replace("http://p/write", "localhost:8889");
        let printed = printed(Format::Collector, &text);
        assert_eq!(printed.contains("le=\"1.0\""), is_on, "{printed}");
    }
}

#[test]
fn objects_that_install_a_chart_get_the_advice_to_render_it() {
    for (text, want) in [
        (
            "kind: Application\nspec: {source: {chart: tempo}}",
            "helm template",
        ),
        ("kind: \"HelmRelease\" # Flux\r\nspec: {}", "helm template"),
        (
            "kind: Kustomization\nhelmCharts: [{name: tempo}]",
            "helm template",
        ),
        (
            "kind: Service\nmetadata: {labels: {chart: tempo}}",
            "check --from",
        ),
    ] {
        for format in [Format::Tempo, Format::Collector, Format::Alloy] {
            let error = run(format, text, false).map(drop).unwrap_err().to_string();
            assert!(error.contains(want), "{text}: {error}");
        }
    }
}

#[test]
fn files_without_anything_to_convert_are_explained() {
    let [(_, _, alloy), _, (_, _, agent), (_, _, collector), _] = SAMPLES;
    for (name, format, text, want) in [
        (
            "empty",
            Format::Alloy,
            "",
            "old has no spanmetrics, servicegraph or host info",
        ),
        (
            "Alloy as YAML",
            Format::Collector,
            alloy,
            "try --from alloy or agent-flow",
        ),
        (
            "Collector as Alloy",
            Format::Alloy,
            collector,
            "try --from otelcol",
        ),
        (
            "Agent as Tempo",
            Format::Tempo,
            agent,
            "try --from agent-static",
        ),
        (
            "ConfigMap",
            Format::Alloy,
            "kind: ConfigMap\ndata: {}",
            "none with a configuration of Alloy",
        ),
        (
            "Helm values",
            Format::Collector,
            "config: {}",
            "has no service.pipelines",
        ),
        (
            "Agent without traces",
            Format::AgentStatic,
            "metrics: {}",
            "makes no metrics from spans",
        ),
        (
            "too large",
            Format::Alloy,
            &" ".repeat(3 << 20),
            "is larger than 2 MiB",
        ),
        (
            "too many",
            Format::Alloy,
            &"a {}\n".repeat(2001),
            "more than 2000 components",
        ),
    ] {
        let error = run(format, text, false).unwrap_err().to_string();
        assert!(error.contains(want), "{name}: {error}");
    }
}

/// Returns an Alloy configuration whose span metrics and service graphs take these routes, and these
/// further components.
fn alloy(graph_exporter: &str, rest: &str) -> String {
    format!(
        r#"otelcol.receiver.otlp "d" {{
  grpc {{}}
  output {{ traces = [otelcol.connector.spanmetrics.d.input, otelcol.connector.servicegraph.d.input] }}
}}
otelcol.connector.spanmetrics "d" {{
  output {{ metrics = [otelcol.exporter.prometheus.d.input] }}
}}
otelcol.connector.servicegraph "d" {{
  output {{ metrics = [otelcol.exporter.prometheus.{graph_exporter}.input] }}
}}
otelcol.exporter.prometheus "d" {{ forward_to = [prometheus.remote_write.d.receiver] }}
{rest}"#
    )
}

#[test]
fn values_that_only_the_old_program_knows_stay_apart_and_get_a_task() {
    let endpoint = |inner: &str| format!("endpoint {{\nurl = \"https://a/push\"\n{inner}\n}}\n");
    let secret = |name| endpoint(&format!("bearer_token = remote.vault.{name}.data.token"));
    let cases: [(&str, String, &[&str]); 3] = [
        (
            "repeated blocks",
            secret("a") + &secret("b"),
            &["BEARER_TOKEN}; set this", "BEARER_TOKEN__2}; set this"],
        ),
        (
            "scheme in a default",
            endpoint(r#"headers = { "Authorization" = coalesce(sys.env("A"), "Basic x") }"#),
            &[
                "credentials: '${A:-Basic x}'",
                "move that to authorization.type",
            ],
        ),
        (
            "PEM in a variable",
            endpoint(r#"tls_config { ca_pem = sys.env("CA") }"#),
            &["PEM has several; use remote_write[].tls_config.ca_file"],
        ),
    ];
    for (name, endpoints, wanted) in cases {
        let exporter = format!("prometheus.remote_write \"d\" {{\n{endpoints}}}");
        let text = printed(Format::Alloy, &alloy("d", &exporter));
        assert!(
            wanted.iter().all(|want| text.contains(want)),
            "{name}: {text}"
        );
    }
}

#[test]
fn components_on_a_second_route_to_an_exporter_get_a_task() {
    let rest = r#"otelcol.exporter.prometheus "g" { forward_to = [prometheus.relabel.g.receiver] }
prometheus.relabel "g" { forward_to = [prometheus.remote_write.d.receiver] }
prometheus.remote_write "d" {
  endpoint { url = "http://a/push" }
}"#;
    let text = printed(Format::Alloy, &alloy("g", rest));
    for component in ["otelcol.exporter.prometheus.g", "prometheus.relabel.g"] {
        assert!(
            text.contains(&format!("{component}: is left out")),
            "{text}"
        );
    }
    let same_route = printed(Format::Alloy, &alloy("d", rest));
    assert!(!same_route.contains("is left out, because"), "{same_route}");
}

#[test]
fn dollar_without_braces_is_neither_guessed_nor_printed() {
    for value in ["$HUNTER2", "Bearer $HUNTER2"] {
        let exporter = format!("headers: {{x: '{value}'}}");
        let text = printed(Format::Collector, &collector("", "", &exporter));
        assert!(text.contains("headers.x: cannot be evaluated"), "{text}");
        assert!(!text.contains("HUNTER2"), "{text}");
    }
}

#[test]
fn service_graphs_without_suffixes_are_reported() {
    let text =
        collector("", "", "add_metric_suffixes: false").replace("spanmetrics", "servicegraph");
    let text = printed(Format::Collector, &text);
    assert!(text.contains("service graphs lack _seconds"), "{text}");
}

#[test]
fn compression_of_tempo_is_replaced_by_the_default() {
    let text =
        "distributor: {}\nmetrics_generator_client: {grpc_client_config: {grpc_compression: ''}}";
    let Conversion { config, report } = run(Format::Tempo, text, false).unwrap();
    assert!(!config.to_string().contains("grpc_compression"), "{config}");
    assert!(report.to_string().contains("grpc_compression"), "{report}");
}

proptest! {
    #[test]
    fn forall_damaged_files_give_valid_yaml_or_an_error(
        sample in 0..SAMPLES.len(),
        at in any::<prop::sample::Index>(),
        removed in 0..12_usize,
        inserted in r#"[-a1 :#'"${}\[\],\\\n]{0,4}"#,
    ) {
        let (_, format, text) = SAMPLES[sample];
        let at = at.index(text.len() - removed);
        let damaged = [&text[..at], &inserted, &text[at + removed..]].concat();
        if let Ok(Conversion { config, .. }) = run(format, &damaged, false) {
            let read = settings::read_str("new", variables::mask(&config));
            prop_assert!(read.is_ok(), "{read:?}");
        }
    }
}
