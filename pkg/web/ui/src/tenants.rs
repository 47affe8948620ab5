//! The table of tenants.

use std::collections::BTreeSet;

use api::accounts::TenantState;
use api::condition::{DeliveryState, LimitState, LimitUse};
use api::tenants::{RemoteWriteSummary, TenantResponse, TenantsResponse};
use maud::{Markup, html};

use crate::account;
use crate::chart::bar;
use crate::elements::{Column, name, partial_notice};
use crate::format::{bytes, count, counted, exact, period, rate};
use crate::frame::{Frame, Page};
use crate::links::Link;

const REFRESH_SECONDS: u32 = 10;
/// The id of the element that a new sort order replaces.
const TABLE: &str = "tenants";
/// The stages before processors. Spans that they discard are in no series.
const BEFORE_PROCESSORS: [&str; 2] = ["distributor", "all"];

const NAME: Column = Column::new("name", "Tenant", "");
const SERIES: Column = Column::new("series", "Series", "Active series, and their limit");
const RATE: Column = Column::new("rate", "Spans", "Spans per second");
const DISCARDS: Column = Column::new(
    "discards",
    "Discarded",
    "Spans that no processor saw, since the start",
);
const LAG: Column = Column::new(
    "lag",
    "Remote write",
    "Age of the oldest sample that a destination has yet to accept",
);

/// The query of the list, as for `/api/v1/tenants`, and what the viewer can do.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// `name`, `series`, `rate`, `lag` or `discards`; anything else is `name`.
    pub sort: String,
    /// A part of the id, or the name of a plan.
    pub search: String,
    /// The only state to list.
    pub state: Option<TenantState>,
    /// Whether accounts and usage are stored.
    pub has_store: bool,
}

/// Renders the table of tenants.
pub fn page(frame: &Frame, response: &TenantsResponse, view: &View) -> String {
    let columns = [NAME, SERIES, RATE, DISCARDS, LAG];
    let known = columns.iter().find(|column| column.key == view.sort);
    let sort = known.map_or(NAME.key, |column| column.key);
    let search = Some(view.search.as_str()).filter(|text| !text.is_empty());
    let all = frame.link(Page::Tenants.path());
    let list = all
        .clone()
        .with_some("search", search)
        .with_some("state", view.state.map(TenantState::name));
    let content = html! {
        (partial_notice(frame, &response.missing))
        div.title {
            h1 { "Tenants" }
            form.filter role="search" action=(Page::Tenants.path()) {
                input type="hidden" name="sort" value=(sort);
                @if let Some(state) = view.state { input type="hidden" name="state" value=(state.name()); }
                input #filter type="search" name="search" value=(view.search) aria-label="Search by id or plan"
                    placeholder="Search by id or plan" autocomplete="off"
                    autocapitalize="none" spellcheck="false";
            }
        }
        @if frame.has_tenants { p {
            "Show " a href=(all) { "current" }
            @for state in [TenantState::Suspended, TenantState::Deleted] {
                ", " a href=(all.clone().with("state", state.name())) { (state.name()) }
            }
            "."
            @if view.has_store && !frame.is_read_only { " " a href=(account::PATH) { "Create a tenant" } "." }
            @if view.has_store { " " a href=(crate::usage::PATH) { "Usage by month" } "." }
            @if view.has_store { " " a href=(crate::changes::PATH) { "Recent changes" } "." }
        } }
        div #(TABLE) data-live {
            @if response.tenants.is_empty() && (search.is_some() || view.state.is_some()) {
                p.notice { "No tenant matches." }
            } @else if response.tenants.is_empty() {
                p.notice {
                    "No tenant has sent spans since the start. "
                    a href=(frame.link(Page::Send.path())) { "Send traces" } "."
                }
            } @else {
                p.summary {
                    span { (counted(response.tenants.len() as u64, "tenant")) }
                    @if response.next.is_some() { " on this page, " (exact(response.total)) " in all" }
                    "."
                }
                (table(&list, response, sort))
                @if let Some(next) = &response.next {
                    p { a href=(list.clone().with("sort", sort).with("after", next)) rel="next" { "Next page" } }
                }
            }
        }
    };
    frame.page(Page::Tenants, "Tenants", Some(REFRESH_SECONDS), &content)
}

