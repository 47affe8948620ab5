//! The usage of the month, as a bar chart of the spans of each day.

use api::usage::{DayUsage, PlanPeriod, TenantUsageResponse};
use maud::{Markup, html};

use crate::format::{bytes, counted, exact};

/// Renders the section with its heading. The error is the reason why usage cannot be read.
pub(super) fn section(usage: &Result<TenantUsageResponse, String>) -> Markup {
    html! {
        h2 { "This month" }
        @match usage {
            Ok(month) => { (chart(month)) }
            Err(why) => { p.dim { "The chart is not available: " (why) "." } }
        }
    }
}

fn chart(month: &TenantUsageResponse) -> Markup {
    let dates: Vec<String> = (1..=31)
        .map(|day| format!("{}-{day:02}", month.month))
        .filter(|date| humantime::parse_rfc3339(&format!("{date}T00:00:00Z")).is_ok())
        .collect();
    let most = month
        .days
        .iter()
        .map(|day| day.usage.spans)
        .max()
        .unwrap_or(0);
    let bar = |day: &DayUsage| {
        let left = 10 * dates.iter().position(|date| *date == day.date).unwrap_or(0) + 1;
        let height = day.usage.spans.saturating_mul(100).div_ceil(most.max(1));
        html! {
            rect x=(left) y=(100 - height) width="8" height=(height) { title { (day.date) ": " (counted(day.usage.spans, "span")) @if let Some(plan) = &day.plan { ", plan " (plan) } } }
        }
    };
    html! {
        p {
            strong { (counted(month.usage.spans, "span")) } ", " (bytes(month.usage.bytes as f64))
            ", at most " (exact(month.usage.max_series)) " series, " (counted(month.usage.samples, "sample"))
            @if month.usage.native_buckets > 0 { " and " (counted(month.usage.native_buckets, "native bucket")) }
            ". "
            @if month.plans.len() > 1 { "Plans: " (PlanPeriod::describe(&month.plans)) ". " }
            @if month.suspended_days > 0 { "Suspended on " (counted(month.suspended_days, "day")) ". " }
            span.dim { (month.completeness.describe()) }
        }
        div.month-axis { span { "Spans per day (UTC)" } span { "highest: " (exact(most)) } }
        svg.month viewBox=(format!("0 0 {} 100", 10 * dates.len())) preserveAspectRatio="none" role="img" aria-label="Spans per day" {
            @for day in &month.days { (bar(day)) }
        }
        div.month-axis { @for date in dates.first().into_iter().chain(dates.last()) { span { (date) } } }
    }
}
