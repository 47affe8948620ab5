//! Converts the exporters of metrics: remote write, scraping and OTLP.

use super::Converter;
use super::credentials::{CLIENT_TLS, ENDPOINT, PROMETHEUS_CLIENT, RELABEL, headers, tls_versions};
use super::destinations::{Destination, Naming, ResourceLabels};
use super::names::label;
use super::ottl::{Expr, Field, Level};
use super::placement::IDENTITY;
use super::processors::report_undefined;
use super::rules::Rule::{self, Renamed, Texts, Unneeded};
use super::span_metrics::sanitized;
use super::statements::Statement;
use crate::Outcome::{Converted, Differs, NotNeeded, ToDo};
use crate::output::Yaml;
use crate::pipeline::{Pipeline, Role, Route};
use crate::setting::Setting;

const RESOURCE_RULES: &str = "span_metrics.relabel_configs";

const SPOOL: &str = "spanmill keeps samples on disk, and batches and retries by itself; see docs/troubleshooting/destination-fails.md";

/// The keys that the Collector's remote-write and OTLP exporters share.
const DELIVERY: &[Rule] = &[
    Renamed("timeout", "remote_timeout"),
    Unneeded(
        &[
            "retry_on_failure",
            "sending_queue",
            "remote_write_queue",
            "wal",
            "batcher",
            "max_batch_size_bytes",
            "max_batch_request_parallelism",
        ],
        SPOOL,
    ),
];

const CONNECTION: &[Rule] = &[
    Texts(&["headers", "proxy_url"]),
    Unneeded(
        &[
            "compression",
            "compression_params",
            "encoding",
            "read_buffer_size",
            "write_buffer_size",
            "keepalive",
            "wait_for_ready",
            "balancer_name",
            "max_idle_conns",
            "max_idle_conns_per_host",
            "max_conns_per_host",
            "idle_conn_timeout",
            "disable_keep_alives",
            "http2_read_idle_timeout",
            "http2_ping_timeout",
        ],
        "spanmill chooses the encoding and manages its connections",
    ),
    CLIENT_TLS,
];

/// Returns the paths of the components on a route that are converted with its exporter.
pub(super) fn converted_components(route: &Route<'_>) -> Vec<String> {
    let relabels = route
        .via
        .iter()
        .filter(|via| via.kind == "prometheus.relabel");
    relabels.map(|via| via.settings.path.clone()).collect()
}