/// The page of one tenant.
pub(crate) fn tenant_link(tenant: &str) -> Link {
    Link::to("/tenant").with("tenant", tenant)
}

fn table(list: &Link, response: &TenantsResponse, sort: &str) -> Markup {
    let head = |column: Column| column.head(list.clone(), sort, TABLE);
    html! {
        div.scroll { table.stacked {
            caption.hidden { "Series, limits, spans and remote write of each tenant" }
            thead { tr {
                (head(NAME)) th scope="col" { "Plan" } th scope="col" { "State" } (head(SERIES))
                th.number scope="col" title="Series that there would be without limits" { "Demand" }
                (head(RATE)) (head(DISCARDS)) (head(LAG))
            } }
            tbody { @for tenant in &response.tenants { (row(tenant)) } }
        } }
    }
}

fn row(tenant: &TenantResponse) -> Markup {
    let discards = tenant.discards.iter();
    let unseen = discards.filter(|of| BEFORE_PROCESSORS.contains(&of.stage.as_str()));
    let unseen: u64 = unseen.map(|of| of.spans).sum();
    let limits = tenant.condition.iter().flat_map(|it| &it.limits);
    let series = limits.clone().find(|it| it.setting == LimitUse::SERIES);
    let reached =
        limits.filter(|it| it.setting != LimitUse::SERIES && it.state == LimitState::Reached);
    let harmful = tenant.condition.iter().flat_map(|it| &it.harmful_rules);
    let effects: BTreeSet<_> = harmful.map(|it| it.effect).collect();
    html! {
        tr data-name=(tenant.tenant) {
            th scope="row" {
                a href=(tenant_link(&tenant.tenant)) { (name(&tenant.tenant)) }
                @if tenant.processors.is_empty() { " " span.tag { "no processors" } }
            }
            td data-head="Plan" { (tenant.plan.as_deref().unwrap_or("–")) }
            td data-head="State" {
                (account::state(tenant.state))
                @for effect in effects { " " span.tag.bad { (effect.title()) } }
                @for limit in reached { " " span.tag.bad { (limit.title) ": at the limit" } }
            }
            td.number data-head="Series" { @if let Some(series) = series { (level(series)) } }
            td.number data-head="Demand" {
                @if tenant.series.demand > tenant.series.active { (count(tenant.series.demand as f64)) }
                @else { span.dim { "–" } }
            }
            td.number data-head="Spans" { (rate(tenant.spans.per_second)) }
            td.number data-head="Discarded" { (count(unseen as f64)) }
            td.number data-head="Remote write" { (delivery(tenant)) }
        }
    }
}

/// Renders the use of a limit. The state is also given in words.
pub(crate) fn level(level: &LimitUse) -> Markup {
    let number = |number: u64| {
        if level.is_bytes {
            bytes(number as f64)
        } else {
            exact(number)
        }
    };
    let class = if level.state == LimitState::Within {
        ""
    } else {
        "bad"
    };
    html! {
        @if level.state == LimitState::Reached { span.tag.bad { "at the limit" } " " }
        @if level.state == LimitState::Near { span.tag { "near the limit" } " " }
        @match (level.used, level.limit) {
            (Some(used), Some(limit)) => {
                span { (number(used)) " of " (number(limit)) }
                (bar(used as f64 / limit.max(1) as f64, class))
                @if level.state == LimitState::Reached && used < limit && level.setting.starts_with("metrics_generator.max_active_") {
                    small.reserved { "The rest is kept for overflow series and other services." }
                }
            }
            (None, Some(limit)) => { span { "at most " (number(limit)) } }
            (used, None) => { span { (number(used.unwrap_or(0))) } span.no-limit { "no limit" } }
        }
    }
}

