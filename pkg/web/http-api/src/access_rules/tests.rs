use std::collections::BTreeSet;

use axum::body::Body;
use axum::extract::Request;
use axum::routing::get;
use node::rpc::NodeMethod;
use tower::ServiceExt as _;

use super::*;

/// Each route but those of `NodeMethod`: the listener, the access for `GET` and for other methods, and the path.
const ROUTES: &str = "
    Api              public        public        /ready
    Api              public        public        /login
    Api              public        public        /logout
    Api              public        public        /ui/{file}
    Api              public        public        /api/v1/openapi.json
    Api              public        public        /api/v1/listeners
    Api              monitoring    monitoring    /metrics
    Api              monitoring    monitoring    /usage_metrics
    Api              monitoring    monitoring    /tempo/metrics/generated/targets
    Api              operator      operator      /status
    Api              operator      operator      /status/config
    Api              operator      operator      /status/services
    Api              operator      operator      /status/version
    Api              operator      operator      /status/overrides
    Api              operator      operator      /status/runtime_config
    Api              operator      operator      /api/v1/log-level
    Api              operator      operator      /api/v1/backup
    Api              operator      operator      /api/v1/backup/part
    Api              path-read     path-read     /status/overrides/{tenant}
    Api              staff         operator      /ring
    Api              staff         operator      /memberlist
    Api              staff         operator      /attention
    Api              staff         operator      /tenants
    Api              staff         operator      /usage
    Api              staff         operator      /account
    Api              staff         operator      /change-settings
    Api              staff         operator      /changes
    Api              staff         operator      /cluster
    Api              staff         operator      /api/v1/changes
    Api              staff         operator      /api/v1/cluster
    Api              staff         operator      /api/v1/attention
    Api              staff         operator      /api/v1/kafka
    Api              staff         operator      /api/v1/usage
    Api              staff         operator      /api/v1/usage.csv
    Api              staff         operator      /api/v1/tenants
    Api              staff         operator      /api/v1/tenants/{tenant}/create
    Api              staff         operator      /api/v1/tenants/{tenant}/suspend
    Api              staff         operator      /api/v1/tenants/{tenant}/resume
    Api              staff         operator      /api/v1/tenants/{tenant}/delete
    Api              staff         operator      /api/v1/tenants/{tenant}/allow
    Api              own-staff     own-operator  /api/v1/tenants/{tenant}/tokens
    Api              staff         own-operator  /api/v1/tenants/{tenant}/tokens/rotate
    Api              staff         own-operator  /api/v1/tenants/{tenant}/tokens/revoke
    Api              staff         operator      /api/v1/tenants/{tenant}/overrides
    Api              staff         operator      /api/v1/tenants/{tenant}/overrides/history
    Api              staff         operator      /api/v1/tenants/{tenant}/overrides/rollback
    Api              staff         operator      /api/v1/tenants/{tenant}/overrides/undo
    Api              staff         operator      /api/v1/plans
    Api              staff         operator      /api/v1/plans/{plan}/overrides
    Api              staff         operator      /api/v1/plans/{plan}/overrides/history
    Api              staff         operator      /api/v1/plans/{plan}/create
    Api              staff         operator      /api/v1/plans/{plan}/delete
    Api              staff         operator      /api/v1/plans/{plan}/overrides/rollback
    Api              staff         operator      /api/v1/plans/{plan}/overrides/undo
    Api              path-status   operator      /api/v1/tenants/{tenant}
    Api              path-status   operator      /api/v1/tenants/{tenant}/cardinality
    Api              path-status   operator      /api/v1/tenants/{tenant}/settings
    Api              path-status   operator      /api/v1/tenants/{tenant}/settings/status
    Api              path-status   operator      /api/v1/tenants/{tenant}/usage
    Api              read          admin         /api/v1/receivers
    Api              read          admin         /api/v1/problems
    Api              read          admin         /api/v1/service-map
    Api              read          admin         /api/v1/services
    Api              read          admin         /api/v1/service
    Api              read          admin         /api/v1/missing-service
    Api              read          admin         /tempo/metrics/generated
    Api              read          admin         /tempo/api/overrides
    Api              page-read     admin         /
    Api              page-read     admin         /services
    Api              page-read     admin         /service
    Api              page-read     admin         /missing
    Api              page-read     admin         /send
    Api              page-read     admin         /choose-tenant
    Api              page-status   admin         /tenant
    Api              admin         admin         /own-tokens
    Api              admin         admin         /own-settings
    Api              page-spans    page-spans    /query
    Api              page-spans    page-spans    /trace
    Api              page-spans    page-spans    /why
    Api              query         query         /tempo/api/metrics/query_range
    Api              query         query         /tempo/api/metrics/query
    Api              query         query         /tempo/api/metrics/summary
    Api              query         query         /tempo/api/search
    Api              query         query         /tempo/api/search/tags
    Api              query         query         /tempo/api/v2/search/tags
    Api              query         query         /tempo/api/search/tag/{*rest}
    Api              query         query         /tempo/api/v2/search/tag/{*rest}
    Api              query         query         /tempo/api/traces/{id}
    Api              query         query         /tempo/api/v2/traces/{id}
    Api              query         query         /tempo/api/echo
    Api              query         query         /tempo/api/status/buildinfo
    Api              query         query         /tempopb.StreamingQuerier/Search
    Api              query         query         /tempopb.StreamingQuerier/SearchTags
    Api              query         query         /tempopb.StreamingQuerier/SearchTagsV2
    Api              query         query         /tempopb.StreamingQuerier/SearchTagValues
    Api              query         query         /tempopb.StreamingQuerier/SearchTagValuesV2
    Api              query         query         /tempopb.StreamingQuerier/MetricsQueryRange
    Api              query         query         /tempopb.StreamingQuerier/MetricsQueryInstant
    Api              query         query         /tempopb.Metrics/QueryRange
    Api              query         query         /tempopb.Metrics/SpanMetricsSummary
    Admin            operator      operator      /ring/forget
    Admin            operator      operator      /generator/prepare-downscale
    Admin            operator      operator      /generator/read-only
    Internal         write         write         /tempopb.MetricsGenerator/PushSpans
    Internal         spans         spans         /tempopb.MetricsGenerator/QueryRange
    Internal         spans         spans         /tempopb.MetricsGenerator/GetMetrics
    Internal         public        public        /grpc.health.v1.Health/{procedure}
    Internal         public        public        /spanmill.v1.Generator/Push
    Internal         public        public        /spanmill.v1.Generator/PushAll
    Internal         public        public        /spanmill.v1.Generator/TakeEdges
    Internal         public        public        /spanmill.v1.Generator/TakeAllEdges
    Internal         public        public        /spanmill.v1.Generator/TakeSamples
    Internal         public        public        /spanmill.v1.Distributor/RecordPushes
    Internal         public        public        /spanmill.v1.Homes/Exchange
    Internal         public        public        /spanmill.v1.Streams/CountRecords
    Internal         public        public        /spanmill.v1.Node/Heartbeat
    Internal         public        public        /spanmill.v1.Scrape/metrics/generated
    Internal         public        public        /spanmill.v1.Scrape/metrics/generated/targets
    OtlpGrpc         write         write         /opentelemetry.proto.collector.trace.v1.TraceService/Export
    OtlpGrpc         write         write         /opentelemetry.proto.collector.trace.v1.TraceService/{*rest}
    OtlpGrpc         write         write         /opentelemetry.proto.collector.metrics.v1.MetricsService/Export
    OtlpGrpc         write         write         /opentelemetry.proto.collector.logs.v1.LogsService/Export
    OtlpGrpc         write         write         /grpc.reflection.v1.ServerReflection/{*rest}
    OtlpGrpc         write         write         /grpc.reflection.v1alpha.ServerReflection/{*rest}
    OtlpGrpc         public        public        /grpc.health.v1.Health/{procedure}
    OtlpHttp         write         write         /v1/traces
    Zipkin           write         write         /api/v1/spans
    Zipkin           write         write         /api/v2/spans
    JaegerGrpc       write         write         /jaeger.api_v2.CollectorService/PostSpans
    JaegerGrpc       public        public        /grpc.health.v1.Health/{procedure}
    JaegerThriftHttp write         write         /api/traces
