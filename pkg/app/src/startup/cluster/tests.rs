use std::net::TcpListener;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use lifecycle::TaskGroup;
use placement::MemberState;
use ring::{MemberlistConfig, RingMetrics};
use server::{Listener, ServeOptions};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::*;
use crate::config::ServerConfig;
use crate::listeners::ports::ListenerKind;
use crate::process::Process;
use crate::process::tests::{ask, begin, silent_gossip_address, start};

const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const OTHER_KEY: &str = "HwECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// The configuration of a cluster node.
struct Plan {
    target: &'static str,
    id: &'static str,
    key: &'static str,
    join: Vec<SocketAddr>,
    /// Further settings of `metrics_generator`.
    generator: String,
    /// Further top-level settings.
    more: String,
}

fn node(target: &'static str, id: &'static str, join: &[&Process]) -> Plan {
    let mut join: Vec<_> = join
        .iter()
        .map(|process| process.ring().gossip_address())
        .collect();
    if join.is_empty() {
        // Nothing responds there, but a process without join members would not be a cluster.
        join.push(silent_gossip_address());
    }
    Plan {
        target,
        id,
        key: KEY,
        join,
        generator: String::new(),
        more: String::new(),
    }
}

impl Plan {
    fn text(&self) -> String {
        let join: Vec<_> = self.join.iter().map(|to| format!("'{to}'")).collect();
        format!(
            "
target: {}
memberlist:
  bind_addr: [127.0.0.1]
  bind_port: 0
  bootstrap: true
  join_members: [{}]
  secret_keys: ['{}']
metrics_generator:
  ring: {{instance_id: {}}}
  {}
{}",
            self.target,
            join.join(", "),
            self.key,
            self.id,
            self.generator,
            self.more
        )
    }
}

impl Process {
    fn ring(&self) -> &Ring {
        &self.mode.cluster().unwrap().ring
    }

    /// Sends spans of `traces` traces, one each, all from the same side of a call.
    async fn takes(&self, traces: std::ops::Range<u64>, side: Side) {
        let otlp = self.address(ListenerKind::OtlpHttp);
        let (status, body) = ask(otlp, "POST", "/v1/traces", &spans(traces, side)).await;
        assert_eq!((status, body.as_str()), (200, "{}"));
    }

    /// Returns the sum of all series with this name.
    async fn counts(&self, name: &str) -> f64 {
        let (_, series) = ask(
            self.address(ListenerKind::Api),
            "GET",
            "/metrics/generated",
            "",
        )
        .await;
        let of_it = series
            .lines()
            .filter_map(|line| line.strip_prefix(name)?.rsplit_once("} "));
        of_it.map(|(_, value)| value.parse::<f64>().unwrap()).sum()
    }

