//! Prepared TraceQL queries about the services of a tenant, for links and as examples.

use api::namespaces::{ATTRIBUTE, SEPARATOR};
use api::requests::REQUESTS;
use api::services::{EdgeSummary, NodeKind, RequestStats, ServicesResponse};

/// The duration of a slow request if a service has no histogram, in seconds.
const SLOW_SECONDS: f64 = 0.5;

/// The connection type of calls to databases.
const DATABASE: &str = "database";

/// The most slashes in the name of a service that are tried as the end of its namespace.
const MAX_SEPARATORS: usize = 3;

/// Characters that end the name of an attribute in a query, besides white space.
const NAME_ENDS: &str = "{}()=~!<>&|^,\"`\\";

/// The condition for failed spans in a prepared query.
const FAILED: &str = "status = error";

/// The comment at the end of a query in which the page `/query` replaces [`FAILED`] by the tenant's whole condition.
/// That one is too long for each row of a table, and depends on the attributes of the stored spans.
const ALL_FAILURES: &str = " // corrected by status codes and rules";

/// A query with a title that says what it finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedQuery {
    /// What it finds.
    pub title: String,
    /// The query.
    pub query: String,
}

impl PreparedQuery {
    fn new(title: impl Into<String>, query: impl Into<String>) -> Self {
        Self {
            title: title.into(),
            query: query.into(),
        }
    }
}

/// The query of the page without one: all spans of each service.
pub const DEFAULT: &str = "{ } | rate() by (resource.service.name)";

/// Writes text as a string of a query.
pub fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for char in text.chars() {
        match char {
            '"' | '\\' => quoted.extend(['\\', char]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    quoted
}

/// Returns an attribute as a query names it, such as `span.http.route`.
pub fn attribute(scope: &str, key: &str) -> String {
    let is_plain = !key.is_empty()
        && !key.contains(|char: char| char.is_whitespace() || NAME_ENDS.contains(char));
    match is_plain {
        true => format!("{scope}.{key}"),
        false => format!("{scope}.{}", quoted(key)),
    }
}

/// Returns a regular expression that matches exactly this text.
pub fn escaped(text: &str) -> String {
    let escape = |char| r"\.+*?()|[]{}^$".contains(char).then_some('\\');
    text.chars()
        .flat_map(|char| escape(char).into_iter().chain([char]))
        .collect()
}

/// Returns the condition for the spans of a service. With `separate_namespaces`, its name can begin with a namespace.
pub fn of_service(service: &str) -> String {
    let named = |name| format!("resource.service.name = {}", quoted(name));
    let others = Vec::from_iter(readings(service).map(|(namespace, name)| {
        format!(
            "(resource.{ATTRIBUTE} = {} && {})",
            quoted(namespace),
            named(name)
        )
    }));
    match others.is_empty() {
        true => named(service),
        false => format!("({} || {})", others.join(" || "), named(service)),
    }
}

/// Returns the condition for the spans of all other services. A comparison with a missing attribute is never true.
pub fn of_other_services(service: &str) -> String {
    let other = |name| format!("resource.service.name != {}", quoted(name));
    readings(service).fold(other(service), |all, (namespace, name)| {
        let (namespace, name) = (quoted(namespace), other(name));
        format!(
            "{all} && (resource.{ATTRIBUTE} = nil || resource.{ATTRIBUTE} != {namespace} || {name})"
        )
    })
}

/// Returns the pairs of a namespace and a name that give the name of a service. Both can contain slashes.
fn readings(service: &str) -> impl Iterator<Item = (&str, &str)> {
    let ends = service.match_indices(SEPARATOR).take(MAX_SEPARATORS);
    ends.filter_map(|(end, _)| Some((service.get(..end)?, service.get(end + 1..)?)))
}

/// Finds the failed spans of a service.
pub(crate) fn errors_of(service: &str, requests: &RequestStats) -> String {
    format!(
        "{{ {} && {FAILED} }}{}",
        of_service(service),
        correction(requests.differs_from_status)
    )
}

/// Returns the end of a query for failed spans. Their whole condition is hard to read, so the status stands for it if it can.
fn correction(differs_from_status: bool) -> &'static str {
    if differs_from_status {
        ALL_FAILURES
    } else {
        ""
    }
}

/// Returns the parts of a prepared query before and after the place for the whole condition of failed spans, if it
/// asks for that.
pub fn around_failures(query: &str) -> Option<(&str, &str)> {
    query.strip_suffix(ALL_FAILURES)?.rsplit_once(FAILED)
}

/// Finds the slowest of the requests that a service served.
pub(crate) fn slow_requests_of(service: &str, requests: &RequestStats) -> String {
    format!(
        "{{ {} && {REQUESTS} && duration > {} }}",
        of_service(service),
        slow(requests)
    )
}

/// Finds the calls from a service to another one, or to a database.
pub(crate) fn calls(edge: &EdgeSummary) -> String {
    let client = of_service(&edge.client);
    match edge.connection_type.as_str() {
        DATABASE => format!("{{ {client} && {} }}", database()),
        "virtual_node" => format!("{{ {client} && kind = client }}"),
        _ => format!("{{ {client} }} > {{ {} }}", of_service(&edge.server)),
    }
}

/// The condition for calls to a database, in both versions of OpenTelemetry's names.
fn database() -> &'static str {
    "(span.db.system.name != nil || span.db.system != nil)"
}