";

/// Unknown paths, other spellings, and routes of other listeners.
const OTHER_PATHS: &str = "
    Api              read          admin         /anything
    Api              read          admin         /ready/
    Api              read          admin         /ui/a/b
    Api              read          admin         /api/v1/x
    Api              read          admin         /statusx
    Api              read          admin         /generator/read-only
    Api              public        public        /ui/
    Api              operator      operator      /status/x
    Api              operator      operator      /status/overrides/
    Api              staff         operator      /ring/forget
    Api              staff         operator      /api/v1/tenants/{tenant}/x
    Api              path-status   operator      /api/v1/tenants/{tenant}/
    Api              path-status   operator      /api/v1/tenants/%7Btenant%7D/cardinality
    Api              query         query         /api/search
    Api              query         query         /tempo/api/metrics/x
    Api              query         query         /tempopb.X/Y
    Admin            public        public        /ready
    Admin            public        public        /logout
    Admin            public        public        /ui/style.css
    Admin            public        public        /api/v1/listeners
    Admin            all-spans     all-spans     /query
    Admin            all-spans     all-spans     /trace
    Admin            all-spans     all-spans     /why
    Admin            operator      operator      /
    Admin            operator      operator      /metrics
    Admin            operator      operator      /tenants
    Admin            operator      operator      /status/overrides/acme
    Admin            operator      operator      /tempo/api/search
    Admin            operator      operator      /anything
    Internal         write         write         /spanmill.v1.Node/Unknown
    Internal         public        public        /grpc.health.v1.Health/Check
    Internal         public        public        /spanmill.v1.Scrape/x
    OtlpGrpc         write         write         /spanmill.v1.Generator/Push
    OtlpHttp         write         write         /grpc.health.v1.Health/Check
    OtlpHttp         write         write         /ready
    JaegerGrpc       write         write         /anything
";

fn rules() -> AccessRules {
    AccessRules::new("/tempo", "/v1/traces")
}