impl Converter<'_> {
    /// Converts the exporter at the end of a route; `None` if spanmill has no equivalent.
    pub(super) fn exporter(
        &mut self,
        pipeline: &Pipeline<'_>,
        route: &Route<'_>,
    ) -> Option<Destination> {
        let exporter = route.exporter.settings;
        let mut destination = Destination {
            name: exporter.path.clone(),
            naming: Naming {
                has_suffixes: true,
                has_target_info: true,
                ..Naming::default()
            },
            via: converted_components(route),
            ..Destination::default()
        };
        for via in &route.via {
            match via.kind.as_str() {
                "otelcol.exporter.prometheus" => {
                    self.alloy_translation(via.settings, &mut destination)
                }
                "prometheus.relabel" => {
                    let rules = self.apply_to_items(
                        via.settings,
                        "rule",
                        RELABEL,
                        "remote_write[].write_relabel_configs[]",
                    );
                    destination.rules.extend(rules);
                    via.settings.report_keys(
                        NotNeeded,
                        &["max_cache_size"],
                        "spanmill has no such cache",
                    );
                    via.settings.remark(
                        Differs,
                        "as write_relabel_configs, these rules also see external labels",
                    );
                    self.close(via.settings);
                }
                "deltatocumulative" => destination.is_delta = Some(false),
                "cumulativetodelta" => destination.is_delta = Some(true),
                _ => {}
            }
        }
        match route.exporter.kind.as_str() {
            "prometheus.remote_write" => {
                destination.labels = self.labels(exporter, "external_labels");
                destination.endpoints = self.prometheus_endpoints(exporter, "endpoint");
                exporter.report_keys(NotNeeded, &["wal"], SPOOL);
            }
            "prometheusremotewrite" => {
                self.collector_remote_write(pipeline, exporter, &mut destination)
            }
            "prometheus" => self.scraped_exporter(exporter, &mut destination),
            kind @ ("otlp" | "otlpgrpc" | "otlphttp") => {
                let endpoint = self.otlp(pipeline, exporter, kind != "otlphttp");
                destination.naming.is_otlp = true;
                destination.endpoints.extend(endpoint);
            }
            "debug" | "logging" | "nop" => {
                exporter.report(NotNeeded, "spanmill shows its series at /metrics/generated");
                return None;
            }
            _ if route.exporter.role == Role::Undefined => {
                report_undefined(exporter);
                return None;
            }
            _ => {
                let program = self.input.format.program();
                let message = format!(
                    "spanmill has no such exporter; keep it in {program}, and send the metrics \
                     there with a remote_write entry that has protocol: otlp-grpc"
                );
                exporter.report(ToDo, message);
                return None;
            }
        }
        self.close(exporter);
        Some(destination)
    }

    /// Converts the list at `key`, whose entries have the keys of Prometheus' `remote_write`.
    pub(super) fn prometheus_endpoints(&mut self, block: &Setting, key: &'static str) -> Vec<Yaml> {
        let mut endpoints = Vec::new();
        for item in block.items(key) {
            let mut endpoint = Yaml::EMPTY;
            self.apply(item, PROMETHEUS_CLIENT, &mut endpoint, ENDPOINT);
            headers(item, &mut endpoint);
            endpoints.push(endpoint);
        }
        endpoints
    }

    pub(super) fn labels(&mut self, block: &Setting, key: &'static str) -> Vec<(String, Yaml)> {
        let Some(labels) = block.mapping(key) else {
            return Vec::new();
        };
        let message = "registry.external_labels, or write_relabel_configs if destinations differ";
        labels.report(Converted, message);
        let entry = |entry: &Setting| Some((label(&entry.key), Yaml::Text(self.text(entry)?)));
        labels.children().iter().filter_map(entry).collect()
    }

    /// Converts `otelcol.exporter.prometheus`, which turns OTLP metrics into series.
    fn alloy_translation(&mut self, exporter: &Setting, destination: &mut Destination) {
        let naming = &mut destination.naming;
        suffixes(exporter, naming, false);
        target_info(exporter, "include_target_info", naming);
        destination.resource_labels =
            all_resource_labels(exporter, "resource_to_telemetry_conversion");
        match exporter.flag("include_scope_labels") {
            Some((setting, false)) => setting.report(Converted, "spanmill's default"),
            found => {
                let message =
                    "may add the labels otel_scope_name and otel_scope_version; spanmill does not";
                exporter.remark(Differs, message);
                found.inspect(|(setting, _)| setting.mark_reported());
            }
        }
        exporter.report_keys(
            Differs,
            &["include_scope_info"],
            "spanmill has no otel_scope_info",
        );
        exporter.report_keys(
            NotNeeded,
            &["gc_frequency", "honor_metadata"],
            "spanmill has no such setting, and does not need it",
        );
        self.close(exporter);
    }

    fn collector_remote_write(
        &mut self,
        pipeline: &Pipeline<'_>,
        exporter: &Setting,
        destination: &mut Destination,
    ) {
        self.collector_naming(exporter, destination);
        scope_labels(exporter, "disable_scope_info");
        if let Some(block) = exporter.get("target_info") {
            target_info(block, "enabled", &mut destination.naming);
        }
        destination.labels = self.labels(exporter, "external_labels");
        let mut endpoint = Yaml::EMPTY;
        self.apply(
            exporter,
            &[Renamed("endpoint", "url"), Texts(&["protobuf_message"])],
            &mut endpoint,
            ENDPOINT,
        );
        self.apply(exporter, DELIVERY, &mut endpoint, ENDPOINT);
        self.connection(pipeline, exporter, &mut endpoint);
        if let Some(http) = exporter.get("http") {
            let rules = &[
                Renamed("endpoint", "url"),
                Renamed("timeout", "remote_timeout"),
            ];
            self.apply(http, rules, &mut endpoint, ENDPOINT);
            self.connection(pipeline, http, &mut endpoint);
        }
        let keys = &[
            "convert_explicit_histograms_to_nhcb",
            "keep_classic_histograms",
        ];
        exporter.report_keys(
            Differs,
            keys,
            "spanmill sends explicit buckets only as classic histograms",
        );
        let extras = &["export_created_metric", "scope_info", "send_metadata"];
        exporter.report_keys(Differs, extras, "spanmill sends no _created series and no scope info, and metadata only in protocol 2.0");
        destination.endpoints.push(endpoint);
    }

    fn scraped_exporter(&mut self, exporter: &Setting, destination: &mut Destination) {
        destination.naming.is_scraped = true;
        self.collector_naming(exporter, destination);
        scope_labels(exporter, "without_scope_info");
        // Unlike external labels, these are not on the target info.
        for entry in exporter.children_of("const_labels") {
            let target = Expr::Field(Field::Attribute(Level::DataPoint, entry.key.clone()));
            let call = Expr::call(
                "set",
                [target, self.text(entry).map_or(Expr::Unknown, Expr::Text)],
            );
            destination
                .statements
                .push(Statement::new(entry, call, Expr::always()));
        }
        report_scraping(exporter.get("endpoint").unwrap_or(exporter));
        match exporter.flag("enable_open_metrics") {
            Some((setting, true)) => setting.report(
                Differs,
                "spanmill writes whole bounds as le=\"1\", not le=\"1.0\"; unless the scraper normalizes them, as \
                 Prometheus 3 does, these buckets become new series, so change queries that name such a bound",
            ),
            Some((setting, false)) => setting.report(NotNeeded, "spanmill negotiates the format"),
            None => {}
        }
        let keys = &["send_timestamps", "sending_queue"];
        exporter.report_keys(
            NotNeeded,
            keys,
            "spanmill negotiates the format, and adds no timestamps",
        );
        exporter.report_keys(
            Differs,
            &["metric_expiration"],
            "series end after registry.stale_duration without spans",
        );
        let advice =
            "left out; protect /metrics/generated as docs/operators/authentication.md describes";
        exporter.report_keys(ToDo, &["tls", "auth"], advice);
    }

    fn otlp(&mut self, pipeline: &Pipeline<'_>, exporter: &Setting, is_grpc: bool) -> Option<Yaml> {
        let client = match self.input.format.has_alloy_syntax() {
            true => exporter.get("client").unwrap_or(exporter),
            false => exporter,
        };
        let (full, base) = (exporter.get("metrics_endpoint"), client.get("endpoint"));
        let Some((setting, mut url)) = full.or(base).and_then(|s| Some((s, self.text(s)?))) else {
            exporter.report(ToDo, "has no endpoint, left out; add one and convert again");
            return None;
        };
        setting.report(Converted, format!("{ENDPOINT}.url"));
        if is_grpc && !url.starts_with("http://") && !url.starts_with("https://") {
            let tls = client.get("tls");
            let is_plain = tls
                .and_then(|tls| tls.flag("insecure"))
                .is_some_and(|(_, is)| is);
            let scheme = if is_plain { "http" } else { "https" };
            if url.starts_with("${") {
                let message =
                    format!("{scheme}:// was put in front; remove it if the variable has a scheme");
                setting.report(ToDo, message);
            }
            url = format!("{scheme}://{}", url.trim_start_matches("dns:///"));
        } else if !is_grpc && full.is_none() {
            url = format!("{}/v1/metrics", url.trim_end_matches('/'));
        }
        let protocol = if is_grpc { "otlp-grpc" } else { "otlp-http" };
        let mut endpoint =
            Yaml::map([("url", Yaml::Text(url)), ("protocol", Yaml::text(protocol))]);
        self.apply(exporter, DELIVERY, &mut endpoint, ENDPOINT);
        self.apply(client, DELIVERY, &mut endpoint, ENDPOINT);
        self.connection(pipeline, client, &mut endpoint);
        let others = &["traces_endpoint", "logs_endpoint", "profiles_endpoint"];
        exporter.report_keys(NotNeeded, others, "is not for metrics");
        full.and(base)
            .inspect(|base| base.report(NotNeeded, "metrics_endpoint replaces it"));
        let message = "names keep their dots, but all attributes are strings, the scope is spanmill, \
                       and the resource has only service.name, service.namespace and \
                       service.instance.id; its other attributes are in the metric target_info, \
                       with underscores";
        exporter.remark(Differs, message);
        Some(endpoint)
    }

    fn connection(&mut self, pipeline: &Pipeline<'_>, client: &Setting, endpoint: &mut Yaml) {
        self.apply(client, CONNECTION, endpoint, ENDPOINT);
        tls_versions(client, endpoint);
        headers(client, endpoint);
        self.authenticator(pipeline, client, endpoint);
    }

    fn collector_naming(&mut self, exporter: &Setting, destination: &mut Destination) {
        let naming = &mut destination.naming;
        if let Some((setting, namespace)) = self.text_at(exporter, "namespace") {
            naming.namespace = sanitized(&namespace);
            setting.report(Converted, "the start of span_metrics.namespace");
        }
        if exporter
            .get("add_metric_suffixes")
            .or(exporter.get("translation_strategy"))
            .is_none()
        {
            let message = "names end with _total and the unit, as is the default today; for a \
                           Collector that adds no suffixes, write translation_strategy: \
                           UnderscoreEscapingWithoutSuffixes and convert again";
            exporter.remark(Differs, message);
        }
        // The feature gate DisableAddMetricSuffixes exists since 0.132.
        let ignores_switch = naming.is_scraped && !self.is_before(132);
        suffixes(exporter, naming, ignores_switch);
        for key in [
            "resource_to_telemetry_conversion",
            "resource_constant_labels",
        ] {
            if let Some(labels) = exporter
                .get(key)
                .and_then(|block| self.selected_resource_labels(block))
            {
                destination.resource_labels = Some(labels);
            }
        }
    }

    fn selected_resource_labels(&mut self, block: &Setting) -> Option<ResourceLabels> {
        let mut all = all_resource_labels(block, "enabled");
        if let Some((setting, excludes)) = block.flag("exclude_service_attributes") {
            setting.report(Converted, RESOURCE_RULES);
            if let Some(all) = all.as_mut().filter(|_| excludes) {
                IDENTITY.clone_into(&mut all.excluded);
            }
        }
        let [included, excluded] = ["included", "excluded"].map(|key| {
            let (list, globs) = self
                .texts(block, key)
                .filter(|(_, globs)| !globs.is_empty())?;
            list.report(Converted, RESOURCE_RULES);
            Some(
                globs
                    .iter()
                    .map(|glob| labels_of_glob(glob))
                    .collect::<Vec<_>>()
                    .join("|"),
            )
        });
        if included.is_none() && excluded.is_none() {
            return all;
        }
        Some(ResourceLabels {
            included: included.unwrap_or_else(|| ".+".to_owned()),
            excluded: excluded.unwrap_or_default(),
        })
    }
}

