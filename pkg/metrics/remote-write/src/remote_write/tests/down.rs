//! A destination that fails for all tenants, which opens its circuit breaker.

use std::sync::atomic::{AtomicBool, AtomicUsize};

use super::*;

const TENANTS: usize = 40;

/// The requests that may arrive before the circuit breaker opens.
const BEFORE: usize = 100;

/// A destination that responds slowly with an error while it is down.
#[derive(Clone, Default)]
struct Down {
    is_up: Arc<AtomicBool>,
    requests: Arc<AtomicUsize>,
    under_way: Arc<AtomicUsize>,
    /// The most requests in flight at the same time after the first [`BEFORE`].
    most: Arc<AtomicUsize>,
    taken: Arc<Mutex<Vec<String>>>,
}

impl Down {
    async fn start() -> (Self, String) {
        let destination = Self::default();
        let router = Router::new()
            .fallback(Self::handle)
            .with_state(destination.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/api/v1/write", listener.local_addr().unwrap());
        TaskGroup::new().spawn("test-destination", async move {
            axum::serve(listener, router).await.unwrap();
        });
        (destination, url)
    }

    async fn handle(State(destination): State<Self>, headers: HeaderMap, _: Bytes) -> Response {
        if destination.is_up.load(Ordering::SeqCst) {
            let tenant = headers["x-scope-orgid"].to_str().unwrap().to_owned();
            destination.taken.lock().push(tenant);
            return response_with(204, &[], "");
        }
        let under_way = destination.under_way.fetch_add(1, Ordering::SeqCst) + 1;
        if destination.requests.fetch_add(1, Ordering::SeqCst) >= BEFORE {
            destination.most.fetch_max(under_way, Ordering::SeqCst);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        destination.under_way.fetch_sub(1, Ordering::SeqCst);
        response_with(503, &[], "down")
    }
}

#[tokio::test]
async fn one_request_at_a_time_probes_it_until_it_recovers_for_all() {
    let (destination, url) = Down::start().await;
    let fixture = start(vec![endpoint_of_ones(&url)], true);
    let mut names: Vec<_> = (0..TENANTS).map(|number| format!("t{number:02}")).collect();
    let writers: Vec<_> = names.iter().map(|name| fixture.writer(name)).collect();
    for writer in &writers {
        write_one(writer, 1.0);
    }
    while destination.requests.load(Ordering::SeqCst) < 2 * BEFORE {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(destination.most.load(Ordering::SeqCst), 1);
    // A flush at the end of the process does not wait for it.
    let left = fixture.remote_write.flush(Duration::from_secs(600)).await;
    assert_eq!(left, TENANTS as u64);

    destination.is_up.store(true, Ordering::SeqCst);
    while fixture.remote_write.flush(Duration::ZERO).await > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut taken = destination.taken.lock().clone();
    taken.sort_unstable();
    names.sort_unstable();
    assert_eq!(taken, names);
}

/// The settings get a new address while it is down.
#[tokio::test]
async fn all_tenants_change_to_a_new_destination_at_once() {
    let (destination, url) = Down::start().await;
    let mut settings = endpoint_of_ones(&url);
    settings["queue_config"]["min_backoff"] = json!("1h");
    settings["queue_config"]["max_backoff"] = json!("1h");
    let fixture = start(vec![settings.clone()], true);
    let writers: Vec<_> = (0..TENANTS)
        .map(|number| fixture.writer(&format!("t{number:02}")))
        .collect();
    for writer in writers.iter().take(8) {
        write_one(writer, 1.0);
    }
    while destination.requests.load(Ordering::SeqCst) < 8
        || destination.under_way.load(Ordering::SeqCst) > 0
    {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for writer in writers.iter().skip(8) {
        write_one(writer, 1.0);
    }
    let (up, url) = Down::start().await;
    up.is_up.store(true, Ordering::SeqCst);
    settings["url"] = json!(url);
    let endpoint: EndpointConfig = serde_json::from_value(settings).unwrap();
    let destinations = TenantDestinations {
        endpoints: vec![endpoint].into(),
        headers: BTreeMap::new(),
    };
    for writer in &writers {
        writer.set_destinations(&destinations);
    }
    fixture.flush().await;
    assert_eq!(up.taken.lock().len(), TENANTS);
}

/// The response of the old destination arrives after the change, and must not affect the new one.
#[tokio::test]
async fn request_in_flight_when_its_destination_changes_is_sent_to_the_new_one_at_once() {
    let (destination, url) = Down::start().await;
    let mut settings = endpoint_of_ones(&url);
    settings["queue_config"]["min_backoff"] = json!("1h");
    settings["queue_config"]["max_backoff"] = json!("1h");
    let fixture = start(vec![settings.clone()], true);
    let writer = fixture.writer("acme");
    write_one(&writer, 1.0);
    while destination.under_way.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    let (up, url) = Down::start().await;
    up.is_up.store(true, Ordering::SeqCst);
    settings["url"] = json!(url);
    writer.set_destinations(&TenantDestinations {
        endpoints: vec![serde_json::from_value(settings).unwrap()].into(),
        headers: BTreeMap::new(),
    });
    fixture.flush().await;
    assert_eq!(up.taken.lock()[..], ["acme"]);
}

/// With more tenants than queues that may run at the same time.
#[tokio::test]
async fn destination_that_does_not_respond_delays_no_other_destination() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut silent = endpoint(&format!("http://{}", listener.local_addr().unwrap()));
    silent["name"] = json!("silent");
    silent["remote_timeout"] = json!("1h");
    let tasks = TaskGroup::new();
    tasks.spawn("silent-destination", async move {
        let mut connections = Vec::new();
        while let Ok(connection) = listener.accept().await {
            connections.push(connection);
        }
    });
    let (up, url) = Down::start().await;
    up.is_up.store(true, Ordering::SeqCst);
    let fixture = start(vec![silent, endpoint(&url)], true);
    let writers: Vec<_> = (0..400)
        .map(|number| fixture.writer(&format!("t{number}")))
        .collect();
    for writer in &writers {
        write_one(writer, 1.0);
    }
    let taken = async {
        while up.taken.lock().len() < writers.len() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), taken)
        .await
        .unwrap();
}