fn rows(table: &str) -> impl Iterator<Item = [&str; 4]> {
    table
        .trim()
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()).try_into().unwrap())
}

fn named(access: &str) -> RequiredAccess {
    match access {
        "public" => RequiredAccess::Public,
        "write" => RequiredAccess::Tenant(Role::Write),
        "read" => RequiredAccess::Tenant(Role::Read),
        "admin" => RequiredAccess::Tenant(Role::Admin),
        "spans" => RequiredAccess::Tenant(Role::Spans),
        "query" => RequiredAccess::SeveralTenants(Role::Spans),
        "path-read" => RequiredAccess::PathTenant(Role::Read, "{tenant}".to_owned()),
        "path-status" => RequiredAccess::TenantStatus(Some("{tenant}".to_owned())),
        "own-staff" => RequiredAccess::TenantAccount("{tenant}".to_owned(), Role::STAFF),
        "own-operator" => RequiredAccess::TenantAccount("{tenant}".to_owned(), &[Role::Admin]),
        "page-read" => RequiredAccess::OptionalTenant(Role::Read),
        "page-spans" => RequiredAccess::OptionalTenant(Role::Spans),
        "page-status" => RequiredAccess::TenantStatus(None),
        "monitoring" => RequiredAccess::AllTenants(&[Role::Read, Role::Admin]),
        "staff" => RequiredAccess::AllTenants(&[Role::Admin, Role::Support]),
        "operator" => RequiredAccess::AllTenants(&[Role::Admin]),
        "all-spans" => RequiredAccess::AllTenants(&[Role::Spans]),
        _ => panic!("unknown access {access}"),
    }
}

#[test]
fn each_path_requires_the_access_for_its_data() {
    let rules = rules();
    for [listener, get, other, path] in rows(ROUTES).chain(rows(OTHER_PATHS)) {
        let mut kinds = rules.listeners.iter().map(|(kind, _)| *kind);
        let kind = kinds.find(|kind| format!("{kind:?}") == listener).unwrap();
        for method in ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
            let want = match (method, listener) {
                ("GET" | "HEAD", _) => get,
                ("OPTIONS", "OtlpHttp" | "Zipkin" | "JaegerThriftHttp") => "public",
                ("POST", _) => other,
                // Methods that a route lacks are never for tenants' admins.
                _ => other.trim_start_matches("own-"),
            };
            let got = rules.required(kind, &method.parse().unwrap(), path);
            assert_eq!(got, named(want), "{listener} {method} {path}");
        }
    }
}

#[test]
fn prefix_does_not_change_the_access_of_a_route() {
    for prefix in ["", "/api", "/api/search", "/status", "/tempo"] {
        let rules = AccessRules::new(prefix, "/v1/traces");
        for route in &rules.prefixed {
            let path = format!("{prefix}{}", route.path);
            let method = route.method.clone().unwrap_or(Method::POST);
            let got = rules.required(ListenerKind::Api, &method, &path);
            assert_eq!(got, permissions(route.access, "{tenant}"), "{path}");
        }
    }
}

#[test]
fn each_declaration_is_in_force_and_in_the_table() {
    let rules = rules();
    let lists = rules
        .listeners
        .iter()
        .map(|(kind, routes)| (*kind, "", routes));
    let mut declared = BTreeSet::new();
    for (kind, prefix, routes) in lists.chain([(ListenerKind::Api, "/tempo", &rules.prefixed)]) {
        for route in routes {
            let path = format!("{prefix}{}", route.path);
            let method = route.method.clone().unwrap_or(Method::POST);
            let want = permissions(route.access, "{tenant}");
            assert_eq!(rules.required(kind, &method, &path), want, "{route:?}");
            if NodeMethod::from_path(&path).is_some() {
                assert_eq!((kind, route.access), (ListenerKind::Internal, Access::Node));
            } else {
                declared.insert(format!("{kind:?} {path}"));
            }
        }
    }
    let listed = rows(ROUTES)
        .map(|[kind, _, _, path]| format!("{kind} {path}"))
        .collect();
    let differences = Vec::from_iter(declared.symmetric_difference(&listed));
    assert!(differences.is_empty(), "{differences:?}");
}

#[tokio::test]
async fn routes_without_a_declaration_are_not_served() {
    let rules = Arc::new(rules());
    for (kind, route, path, want) in [
        (ListenerKind::Api, "/ui/{file}", "/ui/style.css", 200),
        (ListenerKind::Api, "/tempo/api/echo", "/tempo/api/echo", 200),
        (ListenerKind::Api, "/ui/new", "/ui/new", 501),
        (ListenerKind::Api, "/ring/forget", "/ring/forget", 501),
        (ListenerKind::Api, "/new", "/unknown", 404),
        (ListenerKind::Admin, "/ring/forget", "/ring/forget", 200),
        (ListenerKind::Admin, "/ready", "/ready", 200),
    ] {
        let routes = Router::new().route(route, get(async || ()));
        let routes = Arc::clone(&rules).reject_undeclared(kind, routes);
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        let response = routes.oneshot(request).await.unwrap();
        assert_eq!(response.status(), want, "{kind:?} {path}");
    }
}
