//! The usage of a month, as a bar chart of the spans of each day.

use api::usage::{DayUsage, PlanPeriod, TenantUsageResponse};
use maud::{Markup, html};

use crate::format::{bytes, counted, exact};
use crate::tenants::tenant_link;

/// Renders the section with its heading. The error is the reason why usage cannot be read. `months` are those whose
/// usage is kept, the current one first.
pub(super) fn section(
    tenant: &str,
    usage: &Result<TenantUsageResponse, String>,
    months: &[String],
) -> Markup {
    let shown = usage.as_ref().ok().map(|it| &it.month);
    let place = months.iter().position(|month| Some(month) == shown);
    let earlier = place.and_then(|place| months.get(place + 1));
    let later = place.map_or(months.first(), |place| months.get(place.checked_sub(1)?));
    let link = |month: &str| tenant_link(tenant).with("month", month);
    html! {
        div.month-head {
            h2 { @match shown.filter(|_| later.is_some()) {
                Some(month) => { "Usage in " (month) }
                None if usage.is_ok() => "This month",
                None => "Usage",
            } }
            nav aria-label="Months" {
                @if let Some(month) = earlier { a #earlier-month href={ (link(month)) "#month" } rel="prev" { "← " (month) } }
                @if let Some(month) = later { a #later-month href={ (link(month)) "#month" } rel="next" { (month) " →" } }
            }
        }
        @match usage {
            Ok(month) if month.days.is_empty() && later.is_some() => { p.dim { "No usage is recorded for this month." } }
            Ok(month) => { (chart(month)) (days(month)) }
            Err(why) => { p.dim { "The chart is not available: " (why) "." } }
        }
    }
}

/// Renders the numbers of each day, because the tooltips of the chart need a mouse.
fn days(month: &TenantUsageResponse) -> Markup {
    html! { @if !month.days.is_empty() { details #days {
        summary { "Numbers of each day" }
        div.scroll { table.stacked {
            thead { tr { th scope="col" { "Day" } @for head in ["Spans", "Data", "Series", "Samples"] { th.number scope="col" { (head) } } } }
            tbody { @for day in &month.days { tr {
                th scope="row" { (day.date) @if day.is_suspended { " " span.tag { "suspended" } } }
                td.number data-head="Spans" { (exact(day.usage.spans)) }
                td.number data-head="Data" { (bytes(day.usage.bytes as f64)) }
                td.number data-head="Series" { (exact(day.usage.max_series)) }
                td.number data-head="Samples" { (exact(day.usage.samples)) }
            } } }
        } }
    } } }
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
