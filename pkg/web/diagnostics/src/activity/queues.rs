//! Finds the queues in the edges of messages. No label says which side of such an edge is a queue, but only the sides
//! with spans have durations.

use std::collections::HashSet;

use registry::{Baseline, TableId};

use super::edge_failures::Edges;
use super::registry_reader::{EdgeColumns, OVERFLOW, name_in};
use crate::TenantSeries;

/// The `connection_type` of edges to a queue, from a queue, and from a producer to a consumer.
pub(super) const MESSAGE: &str = "messaging_system";

/// Returns the names in the `edges` of messages that are neither a producer nor a consumer. `table` has their series.
pub(super) fn find_queues(
    source: TenantSeries<'_>,
    table: &TableId,
    edges: &Edges,
    has_span_metrics: impl Fn(&str) -> bool,
    now_ms: i64,
) -> HashSet<String> {
    let messages = edges
        .iter()
        .filter(|(_, types)| types.contains_key(MESSAGE));
    let mut names: HashSet<String> = messages
        .flat_map(|((client, server), _)| [client, server])
        .filter(|name| *name != OVERFLOW && !has_span_metrics(name))
        .cloned()
        .collect();
    if names.is_empty() {
        return names;
    }
    let columns = EdgeColumns::of(table.schema());
    let observes_absent_side = source.config.processor.service_graphs.observe_absent_side;
    // The totals, so that an idle queue stays a queue.
    let totals = Baseline::default();
    source.registry.increases(table, &totals, now_ms, |row| {
        if row.labels.get("connection_type") != Some(MESSAGE) {
            return;
        }
        let is_measured = |histogram| match observes_absent_side {
            true => row.sum(histogram) > 0.0,
            false => row.count(histogram) > 0.0,
        };
        let sides = [columns.client_seconds, columns.server_seconds];
        let have_spans = match sides.map(|histogram| histogram.map(is_measured)) {
            [Some(client), Some(server)] if client || server => [client, server],
            // Without durations, only span metrics can show that a name is no service.
            _ => [source.spans.is_none(); 2],
        };
        for (side, has_spans) in ["client", "server"].into_iter().zip(have_spans) {
            if has_spans {
                names.remove(name_in(&row, side));
            }
        }
    });
    names
}
