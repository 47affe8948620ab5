use std::collections::BTreeSet;

use ::overrides::TenantConfig;
use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use lifecycle::Shutdown;
use prometheus_client::metrics::info::Info;
use server::grpc::Health;
use tower::ServiceExt;

use super::*;

const VERSION: &str = "1.2.3";

fn pages() -> Pages {
    let mut registry = telemetry::new_metrics_registry();
    let build = Info::new(vec![("version", VERSION), ("commit", "abc")]);
    registry.register("build", "Version and commit", build);
    Pages {
        readiness: Readiness::new(Health::new(Shutdown::new())),
        registry: Arc::new(registry),
        has_tempo_names: true,
        tenant_rollup: None,
        version: VERSION.into(),
        config: Arc::new(ShownConfig {
            in_force: "all".to_owned(),
            defaults: "defaults".to_owned(),
            difference: "difference".to_owned(),
        }),
        overrides: Overrides::fixed(TenantConfig::default()),
        component_names: &["distributor", "generator"],
        tenants: Some(Tenants::new(
            Overrides::fixed(TenantConfig::default()),
            None,
            distributor::DistributorMetrics::register(&mut telemetry::new_metrics_registry()),
            None,
            Default::default(),
        )),
        ring: None,
    }
}

/// Returns status, content type and body.
async fn ask(pages: &Pages, method: &str, path: &str) -> (u16, String, String) {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .body(Body::empty())
        .unwrap();
    let response = pages.clone().routes().oneshot(request).await.unwrap();
    let content_type = response
        .headers()
        .get(header::CONTENT_TYPE)
        .map_or("", |value| value.to_str().unwrap())
        .to_owned();
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    (
        status,
        content_type,
        String::from_utf8(body.to_vec()).unwrap(),
    )
}

#[tokio::test]
async fn readiness_follows_the_stage() {
    let pages = pages();
    let mut responses = Vec::new();
    for stage in [
        Stage::Starting,
        Stage::Joining,
        Stage::Running,
        Stage::Stopping,
    ] {
        pages.readiness.enter(stage);
        let (status, _, body) = ask(&pages, "GET", "/ready").await;
        responses.push((status, body));
    }
    let want = [
        (503, "starting\n"),
        (503, "joining\n"),
        (200, "ready\n"),
        (503, "stopping\n"),
    ];
    assert_eq!(
        responses,
        want.map(|(status, body)| (status, body.to_owned()))
    );
}

#[tokio::test]
async fn metrics_are_openmetrics_and_include_the_build() {
    let (status, content_type, body) = ask(&pages(), "GET", "/metrics").await;
    assert_eq!(status, 200);
    assert_eq!(
        content_type,
        "application/openmetrics-text; version=1.0.0; charset=utf-8"
    );
    let line = format!("spanmill_build_info{{version=\"{}\",commit=\"", VERSION);
    assert!(body.contains(&line), "{body}");
    assert!(body.ends_with("# EOF\n"));
}

#[tokio::test]
async fn metrics_include_the_names_of_tempo_unless_disabled() {
    let mut pages = pages();
    let (_, _, body) = ask(&pages, "GET", "/metrics").await;
    let build = format!("tempo_build_info{{version=\"{}\",revision=\"", VERSION);
    assert!(body.contains(&build), "{body}");
    pages.has_tempo_names = false;
    let (_, _, body) = ask(&pages, "GET", "/metrics").await;
    assert!(!body.contains("tempo_"), "{body}");
}

#[tokio::test]
async fn metrics_are_compressed_for_clients_that_accept_gzip() {
    let request = Request::get("/metrics")
        .header(header::ACCEPT_ENCODING, "gzip")
        .body(Body::empty());
    let pages = pages();
    let response = pages
        .clone()
        .routes()
        .oneshot(request.unwrap())
        .await
        .unwrap();
    assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
    assert_eq!(response.headers()[header::VARY], "accept-encoding");
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(&*body)).unwrap();
    let plain = ask(&pages, "GET", "/metrics").await.2;
    // The series of a metric have no fixed order.
    let [text, plain] = [&text, &plain].map(|text| text.lines().collect::<BTreeSet<_>>());
    assert_eq!(text, plain);
}

#[tokio::test]
async fn every_link_of_the_index_works_and_rejects_post() {
    let pages = pages();
    pages.readiness.enter(Stage::Running);
    let (_, _, index) = ask(&pages, "GET", "/status").await;
    for (path, _) in LINKS.into_iter().chain(LINKS_TO_ALL_TENANTS) {
        assert!(index.contains(&format!("href=\"{path}\"")), "{path}");
        assert_eq!(ask(&pages, "GET", path).await.0, 200, "{path}");
        assert_eq!(ask(&pages, "POST", path).await.0, 405, "{path}");
    }
}

#[tokio::test]
async fn ports_of_one_tenant_show_no_other_tenants() {
    let pages = Pages {
        tenants: None,
        ..pages()
    };
    let (_, _, index) = ask(&pages, "GET", "/status").await;
    for (path, _) in LINKS_TO_ALL_TENANTS {
        assert_eq!(ask(&pages, "GET", path).await.0, 404, "{path}");
        assert!(!index.contains(path), "{path}");
    }
    for (tenant, want) in [(None, 401), (Some("globex"), 403), (Some("acme"), 200)] {
        let mut request = Request::get("/status/overrides/acme");
        if let Some(tenant) = tenant {
            request = request.header("x-scope-orgid", tenant);
        }
        let request = request.body(Body::empty()).unwrap();
        let response = pages.clone().routes().oneshot(request).await.unwrap();
        assert_eq!(response.status(), want, "{tenant:?}");
    }
}

#[tokio::test]
async fn shows_the_configuration_its_defaults_and_the_differences() {
    let pages = pages();
    let (_, content_type, in_force) = ask(&pages, "GET", "/status/config").await;
    assert_eq!(content_type, "text/yaml; charset=utf-8");
    assert_eq!(in_force, "all");
    let (_, _, defaults) = ask(&pages, "GET", "/status/config?mode=defaults").await;
    assert_eq!(defaults, "defaults");
    let (_, _, difference) = ask(&pages, "GET", "/status/config?mode=diff").await;
    assert_eq!(difference, "difference");
    assert_eq!(ask(&pages, "GET", "/status/config?mode=all").await.0, 400);
}

#[tokio::test]
async fn shows_services_with_their_stage() {
    let pages = pages();
    pages.readiness.enter(Stage::Running);
    assert_eq!(
        ask(&pages, "GET", "/status/services").await.2,
        "distributor: running\ngenerator: running\n"
    );
}
