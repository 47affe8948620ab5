//! The small elements that several pages share: names, times, notices and parts of tables.

use std::time::{Duration, UNIX_EPOCH};

use api::services::{NodeKind, RequestStats, TimeRejections};
use api::tenants::MissingNode;
use maud::{Markup, Render, html};
use telemetry::Expected as _;

use crate::format::quantile;
use crate::frame::Frame;
use crate::links::Link;

/// The end of the year 9999, which is the latest time that can be written.
const END_MS: u64 = 253_402_300_800_000;

/// A column that a table can be sorted by: names from A to Z, numbers from the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    /// Its value of the query parameter `sort`.
    pub(crate) key: &'static str,
    /// The text of the header.
    title: &'static str,
    /// The explanation of an abbreviated title; empty if there is none.
    tooltip: &'static str,
}

impl Column {
    pub(crate) const fn new(key: &'static str, title: &'static str, tooltip: &'static str) -> Self {
        Self {
            key,
            title,
            tooltip,
        }
    }

    /// Renders the header: a link that sorts by this column. The script replaces the element `table` in
    /// place.
    pub(crate) fn head(&self, link: Link, sorted_by: &str, table: &str) -> Markup {
        let is_name = self.key == "name";
        let order = match (self.key == sorted_by, is_name) {
            (false, _) => None,
            (true, true) => Some("ascending"),
            (true, false) => Some("descending"),
        };
        let tooltip = (!self.tooltip.is_empty()).then_some(self.tooltip);
        html! {
            th scope="col" class=(if is_name { "" } else { "number" }) aria-sort=[order] {
                a href=(link.with("sort", self.key)) title=[tooltip] data-swap=(table) {
                    (self.title)
                    span.arrow aria-hidden="true" {
                        @match order { Some("ascending") => " ↑", Some(_) => " ↓", None => "" }
                    }
                }
            }
        }
    }
}

/// Renders a name that users chose in `<bdi>`, so that right-to-left text does not reorder its surroundings. Style
/// sheets shorten long names; the tooltip has all of it.
pub(crate) fn name(text: &str) -> Markup {
    // Longer tooltips are cut by browsers, and most names are short enough to be seen whole.
    let tooltip = (text.chars().count() > 40).then_some(text);
    html! {
        @if text.trim().is_empty() {
            span.dim { "(no name)" }
        } @else {
            bdi.name title=[tooltip] { (text) }
        }
    }
}

/// Returns a name for places without markup.
pub(crate) fn shown(name: &str) -> &str {
    match name.trim().is_empty() {
        true => "(no name)",
        false => name,
    }
}

/// Returns the name of a kind of node.
pub(crate) fn kind_text(kind: NodeKind) -> &'static str {
    match kind {
        NodeKind::Service => "service",
        NodeKind::Database => "database",
        NodeKind::Queue => "queue",
        NodeKind::External => "external",
    }
}

/// Renders the kind of a node that is not a service.
pub(crate) fn kind(kind: NodeKind) -> Markup {
    html! { @if kind != NodeKind::Service { " " span.tag { (kind_text(kind)) } } }
}

/// Renders a field with which the script filters the element `id` by name.
pub(crate) fn name_filter(id: &str) -> Markup {
    html! {
        label.filter.needs-script {
            span.hidden { "Filter by name" }
            input #filter type="search" placeholder="Filter by name" data-filter=(id)
                autocomplete="off" spellcheck="false";
        }
    }
}

/// Renders an entry of a list of facts.
pub(crate) fn fact(title: &str, value: impl Render) -> Markup {
    html! { div { dt { (title) } dd { (value) } } }
}

/// Renders the column headers for the rate, errors and durations of requests.
pub(crate) fn request_heads() -> Markup {
    html! {
        @for title in ["Requests", "Errors", "p50", "p95", "p99"] { th.number scope="col" { (title) } }
    }
}

/// Renders the cells of the last three of these columns.
pub(crate) fn quantile_cells(requests: &RequestStats) -> Markup {
    html! {
        td.number data-head="p50" { (quantile(requests.p50())) }
        td.number data-head="p95" { (quantile(requests.p95())) }
        td.number data-head="p99" { (quantile(requests.p99())) }
    }
}

/// A time of day in UTC, from milliseconds since the Unix epoch. The script adds the date and
/// the viewer's local time as a tooltip.
pub(crate) fn time_of_day(ms: i64) -> Markup {
    match rfc3339(ms) {
        Some(time) => html! { time datetime=(time) { (clock(&time)) " UTC" } },
        None => html! { "–" },
    }
}

