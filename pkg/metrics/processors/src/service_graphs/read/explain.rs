//! Explains how service graphs handle one span, rule by rule.

use otlp::Span;
use tenant_config::TenantConfig;

use super::half_edge::{HalfEdge, Role};
use super::span_links;
use crate::attributes::{KeySet, Values};
use crate::rule::{Rule, hex, shown};
use crate::service_graphs::names::targets::RawTargets;
use crate::service_graphs::{Outcome, ServiceGraphs};
use crate::span_filter::FilterMemo;
use crate::span_status::SpanStatus;

impl ServiceGraphs {
    /// Returns the result of each rule for a span, in the order in which they apply.
    pub fn explain(
        &self,
        config: &TenantConfig,
        span: &Span<'_>,
        values: Values<'_, '_>,
    ) -> Vec<Rule> {
        let mut scratch = Vec::new();
        let side = self.resource_side(values, &mut scratch);
        let outcome = self.process(
            // None of the rules below depends on whether the span has failed.
            (span, SpanStatus::default()),
            (values, KeySet::ALL),
            side,
            &mut scratch,
            &mut false,
            &mut FilterMemo::default(),
        );
        let settings = &config.processor.service_graphs;
        let role = |role: &str| Rule::new("kind", role.to_owned());
        let half = match outcome {
            Outcome::OtherKind => {
                return vec![role("spans of this kind are no side of a call: rejected")];
            }
            Outcome::Bridge(_) => {
                return vec![role(
                    "internal: no side of a call, but it can connect a client and a server",
                )];
            }
            Outcome::NoService => {
                let finding = "is missing: rejected";
                return vec![Rule::new("resource service.name", finding)];
            }
            Outcome::Half(half) | Outcome::Linked(half) => half,
        };
        let mut rules = vec![role(match (half.role, half.is_messaging) {
            (Role::Client, false) => "client: the calling side of an edge",
            (Role::Client, true) => "producer: the calling side of an edge",
            (Role::Server, false) => "server: the called side of an edge",
            (Role::Server, true) => "consumer: the called side of an edge",
            (Role::Internal, _) => "internal or none: a side of an edge to or from another service",
        })];
        if let Some(name) = self.service_name.shown(values) {
            rules.push(Rule::new("resource service.name", format!("is {name}")));
        }
        let policies = &settings.filter_policies;
        rules.extend(self.filter.explain(policies, span, values));
        if half.is_filtered {
            return rules;
        }
        let weight = self.multiplier.weight(span, values);
        rules.push(weight.explain(
            &settings.span_multiplier_key,
            settings.enable_tracestate_span_multiplier,
        ));
        for (key, dimension) in settings
            .dimensions
            .iter()
            .zip(&self.rules.labelling.dimensions)
        {
            let value = values.dimension(dimension.key).map(shown);
            let value = value.map_or("is missing".to_owned(), |value| format!("is {value}"));
            rules.push(Rule::new(format!("dimension {key}"), value));
        }
        if matches!(outcome, Outcome::Linked(_)) {
            let finding = "true: an edge from each span to which it has a link";
            rules.push(Rule::new("use_span_links", finding));
        }
        if matches!(span.kind, 3 | 5) && !settings.use_span_links && span_links::has_any(*span) {
            let finding = match span.kind {
                3 => "false: with true, its links are edges if it receives messages",
                _ => "false: with true, an edge from each span to which it has a link",
            };
            rules.push(Rule::new("use_span_links", finding));
        }
        rules.push(Rule::new("edge", key(&half)));
        self.explain_peer(&half, config, values, &mut rules);
        rules
    }

    /// Adds the name of the other side, which is used if that side sends no span.
    fn explain_peer(
        &self,
        half: &HalfEdge,
        config: &TenantConfig,
        values: Values<'_, '_>,
        rules: &mut Vec<Rule>,
    ) {
        let settings = &config.processor.service_graphs;
        if half.role == Role::Client && half.is_database {
            let waits = match settings.database_wait_for_server {
                true => "; the span waits for that of the database",
                false => ": the edge is complete",
            };
            let finding = format!("a call to a database{waits}");
            rules.push(Rule::new("database_name_attributes", finding));
        }
        if half.has_queue {
            let finding = self.peers.queue(values).map(shown).unwrap_or_default();
            let finding = format!("true: {finding} is the other side");
            rules.push(Rule::new("enable_messaging_system_nodes", finding));
        }
        if settings.count_unpaired_calls && !half.is_root && !half.is_database && !half.has_queue {
            rules.extend(self.explain_unpaired(half, values));
        } else if !self.rules.virtual_nodes.include(half.is_messaging) {
            rules.push(Rule::new("virtual_nodes", "this span gets no virtual node"));
        } else if half.is_root && self.rules.virtual_nodes == tenant_config::VirtualNodes::Connector
        {
            rules.push(Rule::new(
                "virtual_nodes",
                "connector: the client is \"user\"",
            ));
        } else if (half.role == Role::Client && !settings.count_unpaired_calls) || half.is_root {
            let peer = self.peer(half, values).map(shown);
            let keys = settings.peer_attributes.join(", ");
            let finding = match (peer, half.is_root) {
                (Some(peer), true) => format!("{keys}: {peer} is the client"),
                (None, true) => {
                    format!("none of {keys} names the caller: the client is \"user\"")
                }
                (Some(peer), false) => {
                    format!("{keys}: without a server span, the server is {peer}")
                }
                (None, false) => match self.peers.address(values) {
                    Some(address) => format!(
                        "the span has none of {keys}; with server.address in the list, it would \
                         name {}",
                        shown(address)
                    ),
                    None => format!("the span has none of {keys}"),
                },
            };
            rules.push(Rule::new("peer_attributes", finding));
        }
    }

    /// Says how a span counts if its counterpart does not arrive.
    fn explain_unpaired(&self, half: &HalfEdge, values: Values<'_, '_>) -> Option<Rule> {
        let finding = match (half.role, half.is_messaging) {
            (Role::Internal, _) => return None,
            (Role::Client, true) => {
                "without a consumer, it counts on the edge to its queue".to_owned()
            }
            (Role::Server, true) => {
                "without a producer, it counts on the edge from its queue".to_owned()
            }
            (Role::Server, false) => {
                "without its parent, it counts as a call from outside".to_owned()
            }
            (Role::Client, false) => {
                let peer = self.peer(half, values).map(shown);
                let targets = self.peers.targets(values).map(RawTargets::names);
                let targets: Vec<_> = peer
                    .into_iter()
                    .chain(targets.into_iter().flatten())
                    .collect();
                match targets.is_empty() {
                    true => "the span names no target, such as server.address".to_owned(),
                    false => format!(
                        "without a server span, the server is the service that earlier calls showed \
                         behind {}, or else an external node",
                        targets.join(" or ")
                    ),
                }
            }
        };
        Some(Rule::new(
            "count_unpaired_calls",
            format!("true: {finding}"),
        ))
    }
}

/// Describes which spans can be the other side of the call.
fn key(half: &HalfEdge) -> String {
    let trace = hex(&half.trace_id);
    let (span, parent) = (hex(&half.span_id), hex(&half.parent_span_id));
    match half.role {
        _ if half.is_root => format!("the root of trace {trace}: its client sends no spans"),
        Role::Client => format!("to a span in trace {trace} with the parent {span}"),
        Role::Server | Role::Internal => format!("from its parent {parent} in trace {trace}"),
    }
}
