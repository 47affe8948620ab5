//! Requests and failures equal what applications with real instrumentation counted themselves
//! (`integration/libraries/run.py`). These tests replay the recorded spans in random batches.

mod full_suite;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::Deserialize;
use serde_json::{Value, json};
use spanmill_integration::http::{client, text_of};
use spanmill_integration::{Exposition, Spanmill, eventually};

/// The default of the setting `wait`: how long a span may wait for others before it counts.
const WAIT: Duration = Duration::from_secs(10);

/// The replays of each recording, by the most spans in a push. The first has them all in one.
const LARGEST_PUSHES: [usize; 4] = [usize::MAX, 40, 12, 4];

/// How many times longer than the handlers their recorded spans may be.
const RECORDED_OVERHEAD: f64 = 1.5;

/// An application's own counts for a service or one of its endpoints.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    service: String,
    endpoint: Option<String>,
    requests: u32,
    failures: u32,
    /// The total time in the handlers.
    seconds: Option<f64>,
    /// The number of requests that are connections, and belong in no histogram.
    #[serde(default)]
    long_lived: u32,
}

/// The numbers that must be exact. `durations` is the count of the histogram.
#[derive(Debug, Default, PartialEq)]
struct Counts {
    requests: f64,
    failures: f64,
    durations: f64,
}

/// A service, and an endpoint if the application counts by endpoint.
type Key<'a> = (&'a str, Option<&'a str>);

fn recordings() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/libraries")
}

fn recorded_truth(library: &str) -> anyhow::Result<Vec<Row>> {
    let text = std::fs::read_to_string(recordings().join(library).join("truth.json"))?;
    Ok(serde_json::from_str(&text)?)
}

/// Returns a `ResourceSpans` in OTLP/JSON for each recorded span. The last span ends now.
#[allow(
    clippy::disallowed_methods,
    reason = "spans must end now by the clock of the process under test"
)]
fn recorded_spans(library: &str) -> anyhow::Result<Vec<Value>> {
    let text = std::fs::read_to_string(recordings().join(library).join("spans.jsonl"))?;
    let spans = text.lines().map(serde_json::from_str);
    let mut spans = spans.collect::<Result<Vec<Value>, _>>()?;
    let mut times = Vec::new();
    for span in &mut spans {
        find_times(span, &mut times);
    }
    let nanoseconds = |time: &Value| time.as_str().unwrap().parse::<u128>().unwrap();
    let last = times.iter().map(|time| nanoseconds(time)).max();
    let last = last.context("no spans")?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
    for time in times {
        *time = (nanoseconds(time) + now - last).to_string().into();
    }
    Ok(spans)
}

fn find_times<'a>(value: &'a mut Value, times: &mut Vec<&'a mut Value>) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| find_times(item, times)),
        Value::Object(fields) => {
            for (key, field) in fields {
                if key.ends_with("UnixNano") {
                    times.push(field);
                } else {
                    find_times(field, times);
                }
            }
        }
        _ => {}
    }
}

fn true_counts(truth: &[Row]) -> BTreeMap<Key<'_>, Counts> {
    let counts = truth.iter().map(|row| {
        let counts = Counts {
            requests: row.requests.into(),
            failures: row.failures.into(),
            durations: (row.requests - row.long_lived).into(),
        };
        ((row.service.as_str(), row.endpoint.as_deref()), counts)
    });
    counts.collect()
}

