use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use api::services::ServiceSummary;
use clap::Parser as _;

use super::*;

#[derive(clap::Parser)]
struct Line {
    #[command(flatten)]
    args: Args,
}

/// A server that answers each request with the next of `answers`: status and body. Returns its
/// URL, and the paths that were asked for.
fn server(responses: Vec<(&str, String)>) -> (String, std::thread::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let responses = responses.into_iter().map(|(status, body)| {
        let length = body.len();
        format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}")
    });
    let responses: Vec<_> = responses.collect();
    let requested_paths = std::thread::spawn(move || {
        let responses = responses.into_iter().map(|response| {
            let (mut connection, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            let length = connection.read(&mut request).unwrap();
            connection.write_all(response.as_bytes()).unwrap();
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            request.split(' ').nth(1).unwrap().to_owned()
        });
        responses.collect()
    });
    (url, requested_paths)
}

async fn red(url: &str, line: &str) -> anyhow::Result<String> {
    let line = format!("red {line}");
    run(
        &Line::parse_from(line.split_whitespace()).args,
        &ApiClient::at(url),
    )
    .await
}

fn services_of_shop(period_seconds: f64) -> (&'static str, String) {
    let requests = RequestStats {
        per_second: 5.0,
        ..RequestStats::default()
    };
    let response = ServicesResponse {
        period_seconds,
        services: vec![ServiceSummary {
            name: "a&b".to_owned(),
            requests,
            ..ServiceSummary::default()
        }],
        ..ServicesResponse::default()
    };
    ("200 OK", serde_json::to_string(&response).unwrap())
}

fn not_found() -> (&'static str, String) {
    ("404 Not Found", String::new())
}

#[tokio::test]
async fn services_are_shown_once_they_have_rates() {
    let nothing = serde_json::to_string(&ServicesResponse::default()).unwrap();
    let responses = vec![
        ("200 OK", nothing),
        services_of_shop(0.2),
        services_of_shop(30.0),
    ];
    let (url, requested_paths) = server(responses);
    let text = red(&url, "").await.unwrap();
    assert!(text.contains("a&b            5.00"), "{text}");
    assert!(text.ends_with("(average of the last 30 s)\n"), "{text}");
    assert_eq!(requested_paths.join().unwrap(), [SERVICES; 3]);

    let (url, _) = server(vec![services_of_shop(0.2)]);
    let text = red(&url, "--wait 0s --json").await.unwrap();
    let response: ServicesResponse = serde_json::from_str(&text).unwrap();
    assert_eq!(response.services[0].name, "a&b");
}

#[tokio::test]
async fn one_service_is_asked_for_by_name() {
    let detail = serde_json::to_string(&ServiceResponse::default()).unwrap();
    let (url, requested_paths) = server(vec![services_of_shop(30.0), ("200 OK", detail)]);
    let text = red(&url, "a&b").await.unwrap();
    assert!(text.starts_with("SERVICE"), "{text}");
    assert_eq!(
        requested_paths.join().unwrap(),
        [SERVICES, "/api/v1/service?name=a%26b"]
    );

    let (url, _) = server(vec![services_of_shop(30.0)]);
    let error = red(&url, "c").await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "the tenant has no service \"c\". It has: a&b"
    );
}

#[tokio::test]
async fn series_are_scraped_twice_on_request_and_from_older_servers() {
    let scrape = |calls: u32| {
        let series =
            "traces_spanmetrics_calls_total{service=\"cart\",span_kind=\"SPAN_KIND_CLIENT\"}";
        ("200 OK", format!("{series} {calls}\n"))
    };
    let path = "/metrics/generated";
    let (url, requested_paths) = server(vec![scrape(10), scrape(30)]);
    let text = red(&url, "--interval 10ms --kinds all").await.unwrap();
    assert!(text.contains("\ncart "), "{text}");
    assert!(text.ends_with("from one node)\n"), "{text}");
    assert_eq!(requested_paths.join().unwrap(), [path; 2]);

    let (url, requested_paths) = server(vec![
        not_found(),
        not_found(),
        ("500 No", "broken".to_owned()),
    ]);
    let error = red(&url, "").await.unwrap_err().to_string();
    assert!(
        error.ends_with("500 Internal Server Error: broken"),
        "{error}"
    );
    assert_eq!(
        requested_paths.join().unwrap(),
        [SERVICES, api::listeners::LISTENERS, path]
    );

    for line in ["--json", "cart"] {
        let (url, _) = server(vec![not_found(), not_found()]);
        let error = red(&url, line).await.unwrap_err().to_string();
        assert!(
            error.contains("older than this command, leave out SERVICE and --json"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn unknown_environment_fails_as_soon_as_others_are_listed() {
    let mut response = ServicesResponse::default();
    response.verdict.state = api::problems::State::Idle;
    let starting = serde_json::to_string(&response).unwrap();
    response.verdict.environments.push("prod".to_owned());
    let listed = serde_json::to_string(&response).unwrap();
    let (url, _) = server(vec![("200 OK", starting), ("200 OK", listed)]);
    let error = red(&url, "--environment nope").await.unwrap_err();
    assert!(error.to_string().contains("one of: prod."), "{error}");
}

#[tokio::test]
async fn all_kinds_without_span_metrics_say_that_only_requests_count() {
    let series = "traces_requests_total 5\ntraces_requests_failed_total 0\n";
    for (kinds, has_caveat) in [("all", true), ("served", false)] {
        let (url, _) = server(vec![("200 OK", series.to_owned()); 2]);
        let line = format!("--interval 10ms --kinds {kinds}");
        let text = red(&url, &line).await.unwrap();
        assert_eq!(text.contains("only requests"), has_caveat, "{text}");
    }
}
