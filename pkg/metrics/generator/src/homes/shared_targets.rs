//! Helpers and their home exchange what service graphs have learned about the targets of calls.
//!
//! A helper sees only some traces, and a new one has seen none. So it adds its news to its increments,
//! and the home answers with all that it knows whenever that has changed. The home decides which queues and
//! databases have a place.

use homes::NodeId;
use proto::cluster::{HomeAnswer, Increments};

use crate::tenants::instance::Instance;

/// The versions of learned targets that a helper has exchanged with a home.
#[derive(Debug, Default)]
pub(super) struct SharedTargets {
    /// The id and incarnation of that home.
    home: (NodeId, u64),
    /// The helper's version that the home has, the one that is on its way, and the home's version
    /// that the helper has.
    confirmed: u64,
    sent: u64,
    received: u64,
}

impl SharedTargets {
    /// Adds the helper's targets to increments for a home, if the home lacks their last change.
    pub(super) fn offer(
        &mut self,
        helper: &Instance,
        home: (NodeId, u64),
        increments: &mut Increments,
    ) {
        if self.home != home {
            *self = Self {
                home,
                ..Self::default()
            };
        }
        // Read before the export, so that a change in between is sent with the next increments.
        self.sent = helper.learned_targets().version();
        if self.sent != self.confirmed {
            increments.learned = helper.learned_targets().export();
        }
        increments.learned_version = self.received;
    }

    /// Takes the targets from the answer of a home that has accepted increments.
    pub(super) fn take(&mut self, helper: &Instance, answer: &HomeAnswer) {
        (self.confirmed, self.received) = (self.sent, answer.learned_version);
        helper.learned_targets().import(&answer.learned);
    }
}

/// Takes the targets from a helper's increments, and adds those of the home to the answer.
pub(super) fn exchange(
    home: &Instance,
    increments: &Increments,
    mut answer: HomeAnswer,
) -> HomeAnswer {
    let targets = home.learned_targets();
    targets.import_from_helper(&increments.learned);
    answer.learned_version = targets.version();
    if answer.learned_version != increments.learned_version {
        answer.learned = targets.export();
    }
    answer
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::{Clock, TenantId};
    use overrides::{Overrides, Processor, TenantConfig};
    use prost::Message as _;
    use proto::otlp::collector::ExportTraceServiceRequest;
    use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
    use proto::otlp::resource::Resource;
    use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
    use registry::Baseline;

    use super::*;
    use crate::tenants::instance::tests::{dependencies, instance};
    use model::Push;

    const NOW: u64 = 1_700_000_000_000_000_000;

    fn limited(limit: u64) -> TenantConfig {
        let mut config = TenantConfig {
            processors: [Processor::ServiceGraphs].into(),
            ..TenantConfig::default()
        };
        config.processor.service_graphs.max_queues_and_databases = limit;
        config
    }

    fn start(limit: u64) -> Instance {
        instance(&dependencies(limited(limit), &Clock::manual(NOW)))
    }

    /// Calls a database for each letter from a new service, and returns those that got their own node.
    fn call(instance: &Instance, service: &str, databases: &str) -> String {
        let attribute = |key: &str, value: &str| KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue {
                value: Some(Value::StringValue(value.to_owned())),
            }),
            ..KeyValue::default()
        };
        let spans = databases.chars().map(|name| Span {
            trace_id: vec![service.as_bytes()[0]; 16],
            span_id: vec![name as u8; 8],
            kind: 3,
            attributes: vec![
                attribute("db.system", "h2"),
                attribute("db.name", &name.to_string()),
            ],
            start_time_unix_nano: NOW - 1,
            end_time_unix_nano: NOW,
            ..Span::default()
        });
        let resource_spans = vec![ResourceSpans {
            resource: Some(Resource {
                attributes: vec![attribute("service.name", service)],
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: spans.collect(),
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }];
        let push = Push {
            tenant: TenantId::parse("acme").unwrap(),
            request: ExportTraceServiceRequest { resource_spans }
                .encode_to_vec()
                .into(),
            skip_metrics: false,
        };
        instance.push(&push).unwrap();
        let (aggregator, mut own) = (instance.aggregator(), BTreeSet::new());
        let (table, now_ms) = (aggregator.tables.edges.as_ref().unwrap(), NOW / 1_000_000);
        (aggregator.registry).increases(table, &Baseline::default(), now_ms as i64, |row| {
            if row.labels.get("client") == Some(service) {
                let server = row.labels.get("server").unwrap();
                own.extend(server.strip_prefix("h2/").map(str::to_owned));
            }
        });
        own.into_iter().collect()
    }

    /// Sends the first increments of a helper.
    fn meet(helper: &Instance, home: impl FnOnce(&Increments) -> HomeAnswer) {
        let (mut shared, mut increments) = (SharedTargets::default(), Increments::default());
        shared.offer(helper, Default::default(), &mut increments);
        shared.take(helper, &home(&increments));
    }

    #[test]
    fn new_helpers_do_not_raise_the_limit_on_databases() {
        let home = start(2);
        assert_eq!(call(&home, "web", "a"), "a");
        for databases in ["bc", "de"] {
            let helper = start(2);
            assert_eq!(call(&helper, "web", databases), databases);
            meet(&helper, |sent| exchange(&home, sent, HomeAnswer::default()));
            assert_eq!(call(&helper, "crm", "edcba"), "ab");
        }
        assert_eq!(call(&home, "crm", "edcba"), "ab");
    }

    #[test]
    fn new_rules_of_relabelling_find_room_and_leave_other_names_their_nodes() {
        let home = start(3);
        assert_eq!(call(&home, "web", "abcd"), "abc");
        let rule = serde_json::json!([{
            "source_labels": ["server"],
            "regex": "h2/[b-y]",
            "target_label": "server",
            "replacement": "h2/X",
        }]);
        let mut config = limited(3);
        config.processor.service_graphs.relabel_configs = serde_json::from_value(rule).unwrap();
        home.update(&Overrides::fixed(config));
        assert_eq!(call(&home, "crm", "bcdez1"), "Xz");
        assert_eq!(call(&home, "mail", "a1"), "a");
    }

    #[test]
    fn databases_in_use_keep_their_nodes_everywhere_when_a_limit_is_set() {
        let (home, helper) = (start(0), start(1));
        assert_eq!(call(&home, "web", "abc"), "abc");
        home.update(&Overrides::fixed(limited(1)));
        meet(&helper, |sent| exchange(&home, sent, HomeAnswer::default()));
        for generator in [home, helper] {
            assert_eq!(call(&generator, "crm", "abcd"), "abc");
        }
    }
}