/// Returns a line for each difference between the series and the truth. A span contains its handler,
/// so it is at least as long; `overhead` limits by which factor it is longer.
fn differences(series: &Exposition, truth: &[Row], overhead: f64) -> Vec<String> {
    let expected = true_counts(truth);
    let mut counted = BTreeMap::<Key<'_>, Counts>::new();
    let mut seconds = BTreeMap::<Key<'_>, f64>::new();
    for sample in series.samples.iter().filter(|sample| sample.value != 0.0) {
        let label = |name| sample.labels.get(name).map_or("", String::as_str);
        let service = label("service");
        let by_endpoint = !expected.contains_key(&(service, None));
        let key = (service, by_endpoint.then(|| label("endpoint")));
        let total = match sample.name.as_str() {
            "traces_requests_total" => &mut counted.entry(key).or_default().requests,
            "traces_requests_failed_total" => &mut counted.entry(key).or_default().failures,
            "traces_requests_duration_seconds_count" => {
                &mut counted.entry(key).or_default().durations
            }
            "traces_requests_duration_seconds_sum" => seconds.entry(key).or_default(),
            _ => continue,
        };
        *total += sample.value;
    }

    let mut lines = Vec::new();
    let none = Counts::default();
    let keys: BTreeSet<_> = expected.keys().chain(counted.keys()).collect();
    for key in keys {
        let [right, found] = [&expected, &counted].map(|counts| counts.get(key).unwrap_or(&none));
        if found != right {
            lines.push(format!("{key:?} has {found:?}, not {right:?}"));
        }
    }
    for row in truth {
        let key = (row.service.as_str(), row.endpoint.as_deref());
        let found = seconds.get(&key).copied().unwrap_or_default();
        // The application and its SDK read different clocks.
        if let Some(right) = row.seconds
            && !(0.99 * right..=overhead * right).contains(&found)
        {
            lines.push(format!("{key:?} took {found:.3} s, not {right:.3} s"));
        }
    }
    lines
}

/// Returns when the series of the tenants are final. To poll for the right numbers would accept a count
/// on its way to a wrong one.
async fn final_counts(spanmill: &Spanmill, tenants: &[&str]) -> anyhow::Result<()> {
    tokio::time::sleep(WAIT).await;
    // Not `settled`: service graphs keep a span whose parent is missing for ten minutes.
    spanmill.ledger().await?;
    let collections = |metrics: &Exposition, tenant| {
        let name = "spanmill_generator_registry_collections_total";
        metrics.sum(name, &[("tenant", tenant)])
    };
    let before = spanmill.metrics().await?;
    eventually("a whole collection of each tenant", || async {
        let now = spanmill.metrics().await?;
        for tenant in tenants {
            let since = collections(&now, *tenant) - collections(&before, *tenant);
            ensure!(since >= 2.0, "{tenant} has finished {since}");
        }
        Ok(())
    })
    .await
}

async fn replay_with(processors: &str) -> anyhow::Result<()> {
    let config = format!(
        "
        multitenancy_enabled: true
        overrides: {{defaults: {{metrics_generator: {{processors: [{processors}]}}}}}}
        "
    );
    let spanmill = Spanmill::builder().config(&config).start().await?;
    // `make test-full` sets this variable.
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut libraries = BTreeSet::new();
    for entry in std::fs::read_dir(recordings())? {
        libraries.insert(entry?.file_name().to_string_lossy().into_owned());
    }
    ensure!(!libraries.is_empty(), "no recordings");

    let mut replays = Vec::new();
    for library in &libraries {
        let mut spans = recorded_spans(library)?;
        for (number, largest) in LARGEST_PUSHES.into_iter().enumerate() {
            let tenant = format!("{library}.{number}");
            spans.shuffle(&mut random);
            let mut rest = spans.as_slice();
            while !rest.is_empty() {
                let size = random.random_range(1..=largest).min(rest.len());
                let (push, later) = rest.split_at(size);
                let request = client()
                    .post(spanmill.otlp_http())
                    .header("X-Scope-OrgID", &tenant)
                    .header("Content-Type", "application/json")
                    .body(json!({ "resourceSpans": push }).to_string());
                let response = text_of(request).await?;
                ensure!(!response.contains("rejected"), "{tenant}: {response}");
                rest = later;
            }
            replays.push((tenant, library));
        }
    }

    let tenants: Vec<_> = replays.iter().map(|(tenant, _)| tenant.as_str()).collect();
    final_counts(&spanmill, &tenants).await?;
    let mut wrong = Vec::new();
    for (tenant, library) in &replays {
        let series = spanmill.generated(tenant).await?;
        let lines = differences(&series, &recorded_truth(library)?, RECORDED_OVERHEAD);
        wrong.extend(lines.iter().map(|line| format!("{tenant}: {line}")));
    }
    spanmill.stop().await?;
    ensure!(wrong.is_empty(), "with seed {seed}:\n{}", wrong.join("\n"));
    Ok(())
}

#[tokio::test]
async fn recordings_give_the_true_counts_in_any_batches() -> anyhow::Result<()> {
    replay_with("requests").await
}

#[tokio::test]
async fn recordings_give_the_true_counts_beside_service_graphs() -> anyhow::Result<()> {
    replay_with("requests, service-graphs").await
}
