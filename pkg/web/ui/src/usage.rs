//! The table of all tenants' usage in a month.

use std::cmp::Reverse;

use api::usage::{PlanPeriod, TenantUsage, Usage, UsageResponse};
use maud::{Markup, html};

use crate::elements::{Column, name};
use crate::format::{counted, exact};
use crate::frame::{Frame, Page};
use crate::links::Link;

/// The path of the page.
pub const PATH: &str = "/usage";

/// The number of tenants on a page.
const PAGE_SIZE: usize = 100;

/// The id of the element that a new sort order replaces. It includes the form, which keeps the order.
const REPORT: &str = "usage";

const NAME: Column = Column::new("name", "Tenant", "");
const NUMBERS: [Column; 6] = [
    Column::new("spans", "Spans", ""),
    Column::new("bytes", "Bytes", ""),
    Column::new("series", "Most series", ""),
    Column::new("samples", "Samples", "Without those of native histograms"),
    Column::new(
        "native_buckets",
        "Native buckets",
        "Buckets with counts in the samples of native histograms",
    ),
    Column::new(
        "suspended_days",
        "Suspended days",
        "Days at whose end the tenant was suspended",
    ),
];

/// The number of these columns that come before the plan, as in CSV.
const BEFORE_PLAN: usize = 3;

/// The part of a report that the page shows.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// `spans`, `bytes`, `series`, `samples`, `native_buckets` or `suspended_days`; anything else is `name`.
    pub sort: String,
    /// The number of the page, from 1. The nearest one is shown if it does not exist.
    pub page: usize,
    /// Whether the report has the customers without spans.
    pub include_idle: bool,
    /// The months to choose from, newest first.
    pub months: Vec<String>,
}

/// Renders the usage of a month.
pub fn page(frame: &Frame, report: &UsageResponse, view: &View) -> String {
    let month = &report.month;
    let title = format!("Usage in {month}");
    let link = |path| {
        Link::to(path)
            .with("month", month)
            .with_some("include_idle", view.include_idle.then_some("true"))
    };
    let column = NUMBERS
        .iter()
        .enumerate()
        .find(|(_, it)| it.key == view.sort);
    let sort = column.map_or(NAME.key, |(_, it)| it.key);
    let mut rows = Vec::from_iter(&report.tenants);
    if let Some((index, _)) = column {
        // The sort is stable, so equal numbers stay in the order of their ids on all pages.
        rows.sort_by_key(|it| Reverse(numbers(it.usage, it.suspended_days).get(index).copied()));
    }
    let pages = rows.len().div_ceil(PAGE_SIZE).max(1);
    let page = view.page.clamp(1, pages);
    let to_page = |page: usize| {
        link(PATH)
            .with("sort", sort)
            .with("page", &page.to_string())
    };
    let content = html! {
        p.up { a href=(Page::Tenants.path()) { "Tenants" } }
        h1 { (title) }
        div #(REPORT) {
            (form(month, sort, view))
            p.notice.fine[report.completeness.is_final] { (report.completeness.describe()) }
            @for missing in &report.missing { p.notice.wait { (missing.describe()) } }
            @if let Some(shown) = rows.chunks(PAGE_SIZE).nth(page - 1) {
                p {
                    "Download all rows as " a href=(link("/api/v1/usage.csv")) { "CSV" } " or "
                    a href=(link("/api/v1/usage")) { "JSON" } "."
                }
                (table(report, shown, &link(PATH), sort))
                @if pages > 1 { p {
                    @if page > 1 { a href=(to_page(page - 1)) rel="prev" { "Previous page" } " · " }
                    "Page " (page) " of " (pages)
                    @if page < pages { " · " a href=(to_page(page + 1)) rel="next" { "Next page" } }
                } }
            } @else {
                p { "No usage is stored for this month." }
            }
        }
    };
    frame.page(Page::Tenants, &title, None, &content)
}

fn form(month: &str, sort: &str, view: &View) -> Markup {
    html! {
        form.change action=(PATH) {
            input type="hidden" name="sort" value=(sort);
            div.fields {
                label.field { "Month (UTC)" select name="month" {
                    @for other in &view.months { option selected[other == month] { (other) } }
                    @if !view.months.iter().any(|it| it == month) { option selected { (month) } }
                } }
                label.field { "Customers" select name="include_idle" {
                    option value="false" { "With usage" }
                    option value="true" selected[view.include_idle] { "Also without spans" }
                } }
                button { "Show" }
            }
        }
    }
}

fn table(report: &UsageResponse, rows: &[&TenantUsage], link: &Link, sort: &str) -> Markup {
    let head = |column: Column| column.head(link.clone(), sort, REPORT);
    let suspended_days = report.tenants.iter().map(|it| it.suspended_days).sum();
    let total = numbers(report.total, suspended_days)
        .map(|it| html! { td.number { strong { (exact(it)) } } });
    html! {
        div.scroll { table {
            caption.hidden { "Usage and plans of each tenant" }
            thead { tr { (head(NAME)) (cells(&NUMBERS.map(&head), &html! { th scope="col" { "Plan" } })) } }
            tbody {
                tr {
                    th scope="row" { strong { "Total of " (counted(report.tenants.len() as u64, "tenant")) } }
                    (cells(&total, &html! { td {} }))
                }
                @for row in rows { (tenant_row(row)) }
            }
        } }
    }
}

fn tenant_row(row: &TenantUsage) -> Markup {
    let numbers =
        numbers(row.usage, row.suspended_days).map(|it| html! { td.number { (exact(it)) } });
    let plan = html! { td { @if row.plans.is_empty() { "–" } @else { (PlanPeriod::describe(&row.plans)) } } };
    html! { tr { th scope="row" { (name(&row.tenant)) } (cells(&numbers, &plan)) } }
}

/// Renders the cells of a row in the order of the columns.
fn cells(numbers: &[Markup], plan: &Markup) -> Markup {
    html! {
        @for (index, cell) in numbers.iter().enumerate() {
            @if index == BEFORE_PLAN { (plan) }
            (cell)
        }
    }
}

fn numbers(usage: Usage, suspended_days: u64) -> [u64; 6] {
    [
        usage.spans,
        usage.bytes,
        usage.max_series,
        usage.samples,
        usage.native_buckets,
        suspended_days,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_page_has_the_smallest_tenant_and_the_total_of_all() {
        let tenants = Vec::from_iter((0..=100).map(|spans| TenantUsage {
            tenant: format!("customer-{spans:03}"),
            usage: Usage {
                spans,
                samples: 2 * spans,
                native_buckets: 3 * spans,
                ..Usage::default()
            },
            plans: Vec::new(),
            suspended_days: 7,
        }));
        let report = UsageResponse {
            month: "2026-01".to_owned(),
            total: Usage::total(&tenants),
            tenants,
            ..UsageResponse::default()
        };
        let view = View {
            sort: "spans".to_owned(),
            page: usize::MAX,
            include_idle: true,
            months: vec!["2025-12".to_owned()],
        };
        let page = page(&Frame::default(), &report, &view).replace("&amp;", "&");
        for part in [
            "customer-000",
            ">5,050<",
            r#"<td></td><td class="number"><strong>10,100</strong></td><td class="number"><strong>15,150<"#,
            ">7</td></tr>",
            ">707</strong></td></tr>",
            "Page 2 of 2",
            "<option>2025-12<",
            "/usage?month=2026-01&include_idle=true&sort=spans&page=1",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!page.contains("customer-001") && !page.contains("Next page"));
    }
}
