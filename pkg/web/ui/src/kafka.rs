//! The section about Kafka on the operator's page.

use api::kafka::KafkaResponse;
use maud::{Markup, html};

use crate::elements::name;
use crate::format::{counted, exact, period};

/// The number of partitions in the table.
const ROWS: usize = 10;

/// Renders the partitions with the most lag; nothing without a reader.
pub(crate) fn section(response: &KafkaResponse) -> Markup {
    let partitions = response.by_lag();
    html! { @if !response.readers.is_empty() {
        h2 { "Lag in Kafka" }
        p.summary {
            (counted(partitions.len() as u64 + response.empty_partitions(), "partition")) " on "
            (counted(response.readers.len() as u64, "node")) ". "
            @if partitions.len() > ROWS { "These have the most lag. " }
            a href="/api/v1/kafka" { "JSON" }
        }
        @if !partitions.is_empty() { div.scroll tabindex="0" role="region" aria-label="Lag in Kafka" { table.stacked {
            thead { tr {
                th scope="col" { "Partition" }
                th.number scope="col" { "Lag" }
                th.number scope="col" { "Records to count" }
                th scope="col" { "Node" }
                th scope="col" { "Waits for" }
            } }
            tbody { @for (node, lag) in partitions.iter().take(ROWS) { tr {
                th scope="row" { (name(&lag.topic)) "/" (lag.partition) }
                td.number data-head="Lag" { (period(lag.lag_seconds as f64)) }
                td.number data-head="Records" { (exact(lag.lag_records)) }
                td data-head="Node" { (name(node)) }
                td.values data-head="Waits for" { bdi { (lag.delay.as_deref().unwrap_or("–")) } }
            } } }
        } } }
    } }
}
