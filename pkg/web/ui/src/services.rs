//! The table of services.

use api::services::{ServiceSummary, ServicesResponse};
use maud::{Markup, html};

use crate::chart::{p95_sparkline, sparkline};
use crate::elements::{Column, kind, name, name_filter, partial_notice, time_notices, time_of_day};
use crate::format::{counted, error_ratio, percent, period, quantile, rate};
use crate::frame::{Frame, Page};
use crate::health::Health;
use crate::map;
use crate::same_requests::aligned;

const REFRESH_SECONDS: u32 = 10;
/// The id of the element that a new sort order replaces.
const TABLE: &str = "services";

const COLUMNS: [Column; 6] = [
    Column::new("name", "Service", ""),
    Column::new("rate", "Requests", "Requests per second"),
    Column::new("errors", "Errors", "Share of requests that failed"),
    Column::new("p95", "p95", "95 % of requests took at most this long"),
    Column::new("p50", "p50", "Half of the requests took at most this long"),
    Column::new("p99", "p99", "99 % of requests took at most this long"),
];

/// Renders the table of services. `sort` is `name`, `rate`, `errors`, `p50`, `p95` or `p99`;
/// anything else is `name`.
pub fn page(frame: &Frame, response: &ServicesResponse, sort: &str) -> String {
    let response = &aligned(response);
    let known = COLUMNS.iter().find(|column| column.key == sort);
    let sort = known.map_or("name", |column| column.key);
    let content = html! {
        (partial_notice(frame, &response.missing))
        div.title {
            h1 { "Services" }
            (name_filter(TABLE))
        }
        (crate::environments::choice(frame, Page::Services, &response.verdict))
        div #(TABLE) data-live {
            (time_notices(frame, &response.time_rejections))
            @if response.services.is_empty() { (nothing(frame, response)) }
            @else { (summary(frame, response)) (table(frame, response, sort)) }
        }
    };
    frame.page(Page::Services, "Services", Some(REFRESH_SECONDS), &content)
}

/// Renders the reason why there are no services.
fn nothing(frame: &Frame, response: &ServicesResponse) -> Markup {
    html! {
        @if !response.has_spans {
            p.notice { "No spans have arrived yet. " a href=(frame.link("/send")) { "Send traces" } "." }
        } @else if frame.environment.is_some() {
            p.notice { "This environment has no series." }
        } @else if response.time_rejections.is_empty() {
            p.notice { "Spans have arrived. Their services appear with the next update, within 15 seconds." }
        }
    }
}

/// Renders the number of services, and the verdict.
fn summary(frame: &Frame, response: &ServicesResponse) -> Markup {
    let link = |environment: Option<&str>, service: &str| {
        frame.link_in(environment, "/service").with("name", service)
    };
    html! {
        p.summary {
            span data-count="services" { (counted(response.services.len() as u64, "service")) }
            @if let Some(until) = response.until_ms {
                " over the last " (period(response.period_seconds)) ", until " (time_of_day(until))
            }
            @if response.left_out > 0 {
                ". " (response.left_out) " more are not listed: the history is full"
            }
            "."
        }
        p.map-state { (map::problems::line(frame, response, link)) }
    }
}

fn table(frame: &Frame, response: &ServicesResponse, sort: &str) -> Markup {
    let link = frame.link(Page::Services.path());
    html! {
        div.scroll {
            table.services.stacked {
                caption.hidden { "Requests, errors and durations of each service, with the last hour" }
                thead { tr { @for column in COLUMNS { (column.head(link.clone(), sort, TABLE)) } } }
                tbody { @for service in sorted(&response.services, sort) { (row(frame, service, response.period_seconds)) } }
            }
        }
    }
}