/// Returns the same as text, without the zone; empty if the time cannot be written.
pub(crate) fn time_of_day_text(ms: i64) -> String {
    rfc3339(ms).map_or_else(String::new, |time| clock(&time).to_owned())
}

/// Renders a time with its date in UTC, as the history does.
pub(crate) fn date_and_time(ms: i64) -> Markup {
    crate::change_settings::history::date(rfc3339(ms).as_deref().unwrap_or("–"))
}

fn rfc3339(ms: i64) -> Option<String> {
    let ms = u64::try_from(ms).ok().filter(|ms| *ms < END_MS)?;
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(ms))?;
    Some(humantime::format_rfc3339_seconds(time).to_string())
}

fn clock(rfc3339: &str) -> &str {
    let (_, clock) = rfc3339.split_once('T').expected().unwrap_or_default();
    clock.trim_end_matches('Z')
}

/// Renders a notice that the page is partial, with the nodes that did not respond. If all did, the
/// element is empty, so that a refresh of the page can fill it.
pub(crate) fn partial_notice(frame: &Frame, missing: &[MissingNode]) -> Markup {
    html! { div #partial role="status" data-live { (missing_nodes(frame, missing)) } }
}

/// Renders the same for a part of a page, or nothing if all nodes responded.
pub(crate) fn missing_nodes(frame: &Frame, missing: &[MissingNode]) -> Markup {
    html! {
        @if !missing.is_empty() && frame.is_customer() {
            div.notice.wait { strong { "Partial result. " } "Some data is not available now, so numbers can be too low." }
        } @else if !missing.is_empty() {
            div.notice.wait {
                strong { "Partial result. " }
                @if missing.len() == 1 {
                    "One node did not answer, and its data is not included:"
                } @else {
                    (missing.len()) " nodes did not answer, and their data is not included:"
                }
                ul { @for node in missing { li { (name(&node.node)) ": " bdi { (node.why) } } } }
            }
        }
    }
}

/// Renders a notice for each kind of span that was rejected because of its time.
pub(crate) fn time_notices(frame: &Frame, rejections: &TimeRejections) -> Markup {
    html! {
        @if let Some(ms) = rejections.late_ms {
            p.notice.wait {
                strong { "Spans arrived too late, and are not counted. " }
                "The last one arrived at " (time_of_day(ms)) ", more than " (rejections.slack)
                " after or before its end. Check the queues and clocks of the clients"
                @if !frame.is_customer() {
                    ", or raise " code { "metrics_generator.ingestion_time_range_slack" } " in the overrides of this tenant"
                }
                "."
            }
        }
        @if let Some(ms) = rejections.without_time_ms {
            p.notice.wait {
                strong { "Spans have no time, and are not counted. " }
                "The last one arrived at " (time_of_day(ms)) ". A span needs an end time, or in \
                Zipkin's format a " code { "timestamp" } ". Check the instrumentation of the clients."
            }
        }
    }
}

/// Renders text with a button that copies it. `id` must be unique on the page.
pub(crate) fn copied(id: &str, text: &str) -> Markup {
    html! {
        div.copy {
            pre tabindex="0" { code #(id) { (text) } }
            button.needs-script type="button" data-copy=(id) { "Copy" }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_can_be_a_name() {
        let markup = name("<script>\"שלום\"").into_string();
        assert_eq!(
            markup,
            "<bdi class=\"name\">&lt;script&gt;&quot;שלום&quot;</bdi>"
        );
        assert!(name(" ").into_string().contains("(no name)"));
        let long = name(&"x".repeat(2_000)).into_string();
        assert!(
            long.starts_with("<bdi class=\"name\" title=\"xxx"),
            "{long}"
        );
    }

    #[test]
    fn partial_result_names_the_missing_nodes() {
        let missing = MissingNode {
            node: "generator-1".to_owned(),
            why: "no answer within <10 s>".to_owned(),
        };
        let notice = partial_notice(&Frame::default(), &[missing]).into_string();
        assert!(notice.contains("generator-1"), "{notice}");
        assert!(notice.contains("no answer within &lt;10 s&gt;"), "{notice}");
        assert!(
            !partial_notice(&Frame::default(), &[])
                .into_string()
                .contains("notice")
        );
    }

    #[test]
    fn time_has_its_date_for_the_script_and_its_zone_for_people() {
        let time = time_of_day(1_700_000_000_999).into_string();
        assert_eq!(
            time,
            "<time datetime=\"2023-11-14T22:13:20Z\">22:13:20 UTC</time>"
        );
        assert_eq!(time_of_day(-1).into_string(), "–");
        assert_eq!(time_of_day(i64::MAX).into_string(), "–");
    }
}