pub(super) fn report_scraping(endpoint: &Setting) {
    let message = "let Prometheus scrape /metrics/generated on port 3200, and set \
                   server.http_listen_address if it is on another host; keep honor_labels as it \
                   is in the old scrape job; http_sd_configs would add the label tenant; see \
                   docs/get-started/prometheus.md";
    endpoint.remark(ToDo, message);
    if endpoint.children().is_empty() {
        endpoint.mark_reported();
    }
}

fn suffixes(exporter: &Setting, naming: &mut Naming, ignores_switch: bool) {
    const NAMES: &str = "the metric names in span_metrics";
    if let Some((setting, is_on)) = exporter.flag("add_metric_suffixes") {
        if ignores_switch && !is_on {
            let message = "is ignored, as in recent Collectors; if your names have no suffixes, write \
                           translation_strategy: UnderscoreEscapingWithoutSuffixes and convert again";
            setting.report(Differs, message);
        } else {
            naming.has_suffixes = is_on;
            setting.report(Converted, NAMES);
        }
    }
    let parse = |strategy: &str| match strategy {
        "UnderscoreEscapingWithSuffixes" => Some((true, true)),
        "UnderscoreEscapingWithoutSuffixes" => Some((true, false)),
        "NoUTF8EscapingWithSuffixes" => Some((false, true)),
        "NoTranslation" => Some((false, false)),
        _ => None,
    };
    if let Some((setting, (escapes, has_suffixes))) =
        exporter.read("translation_strategy", "a known strategy", parse)
    {
        naming.has_suffixes = has_suffixes;
        match escapes {
            true => setting.report(Converted, NAMES),
            false => setting.report(
                ToDo,
                "spanmill replaces dots in names by underscores; change the queries",
            ),
        }
    }
}