fn row(frame: &Frame, service: &ServiceSummary, period_seconds: f64) -> Markup {
    let (requests, history) = (&service.requests, &service.history);
    let errors = Health::of(requests, period_seconds).text_class();
    let after_namespace = service.name.strip_prefix(&service.namespace);
    let is_in_name = after_namespace.is_some_and(|it| it.starts_with(api::namespaces::SEPARATOR));
    html! {
        tr data-name=(service.name) {
            th scope="row" {
                a href=(frame.link("/service").with("name", &service.name)) { (name(&service.name)) }
                (kind(service.kind))
                @if !service.namespace.is_empty() && !is_in_name { " " span.namespace title="Namespace" { (name(&service.namespace)) } }
            }
            td.number data-head="Requests" {
                (sparkline(&history.per_second, rate)) span { (rate(requests.per_second)) }
            }
            td.number.errors data-head="Errors" {
                (sparkline(&history.errors_per_second, rate)) span class=[errors] { (percent(error_ratio(requests))) }
            }
            td.number data-head="p95" {
                (p95_sparkline(history))
                span { (quantile(requests.p95())) }
            }
            td.number data-head="p50" { (quantile(requests.p50())) }
            td.number data-head="p99" { (quantile(requests.p99())) }
        }
    }
}

/// Returns the services in the order of a column, and by name if the values are equal.
fn sorted<'a>(services: &'a [ServiceSummary], sort: &str) -> Vec<&'a ServiceSummary> {
    let key = |service: &ServiceSummary| {
        let requests = &service.requests;
        let seconds = match sort {
            "rate" => Some(requests.per_second),
            "errors" => Some(error_ratio(requests)),
            "p50" => requests.p50_seconds,
            "p95" => requests.p95_seconds,
            "p99" => requests.p99_seconds,
            _ => None,
        };
        seconds.unwrap_or(-1.0)
    };
    let mut sorted: Vec<_> = services.iter().collect();
    sorted.sort_by(|a, b| key(b).total_cmp(&key(a)).then_with(|| a.name.cmp(&b.name)));
    sorted
}

#[cfg(test)]
mod tests {
    use api::services::RequestStats;

    use super::*;

    fn service(name: &str, per_second: f64, errors: f64, p95: Option<f64>) -> ServiceSummary {
        ServiceSummary {
            name: name.to_owned(),
            requests: RequestStats {
                per_second,
                errors_per_second: errors,
                p95_seconds: p95,
                ..RequestStats::default()
            },
            ..ServiceSummary::default()
        }
    }

    #[test]
    fn each_column_has_its_order() {
        let services = [
            service("b", 10.0, 0.5, Some(0.2)),
            service("a", 1.0, 0.5, None),
            service("c", 100.0, 0.0, Some(0.3)),
        ];
        let order = |sort: &str| {
            let sorted = sorted(&services, sort);
            sorted.iter().map(|of| of.name.as_str()).collect::<String>()
        };
        assert_eq!(
            ["name", "rate", "errors", "p95"].map(order),
            ["abc", "cba", "abc", "cba"]
        );
    }

    #[test]
    fn verdict_links_to_the_service_and_text_is_escaped() {
        let mut response = ServicesResponse {
            services: vec![
                service("cart", 10.0, 1.0, None),
                service("<script>", 10.0, 5.0, None),
                service("fine", 10.0, 0.01, None),
            ],
            period_seconds: 60.0,
            ..ServicesResponse::default()
        };
        response.verdict.problems.push(api::problems::Problem {
            service: "<script>".to_owned(),
            environment: Some("staging".to_owned()),
            ..Default::default()
        });
        let page = page(&Frame::default(), &response, "errors");
        assert!(!page.contains("<script>\""), "{page}");
        let failing = page.split("Failing: ").nth(1).unwrap();
        let failing = failing.split("</p>").next().unwrap();
        assert!(
            failing.contains("&lt;script&gt;</bdi></a> in "),
            "{failing}"
        );
        assert!(
            failing.contains("/service?environment=staging&amp;name=") && !failing.contains("cart"),
            "{failing}"
        );
        assert!(
            page.contains("aria-sort=\"descending\"><a href=\"/services?sort=errors\""),
            "{page}"
        );
    }

    #[test]
    fn empty_table_says_what_to_do() {
        let mut response = ServicesResponse::default();
        let before = page(&Frame::default(), &response, "");
        response.has_spans = true;
        let waiting = page(&Frame::default(), &response, "");
        assert!(before.contains("href=\"/send\">Send traces"), "{before}");
        assert!(waiting.contains("with the next update"), "{waiting}");
    }
}