/// Returns the duration that 95 % of the requests do not exceed, as in a query.
fn slow(requests: &RequestStats) -> String {
    let p95 = requests.p95_seconds.filter(|p95| *p95 > 0.0);
    let p95 = p95.map(|p95| p95.max(requests.lowest_bound_seconds.unwrap_or_default()));
    let seconds = p95.unwrap_or(SLOW_SECONDS);
    // Two digits are enough for a limit, and easy to change.
    let unit = 10_f64.powf(seconds.log10().floor() - 1.0);
    let microseconds = ((seconds / unit).round() * unit * 1e6).round().max(1.0);
    match microseconds {
        us if us >= 1e6 => format!("{}s", us / 1e6),
        us if us >= 1e3 => format!("{}ms", us / 1e3),
        us => format!("{us}us"),
    }
}

/// Returns examples with the names of the tenant's services. The first one is [`DEFAULT`].
pub fn examples(services: &ServicesResponse) -> Vec<PreparedQuery> {
    let own = services
        .services
        .iter()
        .filter(|service| service.kind == NodeKind::Service && !service.name.is_empty());
    let most = |measure: fn(&RequestStats) -> f64| {
        let busy = own
            .clone()
            .filter(|service| measure(&service.requests) > 0.0);
        busy.max_by(|one, other| measure(&one.requests).total_cmp(&measure(&other.requests)))
    };
    let end = correction(own.clone().any(|it| it.requests.differs_from_status));
    let mut examples = vec![
        PreparedQuery::new("Spans per second by service", DEFAULT),
        PreparedQuery::new(
            "Errors by endpoint",
            format!("{{ {FAILED} && {REQUESTS} }} | rate() by (resource.service.name, name){end}"),
        ),
        PreparedQuery::new(
            "95th percentile of requests by service",
            format!(
                "{{ {REQUESTS} }} | quantile_over_time(duration, .95) by (resource.service.name)"
            ),
        ),
        PreparedQuery::new(
            "Failed requests",
            format!("{{ {REQUESTS} && {FAILED} }}{end}"),
        ),
        PreparedQuery::new(
            "What failed requests have in common",
            format!("{{ {REQUESTS} }} | compare({{ {FAILED} }}){end}"),
        ),
    ];
    if let Some(failing) = most(|requests| requests.errors_per_second) {
        let title = format!("Errors of {}", failing.name);
        examples.push(PreparedQuery::new(
            title,
            errors_of(&failing.name, &failing.requests),
        ));
    }
    if let Some(slowest) = most(|requests| requests.p95_seconds.unwrap_or_default()) {
        let title = format!("Slow requests of {}", slowest.name);
        let query = slow_requests_of(&slowest.name, &slowest.requests);
        examples.push(PreparedQuery::new(title, query));
    }
    let busiest = services
        .edges
        .iter()
        .filter(|edge| edge.connection_type == DATABASE);
    let busiest = busiest.max_by(|one, other| {
        let rates = (one.requests.per_second, other.requests.per_second);
        rates.0.total_cmp(&rates.1)
    });
    if let Some(edge) = busiest {
        let title = format!("Database queries of {}", edge.client);
        let query = format!(
            "{{ {} && {} }} | quantile_over_time(duration, .5, .95)",
            of_service(&edge.client),
            database()
        );
        examples.push(PreparedQuery::new(title, query));
    }
    examples
}