fn target_info(block: &Setting, key: &'static str, naming: &mut Naming) {
    if let Some((setting, is_on)) = block.flag(key) {
        naming.has_target_info = is_on;
        setting.report(Converted, "span_metrics.enable_target_info");
    }
}

fn all_resource_labels(block: &Setting, key: &'static str) -> Option<ResourceLabels> {
    let (setting, is_on) = block.flag(key)?;
    setting.report(
        Converted,
        if is_on {
            RESOURCE_RULES
        } else {
            "spanmill's default"
        },
    );
    is_on.then(|| ResourceLabels {
        included: ".+".to_owned(),
        excluded: String::new(),
    })
}

/// Returns a regular expression for the labels of the attributes that match a pattern with `*` and `?`.
fn labels_of_glob(glob: &str) -> String {
    let part = |part: &str| part.split('?').map(sanitized).collect::<Vec<_>>().join(".");
    glob.split('*').map(part).collect::<Vec<_>>().join(".*")
}

/// Reports the label of the scope, unless the flag at `key` removes it.
fn scope_labels(exporter: &Setting, key: &'static str) {
    match exporter.flag(key) {
        Some((setting, true)) => setting.report(Converted, "spanmill's default"),
        found => {
            found.inspect(|(setting, _)| setting.mark_reported());
            exporter.remark(
                Differs,
                "recent versions add the label otel_scope_name; spanmill does not",
            );
        }
    }
}