    async fn own_metric(&self, name: &str) -> f64 {
        let (_, metrics) = ask(self.address(ListenerKind::Api), "GET", "/metrics", "").await;
        let of_it = metrics.lines().filter(|line| line.starts_with(name));
        let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
        of_it.map(value).sum()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Side {
    Client,
    Server,
}

/// The span as OTLP/JSON.
fn spans(traces: std::ops::Range<u64>, side: Side) -> String {
    let now = Clock::system().unix_nanos();
    let (service, kind, span, parent) = match side {
        Side::Client => ("shop", 3, 1, ""),
        Side::Server => ("bank", 2, 2, r#""parentSpanId":"0000000000000001","#),
    };
    let of_trace = |trace| {
        format!(
            r#"{{"traceId":"{:032x}","spanId":"000000000000000{span}",{parent}"name":"pay",
            "kind":{kind},"startTimeUnixNano":"{}","endTimeUnixNano":"{now}"}}"#,
            trace + 1,
            now - 5_000_000
        )
    };
    let spans: Vec<_> = traces.map(of_trace).collect();
    format!(
        r#"{{"resourceSpans":[{{"resource":{{"attributes":[{{"key":"service.name",
        "value":{{"stringValue":"{service}"}}}}]}},"scopeSpans":[{{"spans":[{}]}}]}}]}}"#,
        spans.join(",")
    )
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let patience = std::env::var("SPANMILL_TEST_PATIENCE").ok();
    let patience = patience.map_or(120, |seconds| seconds.parse().unwrap());
    let begin = Instant::now();
    while !holds().await {
        assert!(begin.elapsed() < Duration::from_secs(patience), "{what}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// A rolling update with a wrong key must stop here instead of replacing all working nodes.
#[tokio::test]
async fn distributor_is_ready_when_it_finds_a_generator_with_the_same_key() {
    let data = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let generator = start(&data[0], &node("generator", "g", &[]).text()).await;
    let mut stranger = node("distributor", "s", &[&generator]);
    stranger.key = OTHER_KEY;
    let stranger = begin(&data[1], &stranger.text()).await;
    let meanwhile = async {
        // Longer than a node with working gossip would need to be heard.
        let distributor = start(&data[2], &node("distributor", "d", &[&generator]).text()).await;
        let rejected = "spanmill_ring_gossip_refused_total{reason=\"unknown_key\"}";
        eventually("gossip of a stranger", async || {
            generator.own_metric(rejected).await >= 5.0
        })
        .await;
        let mut body = Vec::new();
        for process in [&stranger, &distributor] {
            let (api, otlp) = (
                process.address(ListenerKind::Api),
                process.address(ListenerKind::OtlpHttp),
            );
            let uri = format!("http://{}", process.address(ListenerKind::OtlpGrpc));
            let channel = Channel::from_shared(uri).unwrap().connect().await;
            let mut health = HealthClient::new(channel.unwrap());
            let health = health.check(HealthCheckRequest::default()).await.unwrap();
            body.push((
                ask(api, "GET", "/ready", "").await,
                health.get_ref().status(),
                ask(otlp, "POST", "/v1/traces", &spans(0..1, Side::Client))
                    .await
                    .0,
                process.ring().state().0,
            ));
        }
        assert_eq!(
            body,
            [
                (
                    (503, "joining\n".to_owned()),
                    ServingStatus::NotServing,
                    503,
                    MemberState::Joining
                ),
                (
                    (200, "ready\n".to_owned()),
                    ServingStatus::Serving,
                    200,
                    MemberState::Active
                ),
            ]
        );
        // Generators that were known once are enough.
        generator.stop().await;
        let api = distributor.address(ListenerKind::Api);
        eventually("no generator", async || {
            distributor.ring().members().len() == 1
        })
        .await;
        assert_eq!(ask(api, "GET", "/ready", "").await.0, 200);
        distributor.stop().await;
    };
    tokio::select! {
        () = stranger.accept_spans() => panic!("it knows a generator"),
        () = meanwhile => {}
    }
    stranger.stop().await;
}

/// For all other callers, the internal port has a lower size limit.
#[tokio::test]
async fn generator_accepts_the_largest_request_of_a_distributor() {
    let data = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let generator = start(&data[0], &node("generator", "g", &[]).text()).await;
    let distributor = start(&data[1], &node("distributor", "d", &[&generator]).text()).await;
    let value = "v".repeat(1_000);
    let attribute = format!(r#"{{"key":"a","value":{{"stringValue":"{value}"}}}}"#);
    let attributes = format!(
        r#""attributes":[{}],"kind":"#,
        vec![attribute; 17].join(",")
    );
    let request = spans(0..1_000, Side::Server).replace(r#""kind":"#, &attributes);
    let limit = ServerConfig::default().grpc_server_max_recv_msg_size;
    assert!(17 * 1_000 * value.len() > limit.as_usize());
    let body = ask(
        distributor.address(ListenerKind::OtlpHttp),
        "POST",
        "/v1/traces",
        &request,
    )
    .await;
    assert_eq!(body, (200, "{}".to_owned()));
    assert_eq!(
        generator.counts("traces_spanmetrics_calls_total").await,
        1_000.0
    );
    distributor.stop().await;
    generator.stop().await;
}

#[tokio::test]
async fn global_rate_limit_is_divided_among_live_distributors() {
    let data = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let limits = "overrides: {defaults: {ingestion: {rate_strategy: global, rate_limit_bytes: 100, burst_size_bytes: 300}}}";
    let mut plan = node("all", "a", &[]);
    plan.more = limits.to_owned();
    let one = start(&data[0], &plan.text()).await;
    let otlp = one.address(ListenerKind::OtlpHttp);
    let rate_is = async |rate: u64| {
        let says = format!("limit of {rate} bytes a second");
        eventually(&says, async || {
            let (_, body) = ask(otlp, "POST", "/v1/traces", &spans(0..1, Side::Client)).await;
            body.contains(&says)
        })
        .await;
    };
    rate_is(100).await;
    // Runs in its own runtime, so that it can be killed.
    let plan = node("all", "b", &[&one]).text();
    let (kill, killed) = oneshot::channel::<()>();
    let [_, data] = data;
    let other = std::thread::spawn(move || {
        let runtime = Runtime::new().unwrap();
        let _process = runtime.block_on(async {
            let process = start(&data, &plan).await;
            let _ = killed.await;
            process
        });
        runtime.shutdown_background();
    });
    rate_is(50).await;
    kill.send(()).unwrap();
    rate_is(100).await;
    // If it were paused now, it would continue although it hears of no other node.
    let since = Instant::now();
    let cluster = one.mode.cluster().unwrap();
    eventually("to be back alone", async || {
        cluster.has_contact_since(since)
    })
    .await;
    other.join().unwrap();
    one.stop().await;
}

#[tokio::test]
async fn read_only_mode_survives_a_restart_until_it_is_unset() {
    const PAGE: &str = "/generator/read-only";
    let data = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let other = start(&data[0], &node("generator", "g1", &[]).text()).await;
    let plan = node("generator", "g2", &[&other]).text();
    let sees = async |state| {
        eventually("the state of g2", async || {
            let members = other.ring().members();
            let mut found = members.iter().map(|status| &status.member);
            found.any(|member| &*member.id == "g2" && member.state == state)
        })
        .await;
    };
    let node = start(&data[1], &plan).await;
    sees(MemberState::Active).await;
    let (set, unset) = ((200, "set\n".to_owned()), (200, "unset\n".to_owned()));
    let admin = node.address(ListenerKind::Admin);
    assert_eq!(ask(admin, "POST", PAGE, "").await, set);
    sees(MemberState::ReadOnly).await;
    node.stop().await;
    let node = start(&data[1], &plan).await;
    sees(MemberState::ReadOnly).await;
    let admin = node.address(ListenerKind::Admin);
    assert_eq!(ask(admin, "GET", PAGE, "").await, set);
    assert_eq!(ask(admin, "DELETE", PAGE, "").await, unset);
    sees(MemberState::Active).await;
    node.stop().await;
    other.stop().await;
}

/// The operator is about to delete the volume.
#[tokio::test]
async fn downscaled_generator_leaves_no_data_when_its_destination_never_responds() {
    let destination = ShutdownGroup::default();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), "destination").unwrap();
    let url = format!("http://{}/write", listener.local_addr());
    listener.serve(
        Router::new().route("/write", post(std::future::pending::<StatusCode>)),
        ServeOptions::default(),
        destination.shutdown.clone(),
        &destination.tasks,
    );
    let data = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let plan = |id, join: &[&Process], more| {
        let mut plan = node("all", id, join);
        plan.generator = format!("storage: {{remote_write: [{{url: '{url}'}}]{more}}}");
        plan.more = "shutdown_deadline: 30s".to_owned();
        plan.text()
    };
    let goes = start(&data[0], &plan("a", &[], "")).await;
    goes.takes(0..10, Side::Server).await;
    let at_once = ", remote_write_flush_deadline: 10ms";
    let stays = start(&data[1], &plan("b", &[&goes], at_once)).await;
    eventually("both to know each other", async || {
        let reports = goes.mode.cluster().unwrap().ring.reports();
        let placement = goes.mode.cluster().unwrap().ring.view().placement();
        let voters = reports
            .iter()
            .filter(|(_, report)| report.has_quorum == Some(true));
        voters.count() == 2
            && placement
                .members()
                .iter()
                .all(placement::Member::owns_tokens)
    })
    .await;
    let prepare = "/generator/prepare-downscale";
    let prepared = ask(goes.address(ListenerKind::Admin), "POST", prepare, "").await;
    assert_eq!(prepared, (200, "set\n".to_owned()));
    goes.stop().await;
    assert_eq!(stays.counts("traces_spanmetrics_calls_total").await, 10.0);
    // The identity is only removed if no data is left.
    assert!(!data[0].path().join("data/node.json").exists());
    stays.stop().await;
}

/// A generator that is known from gossip but accepts no requests.
async fn silent_generator(to: &Process) -> (Ring, TcpListener) {
    // Connections wait in the backlog.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = MemberlistConfig {
        bind_addr: vec!["127.0.0.1".to_owned()],
        bind_port: 0,
        join_members: vec![to.ring().gossip_address().to_string()],
        secret_keys: vec![settings::Secret::new(KEY)],
        ..MemberlistConfig::default()
    };
    let identity = Identity {
        id: "silent".into(),
        role: Role::Generator,
        address: listener.local_addr().unwrap(),
        token_seed: 7,
        ..to.ring().identity().clone()
    };
    let tasks = TaskGroup::new();
    let ring = Ring::start(
        config.settings().unwrap(),
        identity,
        Clock::system(),
        RingMetrics::register(&mut telemetry::new_metrics_registry()),
        &tasks,
    );
    let ring = ring.await.unwrap();
    ring.set_state(MemberState::Active);
    (ring, listener)
}

#[tokio::test]
async fn edge_halves_for_an_unreachable_generator_are_kept_for_the_next_start() {
    const EDGES: &str = "traces_service_graph_request_total";
    let data = tempfile::tempdir().unwrap();
    let mut plan = node("all", "a", &[]);
    plan.generator = "processor: {service_graphs: {wait: 5m}}".to_owned();
    let processors = "[span-metrics, service-graphs]";
    plan.more =
        format!("overrides: {{defaults: {{metrics_generator: {{processors: {processors}}}}}}}");
    let plan = plan.text();
    let process = start(&data, &plan).await;
    process.takes(0..100, Side::Client).await;
    let (ring, _listener) = silent_generator(&process).await;
    let taken = "spanmill_generator_spans_discarded_total{tenant=\"single-tenant\",processor=\"service-graphs\",reason=\"handed_over\"}";
    eventually("halves on their way", async || {
        process.own_metric(taken).await > 0.0
    })
    .await;
    process.stop().await;
    ring.leave().await;

    let process = start(&data, &plan).await;
    process.takes(0..100, Side::Server).await;
    assert_eq!(process.counts(EDGES).await, 100.0);
    process.stop().await;
}