#[cfg(test)]
mod tests {
    use api::services::ServiceSummary;

    use super::*;

    fn shop(service: &str) -> ServicesResponse {
        let requests = RequestStats {
            per_second: 10.0,
            errors_per_second: 1.0,
            p95_seconds: Some(0.2345),
            ..RequestStats::default()
        };
        ServicesResponse {
            services: vec![ServiceSummary {
                name: service.to_owned(),
                requests,
                ..ServiceSummary::default()
            }],
            edges: vec![EdgeSummary {
                client: service.to_owned(),
                server: "orders-db".to_owned(),
                connection_type: DATABASE.to_owned(),
                requests,
            }],
            ..ServicesResponse::default()
        }
    }

    #[test]
    fn prepared_queries_are_valid_whatever_the_names_are() {
        for name in ["cart", "a \"b\" \\ {c}\n|", "שלום", "<script>", "a/b//"] {
            let shop = shop(name);
            let mut queries: Vec<_> = examples(&shop).into_iter().map(|it| it.query).collect();
            assert_eq!(queries.len(), 8, "{queries:?}");
            let edge = shop.edges.first().unwrap();
            queries.push(calls(edge));
            for connection_type in ["", "virtual_node", "messaging_system"] {
                queries.push(calls(&EdgeSummary {
                    connection_type: connection_type.to_owned(),
                    ..edge.clone()
                }));
            }
            queries.push(format!("{{ {} = 1 }}", attribute("span", name)));
            queries.push(format!("{{ {} }}", of_other_services(name)));
            for query in queries {
                assert!(query_syntax::parse(&query).is_ok(), "{query}");
            }
        }
        assert_eq!(attribute("span", "http.route"), "span.http.route");
    }

    #[test]
    fn queries_ask_for_the_whole_condition_only_if_the_status_is_misleading() {
        for (differs_from_status, want) in [(false, 0), (true, 4)] {
            let mut shop = shop(FAILED);
            shop.services[0].requests.differs_from_status = differs_from_status;
            let examples = examples(&shop);
            let parts = Vec::from_iter(examples.iter().filter_map(|it| around_failures(&it.query)));
            assert_eq!(parts.len(), want);
            for (before, after) in parts {
                let query = format!("{before}span.a = \"b\"{after}");
                assert!(query_syntax::parse(&query).is_ok(), "{query}");
            }
            for it in examples {
                assert!(query_syntax::parse(&it.query).is_ok(), "{it:?}");
            }
        }
    }

    #[test]
    fn name_with_a_slash_may_have_a_namespace() {
        let short = |text: String| text.replace("resource.service.", "");
        assert_eq!(short(of_service("api")), r#"name = "api""#);
        assert_eq!(
            short(of_service("shop/api")),
            r#"((namespace = "shop" && name = "api") || name = "shop/api")"#
        );
        assert_eq!(
            short(of_other_services("shop/api")),
            r#"name != "shop/api" && (namespace = nil || namespace != "shop" || name != "api")"#
        );
    }

    #[test]
    fn examples_about_requests_include_jobs() {
        let examples = examples(&shop("export"));
        let about_requests = examples.iter().filter(|it| it.query.contains("kind"));
        let include_jobs = about_requests.map(|it| it.query.contains(REQUESTS));
        assert!(include_jobs.eq([true; 5]), "{examples:?}");
    }

    #[test]
    fn slow_requests_exceed_the_95th_percentile() {
        let slow_above = |seconds: Option<f64>, lowest| {
            slow(&RequestStats {
                p95_seconds: seconds,
                lowest_bound_seconds: lowest,
                ..RequestStats::default()
            })
        };
        assert_eq!(slow_above(Some(0.2345), None), "230ms");
        assert_eq!(slow_above(Some(1.26), None), "1.3s");
        assert_eq!(slow_above(Some(0.000_123), None), "120us");
        assert_eq!(slow_above(Some(0.001), Some(0.002)), "2ms");
        assert_eq!(slow_above(None, None), "500ms");
    }
}
