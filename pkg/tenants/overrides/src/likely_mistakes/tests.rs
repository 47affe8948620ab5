use std::sync::Arc;

use tenant_config::remote_write::Author;

use super::*;

/// The layer that most tests inherit. Its secrets are "canary", which no warning may contain.
const EVERYONE: &str = "
plan: free
ingestion: {rate_limit_bytes: 5000000}
metrics_generator:
  processors: [span-metrics, service-graphs]
  max_active_series: 500
  remote_write_headers: {X-Key: canary}
  remote_write:
  - {url: 'https://user:canary@mimir.example/canary?canary'}
  - {name: archive, url: 'https://b.example', bearer_token: canary}";

fn layer(path: &str, text: &str) -> Layer {
    let node = settings::read_str("r.yaml", text).unwrap();
    Layer::from_overrides(&node, path, Author::Admin(Arc::default())).unwrap()
}

/// Returns the warnings about the layer at `path`, each after the last key of its setting.
fn warnings_at(path: &str, text: &str) -> Vec<String> {
    let (everyone, own) = (layer("overrides.*", EVERYONE), layer(path, text));
    let mut found = in_layer(&own, &[&everyone]);
    let config = crate::layer::document([&everyone, &own]).unwrap().into();
    found.extend(in_sent_metrics(&own, &config));
    assert!(!found.summary().contains("canary"), "{}", found.summary());
    let line = |it: &Problem| format!("{}: {}", last_key(&it.path), it.message);
    found.iter().map(line).collect()
}

/// Checks lines of `SETTINGS => WARNING`. Each is put into the block at a dotted path of a tenant's
/// entry. A line without an arrow must have no warning.
fn check(block: &str, table: &str) {
    let mut wrong = Vec::new();
    for line in table.trim().lines().map(str::trim) {
        let (settings, want) = line.split_once(" => ").unwrap_or((line, ""));
        let blocks = block.rsplit('.').filter(|key| !key.is_empty());
        let text = blocks.fold(format!("{{{settings}}}"), |inner, key| match key {
            "filter_policies" | "remote_write" | "relabel_configs" => {
                format!("{{{key}: [{inner}]}}")
            }
            _ => format!("{{{key}: {inner}}}"),
        });
        let found = warnings_at("overrides.acme", &text).join(" + ");
        if found != want {
            wrong.push(format!("{settings} => {found}"));
        }
    }
    assert!(wrong.is_empty(), "found instead:\n{}", wrong.join("\n"));
}

#[test]
fn keys_of_destinations_that_do_nothing_or_drop_samples_are_named() {
    check(
        "metrics_generator.remote_write",
        "
        url: 'http://b', follow_redirects: yes => follow_redirects: has no effect: redirects are never followed
        url: 'http://b', send_exemplars: no => send_exemplars: has no effect: exemplars are always sent
        url: 'http://b', queue_config: {capacity: 1} => capacity: has no effect: the spool is bounded in bytes
        url: 'http://b', queue_config: {retry_on_http_429: false} => retry_on_http_429: is false, which drops samples when the destination responds with 429; remove the line to keep them on disk and retry
        url: 'http://b', send_exemplars: yes, queue_config: {retry_on_http_429: true}
        ",
    );
}