/// Renders the state of a tenant's delivery.
pub(crate) fn delivery(tenant: &TenantResponse) -> Markup {
    let state = tenant
        .condition
        .as_ref()
        .map(|it| it.delivery)
        .unwrap_or_default();
    let lag = tenant.remote_write.as_ref().map_or(0.0, longest_lag);
    html! {
        @if state > DeliveryState::UpToDate {
            span.tag.bad { (state.text()) }
            @if lag >= 1.0 { " " (period(lag)) " behind" }
        } @else { (state.text()) }
    }
}

fn longest_lag(remote_write: &RemoteWriteSummary) -> f64 {
    let destinations = remote_write.destinations.iter();
    let lags = destinations.map(|destination| destination.lag_seconds);
    lags.fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use api::condition::TenantCondition;
    use api::tenants::{CountAndLimit, DestinationSummary, DiscardedSpans};

    use super::*;

    fn tenant() -> TenantResponse {
        let discarded = |stage: &str, spans| DiscardedSpans {
            stage: stage.to_owned(),
            reason: "unpaired".to_owned(),
            spans,
        };
        let destination = |lag_seconds, failures| DestinationSummary {
            lag_seconds,
            failures,
            ..DestinationSummary::default()
        };
        TenantResponse {
            tenant: "acme".to_owned(),
            condition: Some(TenantCondition {
                limits: vec![LimitUse {
                    setting: LimitUse::SERIES.to_owned(),
                    used: Some(1_000),
                    limit: Some(1_000),
                    state: LimitState::Reached,
                    ..LimitUse::default()
                }],
                delivery: DeliveryState::Failing,
                ..TenantCondition::default()
            }),
            series: CountAndLimit {
                active: 1_000,
                limit: 1_000,
                demand: 4_300,
            },
            discards: vec![
                discarded("distributor", 3),
                discarded("all", 4),
                discarded("service-graphs", 100),
            ],
            remote_write: Some(RemoteWriteSummary {
                destinations: vec![destination(0.2, 0), destination(300.0, 2)],
                ..RemoteWriteSummary::default()
            }),
            ..TenantResponse::default()
        }
    }

    #[test]
    fn row_has_the_worst_of_a_tenant_in_words() {
        let row = row(&tenant()).into_string();
        assert!(
            row.contains(">at the limit<") && row.contains("1,000 of 1,000"),
            "{row}"
        );
        assert!(row.contains(">4.3k<"), "{row}");
        // Spans that one processor does not count are in the series of others.
        assert!(row.contains("data-head=\"Discarded\">7<"), "{row}");
        assert!(
            row.contains("failing") && row.contains("5 min behind"),
            "{row}"
        );
    }

    #[test]
    fn row_names_other_reached_limits() {
        let mut tenant = tenant();
        tenant.condition.as_mut().unwrap().limits.push(LimitUse {
            title: "Data per second".to_owned(),
            state: LimitState::Reached,
            ..LimitUse::default()
        });
        let row = row(&tenant).into_string();
        assert!(row.contains("Data per second: at the limit"), "{row}");
    }

    #[test]
    fn next_page_keeps_the_order() {
        let response = TenantsResponse {
            total: 14,
            tenants: vec![tenant()],
            next: Some("437:globex".to_owned()),
            ..TenantsResponse::default()
        };
        let page = page(
            &Frame::default(),
            &response,
            &View {
                sort: "series".to_owned(),
                ..View::default()
            },
        );
        assert!(
            page.contains("1 tenant</span> on this page, 14 in all"),
            "{page}"
        );
        assert!(
            page.contains("href=\"/tenants?sort=series&amp;after=437%3Aglobex\""),
            "{page}"
        );
    }
}
