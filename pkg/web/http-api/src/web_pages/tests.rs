use axum::body::{Body, to_bytes};
use axum::http::Request;
use overrides::TenantConfig;
use query_api::config::QueryFrontendConfig;
use query_api::span_queries::Dependencies;
use tower::ServiceExt as _;

use super::*;
use crate::tenants::tests::tenants;

fn ui(multitenancy_enabled: bool) -> Ui {
    let (generator, tenants) = tenants(TenantConfig::default());
    let tenancy = Tenancy {
        multitenancy_enabled,
    };
    Ui {
        operator_api: None,
        overrides_api: None,
        deletion: None,
        config: Arc::default(),
        services: Services {
            generator: Some(generator),
            cluster: None,
            tenancy,
            trace_url: String::new(),
        },
        tenants: Some(tenants),
        overrides: Overrides::fixed(TenantConfig::default()),
        ring: None,
        tenancy,
        tenant_source: None,
        has_authentication: false,
        listeners: Arc::new([OpenListener {
            kind: crate::listener::ListenerKind::OtlpHttp,
            address: "0.0.0.0:4318".parse().unwrap(),
            has_tls: false,
            path: "/v1/traces".to_owned(),
        }]),
        queries: SpanQueries::new(Dependencies {
            store: None,
            block_storage: None,
            cluster: None,
            overrides: Overrides::fixed(TenantConfig::default()),
            scheduler: Default::default(),
            limits: QueryFrontendConfig::default(),
            clock: Clock::system(),
        }),
        api_prefix: Some("/tempo".to_owned()),
    }
}

/// Returns status, headers and body of a page.
async fn ask(routes: Router, path: &str) -> (u16, HeaderMap, String) {
    let request = Request::get(path).header("host", "spans.example:3200");
    let request = request.body(Body::empty()).unwrap();
    let response = routes.oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let body = to_bytes(body, 1 << 22).await.unwrap();
    let body = String::from_utf8(body.to_vec()).unwrap();
    (parts.status.as_u16(), parts.headers, body)
}

#[tokio::test]
async fn start_page_shows_the_otlp_endpoint_with_the_host_of_the_browser() {
    let (status, headers, body) = ask(ui(false).routes(), "/").await;
    assert_eq!(status, 200);
    assert!(body.contains("http://spans.example:4318"), "{body}");
    let policy = headers["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'"), "{policy}");
}

#[tokio::test]
async fn page_without_a_tenant_offers_a_choice_and_links_keep_the_tenant() {
    let (_, _, body) = ask(ui(true).routes(), "/services").await;
    assert!(body.contains("name=\"tenant\""), "{body}");
    let (status, _, body) = ask(ui(true).routes(), "/services?tenant=acme").await;
    assert_eq!(status, 200);
    assert!(body.contains("/send?tenant=acme"), "{body}");
    let (status, _, _) = ask(ui(true).routes(), "/services?tenant=a%2Fb").await;
    assert_eq!(status, 400);
}

#[tokio::test]
async fn tenants_without_recent_spans_see_how_to_store_them() {
    let (status, _, body) = ask(ui(true).routes(), "/query?tenant=acme").await;
    assert_eq!(status, 200);
    assert!(body.contains("local-blocks"), "{body}");
    let (status, _, body) = ask(ui(false).routes(), "/trace?id=abc").await;
    assert_eq!(status, 404);
    assert!(body.contains("<code>abc</code>"), "{body}");
}

#[tokio::test]
async fn port_of_several_tenants_links_to_the_pages_and_shows_no_data() {
    for path in ["/", "/services?tenant=acme", "/tenants"] {
        let routes = admin_listener_notice("http://127.0.0.1:3201/".to_owned());
        let (status, _, body) = ask(routes, path).await;
        assert_eq!(status, 403, "{path}");
        assert!(body.contains("http://127.0.0.1:3201/"), "{body}");
    }
}

#[tokio::test]
async fn assets_are_cached_and_unknown_assets_give_404() {
    for asset in assets::ALL {
        let (status, headers, body) = ask(asset_routes(), asset.path).await;
        assert_eq!((status, body.as_str()), (200, asset.content));
        assert_eq!(headers["content-type"], asset.content_type);
    }
    assert_eq!(ask(asset_routes(), "/ui/none.js").await.0, 404);
}