#[test]
fn null_that_removes_something_inherited_is_named() {
    check(
        "",
        r#"
        plan: , => plan: has no value, which removes the inherited plan free; delete the key to inherit, or write "" if this is meant
        plan: ""
        ingestion: ~ => ingestion: is null, which removes the inherited rate_limit_bytes 5000000; delete the key to inherit, or write the new values below it if this is meant
        metrics_generator: null => metrics_generator: is null, which removes the inherited processors [span-metrics, service-graphs], remote_write [mimir.example, archive], max_active_series 500; delete the key to inherit, or write the new values below it if this is meant
        metrics_generator: , ingestion: , forwarders: , cost_attribution: null
        metrics_generator_max_active_series: , => max_active_series: has no value, which removes the inherited max_active_series 500; delete the key to inherit, or write 0 if this is meant
        "#,
    );
    check(
        "metrics_generator",
        "
        processors: , => processors: has no value, which removes the inherited processors [span-metrics, service-graphs]; delete the key to inherit, or write [] if this is meant
        remote_write: ~ => remote_write: is null, which removes the inherited remote_write [mimir.example, archive]; delete the key to inherit, or write [] if this is meant
        processors: [], remote_write: [], max_active_series: 0
        allowed_processors: , => allowed_processors: has no value, which allows all processors; list the allowed ones, or write null if this is meant
        processor: null, max_active_entities: null, collection_interval: null
        remote_write: [{url: 'http://c'}], remote_write_headers: null
        remote_write_headers: , => remote_write_headers: has no value, which removes the inherited headers; delete the key to inherit, or write null if this is meant
        remote_write_headers: {x-key: , X-Other: } => x-key: has no value, which removes the inherited header; delete the key to inherit, or write null if this is meant
        ",
    );
    let text = |filters| {
        format!(
            "metrics_generator:\n  processor:\n    span_metrics:\n      filter_policies: {filters}"
        )
    };
    let filter = "[{exclude: {match_type: strict, attributes: [{key: name, value: ping}]}}]";
    let (everyone, own) = (
        layer("overrides.*", &text(filter)),
        layer("overrides.a", &text("")),
    );
    let found = in_layer(&own, &[&everyone]).summary();
    assert!(
        found.contains("removes the inherited filter_policies;"),
        "{found}"
    );
}

#[test]
fn null_removes_nothing_that_a_layer_between_has_removed() {
    let everyone = layer("overrides.*", EVERYONE);
    let own = layer("overrides.a", "{plan: ~, metrics_generator: ~}");
    for text in [
        "{plan: '', metrics_generator: ~}",
        "{plan: ~, metrics_generator: {processors: [], remote_write: [], max_active_series: 0}}",
    ] {
        let between = layer("overrides.a", text);
        assert_eq!(in_layer(&own, &[&everyone, &between]), Problems::new());
    }
}

#[test]
fn guarded_settings_exist() {
    for path in removals::GUARDED {
        assert!(built_in(path).is_some(), "{path}");
    }
}

#[test]
fn numbers_with_separators_or_wrong_units_are_named() {
    check(
        "metrics_generator",
        "
        max_active_series: 20.000 => max_active_series: is 20, because a dot starts the decimals; write 20000 or 20
        max_active_series: 20.0, native_histogram_bucket_factor: 2.000, generate_native_histograms: both
        max_active_series: 2e4, max_cardinality_per_label: 1.0e2
        remote_write: [{url: 'http://c', queue_config: {max_samples_per_send: 2.000}}] => max_samples_per_send: is 2, because a dot starts the decimals; write 2000 or 2
        remote_write: [{url: 'http://c', remote_timeout: 30ms}] => remote_timeout: is only 30 milliseconds; write 30s for seconds, or 30m for minutes
        ingestion_time_range_slack: 5ms => ingestion_time_range_slack: is only 5 milliseconds; write 5s for seconds, or 5m for minutes
        processor: {service_graphs: {wait: 500ms}}
        ",
    );
    check(
        "ingestion",
        r#"
        rate_limit_bytes: 30 => rate_limit_bytes: is only 30 bytes; for 30 MB, write 30000000
        burst_size_bytes: 500.000 => burst_size_bytes: is 500, because a dot starts the decimals; write 500000 or 500
        rate_limit_bytes: 0 => rate_limit_bytes: is 0, which rejects the tenant's spans and does not mean "no limit"; write a high number, or set both rate_limit_bytes and burst_size_bytes to 0 to block the tenant
        rate_limit_bytes: 0, burst_size_bytes: 0
        rate_limit_bytes: 15e6
        "#,
    );
    check(
        SPAN_METRICS,
        "
        histogram_buckets: [5, 50, 2500] => histogram_buckets: is in seconds, so its highest bound is 2500s; if milliseconds are meant, write bounds from 0.005 to 2.5
        histogram_buckets: [1, 200], histogram_unit: ms => histogram_buckets: is in seconds, so its highest bound is 200s; if milliseconds are meant, write bounds from 0.001 to 0.2
        histogram_buckets: [0.005, 1.000, 120], histogram_unit: ms
        histogram_buckets: [1, 60, 600, 3600, 18000]
        ",
    );
}

