//! Converts service graphs and host info.
//!
//! See <https://github.com/open-telemetry/opentelemetry-collector-contrib/tree/main/connector/servicegraphconnector>.

use std::time::Duration;

use super::values::seconds;
use super::{Converter, Processor};
use crate::Format;
use crate::Outcome::{Differs, NotNeeded, ToDo};
use crate::output::Yaml;
use crate::setting::Setting;

/// The connector's default bounds, in milliseconds.
const BUCKETS: [u64; 16] = [
    2, 4, 6, 8, 10, 50, 100, 200, 400, 800, 1000, 1400, 2000, 5000, 10_000, 15_000,
];

const MORE_ITEMS: &str = "spanmill lets 1,000,000 spans wait, so it loses fewer edges";

fn path(key: &str) -> String {
    format!("processor.service_graphs.{key}")
}

impl Converter<'_> {
    /// Converts the servicegraph connector or processor.
    pub(super) fn service_graphs(&mut self, connector: &Setting) {
        self.enable_service_graphs(connector);
        self.tenant.set(&path("wait"), "2s");
        if let Some(store) = connector.get("store") {
            self.wait(store, "ttl");
            store.report_keys(Differs, &["max_items"], MORE_ITEMS);
        }
        if connector.get("exponential_histogram_max_size").is_some() {
            self.native_histograms(connector, "exponential_histogram_max_size");
        } else {
            self.has_classic_histograms = true;
        }
        let buckets = path("histogram_buckets");
        if !self.buckets(connector, "latency_histogram_buckets", &buckets) {
            self.tenant
                .set(&buckets, seconds(BUCKETS.map(Duration::from_millis)));
        }
        if self.copy_texts(connector, "dimensions", &path("dimensions")) {
            self.tenant.set(&path("enable_client_server_prefix"), true);
        }
        self.tenant.set(&path("enable_failed_label"), true);
        // Agent Flow has a version of the connector in which virtual nodes are off by default.
        if self.input.format != Format::AgentFlow {
            self.tenant.set(&path("unknown_server_name"), "unknown");
        }
        if !self.copy_texts(
            connector,
            "virtual_node_peer_attributes",
            &path("peer_attributes"),
        ) {
            let message = "whether there are virtual nodes, and which attributes name them, \
                           depends on the version; spanmill uses service_graphs.peer_attributes";
            connector.remark(Differs, message);
        }
        if let Some((setting, is_on)) = connector.flag("virtual_node_extra_label") {
            self.set(setting, &path("enable_virtual_node_label"), is_on);
        }
        let databases = path("database_name_attributes");
        self.tenant.set(&databases, Yaml::texts(["db.name"]));
        self.tenant.set(&path("name_databases_by_peer"), false);
        if let Some((setting, name)) = self.text_at(connector, "database_name_attribute") {
            self.set(setting, &databases, Yaml::texts([name]));
        }
        self.copy_texts(connector, "database_name_attributes", &databases);
        // The connector records a duration of 0 for a virtual node.
        self.tenant.set(&path("observe_absent_side"), true);
        self.flush_interval(connector, Duration::from_mins(1));
        let loops = &["cache_loop", "store_expiration_loop"];
        connector.report_keys(NotNeeded, loops, "spanmill has its own timers");
        let offset = &["metrics_timestamp_offset"];
        connector.report_keys(Differs, offset, "samples have the time of their collection");
        let message = "an attribute that names a database or peer also stands for its other names in \
                       the semantic conventions, such as db.name for db.namespace; see \
                       docs/service-graph-names.md";
        connector.remark(Differs, message);
    }

    /// Converts `service_graphs` of Agent's static mode.
    pub(super) fn agent_service_graphs(&mut self, block: &Setting) {
        self.enable_service_graphs(block);
        self.has_classic_histograms = true;
        self.wait(block, "wait");
        let bounds = (0..12).map(|power| Duration::from_millis(10 << power));
        self.tenant.set(&path("histogram_buckets"), seconds(bounds));
        self.tenant
            .set(&path("peer_attributes"), Yaml::List(Vec::new()));
        self.tenant.set(&path("enable_unpaired_metrics"), true);
        block.report_keys(Differs, &["max_items"], MORE_ITEMS);
        block.report_keys(NotNeeded, &["workers"], "spanmill uses all cores");
        let advice = "no equivalent: a request fails if a span has the status error";
        block.report_keys(ToDo, &["success_codes"], advice);
        let message = "the Agent has these series on its own /metrics, and counts every HTTP status \
                       but 2xx as failed; spanmill delivers them like span metrics, goes by the \
                       span's status, and adds edges with a connection_type";
        block.remark(Differs, message);
    }

    fn enable_service_graphs(&mut self, source: &Setting) {
        let names = "traces_service_graph_.*";
        self.enable(source, "service-graphs", Processor::ServiceGraphs, names);
    }

    fn wait(&mut self, block: &Setting, key: &'static str) {
        if let Some((setting, time)) = block.duration(key) {
            self.set(setting, &path("wait"), time);
        }
    }

    /// Converts Alloy's host_info connector, or the Collector's grafanacloud connector.
    pub(super) fn host_info(&mut self, connector: &Setting) {
        self.enable(
            connector,
            "host-info",
            Processor::HostInfo,
            "traces_host_info",
        );
        if !self.copy_texts(
            connector,
            "host_identifiers",
            "processor.host_info.host_identifiers",
        ) {
            let message = "has no host_identifiers, whose default depends on the version; spanmill \
                           uses k8s.node.name, then host.id";
            connector.remark(Differs, message);
        }
        self.flush_interval(connector, Duration::from_mins(1));
        connector.remark(Differs, "spanmill adds the label host_source");
    }
}
