//! The contents of a spool as text: a table of tenants and a table of their destinations.

use super::{DestinationNames, Tenants};
use crate::text_table::{Table, size, time};

/// Formats both tables, or a message if they would be empty.
pub(super) fn text(tenants: &Tenants, names: DestinationNames<'_>) -> String {
    if tenants.is_empty() {
        return "The spool is empty.\n".to_owned();
    }
    let mut text = Table::of(tenants)
        .left("TENANT", |(tenant, _)| tenant)
        .right("SEGMENTS", |(_, it)| it.segments)
        .right("SIZE", |(_, it)| size(it.bytes))
        .right("SAMPLES", |(_, it)| it.samples)
        .left("OLDEST", |(_, it)| time(it.oldest_ms))
        .left("NEWEST", |(_, it)| time(it.newest_ms))
        .right("LOST", |(_, it)| it.missing)
        .right("UNREADABLE", |(_, it)| it.unreadable_files)
        .text();
    if tenants.iter().all(|(_, it)| it.destinations.is_empty()) {
        return text + "\nThe spool has no record of an attempt to send these samples.\n";
    }
    let destinations = tenants
        .iter()
        .flat_map(|(tenant, spooled)| spooled.destinations.iter().map(move |it| (tenant, it)));
    Table::of(destinations)
        .left("TENANT", |(tenant, _)| tenant)
        .left("DESTINATION", |(_, it)| names.of(it.key))
        .right("PENDING", |(_, it)| it.pending)
        .left("SINCE", |(_, it)| time(it.oldest_pending_ms))
        .left("DELIVERED UP TO", |(_, it)| time(it.delivered_ms))
        .right("SHARDS", |(_, it)| it.shards)
        .append_to(&mut text);
    text
}