#[test]
fn separator_is_found_after_the_spelling_is_lost_in_json() {
    let place = Place::start_of(&settings::Source::new("", ""));
    for (limit, count) in [("20.000", 1), ("20", 0), ("20000.0", 0)] {
        let text = format!(r#"{{"metrics_generator": {{"max_active_series": {limit}}}}}"#);
        let node = Node::from_json(&serde_json::from_str(&text).unwrap(), &place);
        let layer = Layer::from_overrides(&node, "", Author::Admin(Arc::default())).unwrap();
        assert_eq!(in_layer(&layer, &[]).iter().count(), count, "{limit}");
    }
}

#[test]
fn misspelled_attributes_are_named() {
    check(
        SPAN_METRICS,
        r#"
        dimensions: [http.route, resource.team] => dimensions[1]: "resource." is read as part of the attribute's name here; write team
        calls_dimensions: [span.attributes.a.b] => calls_dimensions[0]: "span.attributes." is read as part of the attribute's name here; write a.b
        dimension_mappings: [{name: a, source_labels: [.b]}] => source_labels[0]: "." is read as part of the attribute's name here; write b
        dimension_defaults: {span.a: b} => a: "span." is read as part of the attribute's name here; write a
        span_multiplier_key: span.rate => span_multiplier_key: "span." is read as part of the attribute's name here; write rate
        dimensions: ["a, b"] => dimensions[0]: "a, b" is read as the name of one attribute; write each name as an item of a list
        dimensions: [http_route] => dimensions[0]: is not how the attribute is spelled; write http.route
        dimension_mappings: [{name: a, source_labels: [http.route, http_route]}], dimensions: [span.metrics.skip, my_team]
        dimension_mappings: [{source_labels: [a], join: }] => name: is missing, so this mapping is ignored; complete it, or remove it + join: has no value, so it counts as not set; write a value, or remove the key
        span_multiplier_key: 0.1 => span_multiplier_key: is read as the name of an attribute, so it scales no count; let the services send their rate in an attribute, and write only its name here
        span_multiplier_key: tracestate => span_multiplier_key: is read as the name of an attribute, so it scales no count; for the rate in tracestate, set enable_tracestate_span_multiplier: true
        span_multiplier_key: X-SampleRatio
        dimensions: [k8s.*] => dimensions[0]: "k8s.*" is not read as a pattern; write the whole name of each attribute
        dimensions: ["a "] => dimensions[0]: has a space at an end; write "a"
        dimensions: [span.kind] => dimensions[0]: is a field of spans and not an attribute; remove it, because intrinsic_dimensions.span_kind adds that label by default
        dimensions: [resource.name, span.type, service.name, event.name, otel.scope.name, resources.cpu]
        exclude_dimensions: [span_name] => exclude_dimensions[0]: is the name of the label; write span.name
        exclude_dimensions: [span.name, span.kind, status.code, service], dimensions: [service]
        "#,
    );
    check(
        SERVICE_GRAPHS,
        r#"
        peer_attributes: [span.db.name] => peer_attributes[0]: "span." is read as part of the attribute's name here; write db.name
        dimensions: [span.name] => dimensions[0]: span.name is a field of spans, and only attributes are read here
        "#,
    );
}

#[test]
fn conditions_that_never_match_are_named() {
    let strict = r#"
        {key: kind, value: server} => value: matches no kind; write SPAN_KIND_SERVER
        {key: kind, value: 5} => value: matches no kind; write SPAN_KIND_CONSUMER
        {key: kind, value: SPAN_KIND_CLEINT} => value: matches no kind; write SPAN_KIND_CLIENT
        {key: status, value: Error} => value: matches no status; write STATUS_CODE_ERROR
        {key: status, value: 500} => value: matches no status; the values are STATUS_CODE_UNSET, STATUS_CODE_OK, STATUS_CODE_ERROR
        {key: kind, value: SPAN_KIND_SERVER}, {key: status, value: STATUS_CODE_OK}
        {key: name, value: 404} => value: never matches, because names are text; write it in quotes
        {key: span.a, value: "canary.*"} => value: looks like a regular expression, but is compared as it is; write match_type: regex
        {key: span.http.route, value: "/files/*"}, {key: name, value: "a | b"}
        {key: span.kind, value: SPAN_KIND_SERVER} => key: names an attribute; for the field, write kind
        {key: span.status, value: error} => key: names an attribute; for the field, write status
        {key: span.status, value: shipped}, {key: span.status_code, value: 404}
        {key: span.service.name, value: a} => key: reads the span, but service.name is an attribute of the resource; write resource.service.name
        {key: span.service_name, value: a} => key: is not how the attribute is spelled; write resource.service.name
        {key: span.HTTP-Route, value: a} => key: is not how the attribute is spelled; write span.http.route
        {key: span.span_name, value: a} => key: names an attribute; for the field, write name
        {key: span.metrics.skip, value: true} => key: starts with the scope, which is not part of the name; for the attribute span.metrics.skip, write span.span.metrics.skip
        {key: span.resource.host.name, value: a} => key: has two scopes; write resource.host.name
        {key: span.span.metrics.skip, value: true}, {key: span.resource.id, value: a}, {key: span.user_id, value: a}
        {key: resource.http.route, value: /} => key: reads the resource, but http.route is an attribute of spans; write span.http.route
        {key: resource.attributes.a, value: b} => key: "attributes." is read as part of the name; write resource.a
        {key: span.http.status_code, value: 5xx} => value: never matches a status code; write match_type: regex and ^5
        {key: span.http.response.status_code, value: "404"} => value: is text, but the attribute is a number; write 404 without quotes
        {key: span.http.response.status_code, value: 404}, {key: span.http.status_code, value: "404"}
        {key: span.a, value: x}, {key: span.a, value: canary} => value: never matches together with the earlier condition on span.a, because a span must meet both; for one of several values, write match_type: regex and ^(a|b)$"#;
    let regex = r#"
        {key: kind, value: ^server$} => value: matches no kind; write SPAN_KIND_SERVER
        {key: status, value: "ok|unset"} => value: matches no status; the values are STATUS_CODE_UNSET, STATUS_CODE_OK, STATUS_CODE_ERROR
        {key: kind, value: "SERVER|CONSUMER"}, {key: kind, value: "(?i)server"}, {key: kind, value: "[S]ERVER"}
        {key: span.a, value: "^a.*"}, {key: span.a, value: b}"#;
    for (match_type, table) in [("strict", strict), ("regex", regex)] {
        let lines = table.trim().lines().map(|line| {
            let (conditions, want) = line.split_at(line.find(" => ").unwrap_or(line.len()));
            format!("match_type: {match_type}, attributes: [{conditions}]{want}\n")
        });
        let table: String = lines.collect();
        check(&format!("{SPAN_METRICS}.filter_policies.include"), &table);
        check(&format!("{SERVICE_GRAPHS}.filter_policies.exclude"), &table);
        let rules = table.lines().map(|line| {
            let (rule, want) = line.split_at(line.find(" => ").unwrap_or(line.len()));
            format!("exclude: [{{{rule}}}]{want}\n")
        });
        check("metrics_generator.failures", &rules.collect::<String>());
    }
}

#[test]
fn policies_that_discard_all_spans_are_named() {
    let only = |side, name| {
        format!("{{{side}: {{match_type: strict, attributes: [{{key: name, value: {name}}}]}}}}")
    };
    let two = |side| {
        format!(
            "filter_policies: [{}, {}]",
            only(side, "a"),
            only(side, "b")
        )
    };
    let table = format!(
        "filter_policies: [{{exclude: {{match_type: strict, attributes: }}}}] => attributes: has no value, so this exclude is ignored; complete it, or remove it
        {} => value: never matches together with the earlier condition on name, because a span must meet both; for one of several values, write match_type: regex and ^(a|b)$
        {}
        {}",
        two("include"),
        two("include_any"),
        two("exclude"),
    );
    check(SPAN_METRICS, &table);
}

#[test]
fn relabelling_that_reads_nothing_is_named() {
    check(
        &format!("{SPAN_METRICS}.relabel_configs"),
        r"
        source_labels: [http.route], target_label: a => source_labels[0]: names no label, because labels have _; write http_route
        action: labeldrop => relabel_configs[0]: has no regex, so it matches everything; write one, or .* if this is meant
        target_label: a, replacement: $1_total => replacement: $1 and the text after it are read as the name of one group, which is empty; write ${1}
        target_label: a, replacement: '\2' => replacement: \2 is copied as it is; write ${2}
        source_labels: [__resource_team], target_label: a, replacement: '${1}_$2/$$3x$name'
        ",
    );
    check(
        REMOTE_WRITE,
        "url: 'http://c', write_relabel_configs: [{regex: a, action: keep}] => write_relabel_configs[0]: has no source_labels, so it keeps all series or drops all; for the metric's name, write source_labels: [__name__]",
    );
}

#[test]
fn settings_that_another_one_makes_useless_are_named() {
    check(
        "metrics_generator",
        "
        max_active_entities: 9 => max_active_entities: has no effect with limiter_type: series; write max_active_series
        limiter_type: entity => limiter_type: switches the inherited max_active_series off, so no limit applies; set max_active_entities
        limiter_type: entity, max_active_entities: 9
        processor: {host_info: {metric_name: a}} => host_info: has no effect until metrics_generator.processors has host-info
        processor: {host_info: {metric_name: traces_host_info}, local_blocks: }
        processors: [span-metrics-count], processor: {span_metrics: {dimensions: [a]}}
        processors: [requests], processor: {service_graphs: {wait: 20s}}
        processors: [], processor: {span_metrics: {dimensions: [a]}}
        processors: [problems] => processors: has problems, which finds none without requests, span-metrics or service-graphs
        processor: {span_metrics: {events: {dimensions: [a]}}} => dimensions: has no effect without events.enabled: true
        processor: {span_metrics: {events: {dimensions: [a], enabled: yes}}}
        native_histogram_bucket_factor: 2 => native_histogram_bucket_factor: has no effect without generate_native_histograms: native or both
        processors: [local-blocks], processor: {local_blocks: {storage_retention: 30d}} => storage_retention: has no effect without flush_to_storage: true
        processors: [local-blocks], processor: {local_blocks: {storage_retention: 3m, flush_to_storage: true}} => storage_retention: has no effect, because it is shorter than complete_block_timeout (1h); m means minutes, and d days
        ",
    );
}

#[test]
fn shared_layers_may_prepare_settings_for_some_tenants() {
    let text =
        "metrics_generator: {max_active_entities: 9, processor: {host_info: {metric_name: a}}}";
    for (path, count) in [
        ("overrides.*", 0),
        ("plans.pro", 0),
        ("overrides.a", 2),
        ("", 2),
    ] {
        assert_eq!(warnings_at(path, text).len(), count, "{path}");
    }
}

#[test]
fn stronger_layer_may_switch_on_what_a_weaker_one_prepares() {
    let everyone = layer("overrides.*", EVERYONE);
    let text = "metrics_generator: {processor: {host_info: {metric_name: a}}}";
    let entry = layer("overrides.a", text);
    let node = settings::read_str("", "metrics_generator: {processors: [host-info]}").unwrap();
    let own = Layer::from_overrides(&node, "", Author::Tenant(Arc::default())).unwrap();
    let count = |above| between(&entry, &[&everyone], above).iter().count();
    let above = [&own];
    assert_eq!((count(&[]), count(&above)), (1, 0));
}

#[test]
fn copy_of_the_defaults_has_no_warning() {
    let document = tenant_config::overrides_document::to_public_json(&OverridesDocument::default());
    let mut document = document.unwrap();
    document["metrics_generator"]["processors"] = serde_json::json!(["span-metrics"]);
    let layer = layer("overrides.a", &document.to_string());
    assert_eq!(in_layer(&layer, &[]).summary(), "");
}

#[test]
fn tenant_ids_that_look_like_something_else_are_named() {
    assert_eq!(
        in_tenant_id("defaults").unwrap(),
        r#"applies only to a tenant named "defaults"; for all tenants, write "*" in the runtime file"#
    );
    for id in ["acme-*", ".*", "**", "'*'", "Defaults", "plans"] {
        assert!(in_tenant_id(id).is_some(), "{id}");
    }
    for id in ["*", "default", "acme", "single-tenant", "team.defaults"] {
        assert_eq!(in_tenant_id(id), None, "{id}");
    }
}

/// Asserts that settings below `metrics_generator` have one warning with a text, or none if that is empty.
#[track_caller]
fn has_only(path: &str, settings: &str, want: &str) {
    let found = warnings_at(path, &format!("metrics_generator: {{{settings}}}"));
    let is_right = found.len() == usize::from(!want.is_empty()) && found.concat().contains(want);
    assert!(is_right, "{path}: {settings}: {found:?}");
}

#[test]
fn filters_that_match_too_much_or_leave_no_edges_are_named() {
    let table = "
        exclude span.a /health| => matches every value
        include span.a ^(a||b) => matches every value
        exclude span.a /* => matches every value
        exclude span.a (canary)?$ => matches every value
        exclude span.a ^(a|)$; exclude span.a /health(z|); exclude span.a ^$; exclude span.a .*
        exclude name ^.*$ => matches every span
        exclude span.url.path /|/health => matches every path
        exclude span.url.path ^(/a|/|/b)$
        include span.my_team a => write span.my.team
        include kind SERVER => needs both
        include_any kind SERVER|CONSUMER => needs both
        exclude kind CLIENT => needs both
        include kind SERVER; include kind CLIENT => every kind
        include kind SERVER; include_any kind CLIENT
        include kind SERVER; include_any span.a b
        include kind PRODUCER|CONSUMER
        exclude kind INTERNAL";
    for line in table.trim().lines() {
        let (policies, want) = line.split_once(" => ").unwrap_or((line, ""));
        let policies = policies.split(';').map(|policy| {
            let [side, key, value] = Vec::from_iter(policy.split_whitespace())
                .try_into()
                .unwrap();
            format!(
                "{{{side}: {{match_type: regex, attributes: [{{key: {key}, value: '{value}'}}]}}}}"
            )
        });
        let policies = Vec::from_iter(policies).join(", ");
        let block = format!("dimensions: [my.team], filter_policies: [{policies}]");
        has_only(
            "overrides.a",
            &format!("processor: {{service_graphs: {{{block}}}}}"),
            want,
        );
    }
}

#[test]
fn rules_of_destinations_are_tried_on_the_names_of_the_metrics() {
    let table = "
        overrides.a: keep traces_* => nothing is sent
        overrides.*: keep calls_total => such as shop_calls_total
        overrides.a: keep shop_latency => such as shop_latency_bucket
        overrides.a: keep traces_spanmetrics_.* => nothing is sent
        overrides.*: keep traces_spanmetrics_.*
        overrides.*: keep orders_total
        overrides.a: keep shop_.*; drop .*_bucket; drop go_.*; drop traces_target_info
        overrides.a: drop _bucket => nothing is dropped
        overrides.a: keep shop_.*; keep traces_.* => leaves none
        overrides.a: drop .+ => leaves none
        overrides.a: replace new; keep new
        overrides.a: labelkeep service|le => must match __name__
        overrides.a: labelkeep __name__|service => must match le
        overrides.a: drop .*_bucket; labeldrop le
        overrides.a: labeldrop __.* => must not match __name__
        overrides.a: labeldrop __name__; replace new";
    for line in table.trim().lines().map(str::trim) {
        let (rules, want) = line.split_once(" => ").unwrap_or((line, ""));
        let (path, rules) = rules.split_once(": ").unwrap();
        let rules = rules
            .split("; ")
            .map(|rule| match rule.split_once(' ').unwrap() {
                ("replace", name) => format!("{{target_label: __name__, replacement: {name}}}"),
                (action @ ("keep" | "drop"), regex) => {
                    format!("{{action: {action}, source_labels: [__name__], regex: '{regex}'}}")
                }
                (action, regex) => format!("{{action: {action}, regex: '{regex}'}}"),
            });
        let rules = Vec::from_iter(rules).join(", ");
        let settings = format!(
            "processor: {{span_metrics: {{namespace: shop}}}}, \
             remote_write: [{{url: 'http://c', write_relabel_configs: [{rules}]}}]"
        );
        has_only(path, &settings, want);
    }
}
