//! Blocks with nothing below them.

use super::*;

/// Each block that layers merge, except the headers, with a setting in it.
const BLOCKS: [(&str, &str); 14] = [
    ("ingestion", "rate_limit_bytes: 7"),
    ("cost_attribution", "max_cardinality: 7"),
    ("cost_attribution.dimensions", "a: b"),
    ("metrics_generator", "max_active_series: 7"),
    ("metrics_generator.registry", "stale_duration: 7m"),
    ("metrics_generator.registry.external_labels", "a: b"),
    ("metrics_generator.processor", "query_metrics_delay: 7s"),
    ("metrics_generator.processor.host_info", "metric_name: a"),
    ("metrics_generator.processor.local_blocks", "max_size: 7GB"),
    ("metrics_generator.processor.service_graphs", "wait: 7s"),
    ("metrics_generator.processor.span_metrics", "namespace: a"),
    (
        "metrics_generator.processor.span_metrics.events",
        "enabled: true",
    ),
    (
        "metrics_generator.processor.span_metrics.dimension_defaults",
        "a: b",
    ),
    (
        "metrics_generator.processor.span_metrics.intrinsic_dimensions",
        "service: false",
    ),
];

/// Returns YAML with one line below the block at a dotted path.
fn nested(path: &str, line: &str) -> String {
    let lines = path.split('.').map(|key| format!("{key}:"));
    let lines = lines.chain([line.to_owned()]).enumerate();
    lines
        .map(|(depth, line)| format!("{}{line}\n", "  ".repeat(depth)))
        .collect()
}

#[test]
fn blank_block_changes_nothing_and_null_restores_the_defaults() {
    for (path, setting) in BLOCKS {
        let below = layer(&nested(path, setting));
        let inherited = resolved(std::slice::from_ref(&below));
        assert_ne!(inherited, TenantConfig::default(), "{path}");
        let mut spellings = vec![path.to_owned()];
        // Tempo's flat keys can stand for a block, too.
        if path.starts_with("metrics_generator.processor.span_metrics.") {
            spellings.push(path.replace('.', "_"));
        }
        for path in spellings {
            for (line, want) in [
                ("", &inherited),
                (&format!("# {setting}"), &inherited),
                ("null", &TenantConfig::default()),
                ("~", &TenantConfig::default()),
            ] {
                let unix = nested(&path, line);
                let windows = format!("\u{feff}{}", unix.replace('\n', "\r\n"));
                for text in [unix, windows] {
                    let above = layer(&text);
                    let saved = layer(&above.node().to_json().to_string());
                    for above in [above, saved] {
                        assert_eq!(&resolved(&[below.clone(), above]), want, "{text:?}");
                    }
                }
            }
        }
    }
}

#[test]
fn blank_list_or_single_value_restores_the_default() {
    let config = resolved(&[
        layer("metrics_generator: {processors: [host-info], max_active_series: 7}"),
        layer("metrics_generator:\n  processors:\n  max_active_series:\n"),
    ]);
    assert_eq!(config, TenantConfig::default());
}

#[test]
fn blank_headers_remove_the_inherited_ones() {
    let config = resolved(&[
        layer("metrics_generator: {remote_write_headers: {X-Key: a}}"),
        layer("metrics_generator:\n  remote_write_headers:\n"),
    ]);
    assert_eq!(config, TenantConfig::default());
}
