//! The form for a tenant's own settings, against a model and in a browser.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use regex::Regex;
use spanmill_integration::traces::{Traces, text_attribute};
use spanmill_integration::{ClusterConfig, Network, Node, Target};
use tempfile::NamedTempFile;

use super::*;

const DIMENSIONS: &str = "metrics_generator.processor.span_metrics.dimensions";
const PROCESSORS: &str = "metrics_generator.processors";
const INTERVAL: &str = "metrics_generator.collection_interval";
const FACTOR: &str = "metrics_generator.native_histogram_bucket_factor";
const FILTERS: &str = "metrics_generator.processor.filter_policies";
const BUCKETS: &str = "metrics_generator.processor.span_metrics.histogram_buckets";
const KIND: &str = "metrics_generator.processor.span_metrics.intrinsic_dimensions.span_kind";
const HISTOGRAMS: &str = "metrics_generator.generate_native_histograms";
const COSTS: &str = "cost_attribution.dimensions";
const PEERS: &str = "metrics_generator.processor.service_graphs.peer_attributes";
const HOSTS: &str = "metrics_generator.processor.host_info.host_identifiers";

/// Settings by their dotted paths.
type Settings = BTreeMap<&'static str, Value>;

/// A page, and the fields that a browser would send from it.
struct Page {
    status: u16,
    html: String,
    fields: Vec<(String, String)>,
}

impl Page {
    async fn of(request: RequestBuilder) -> anyhow::Result<Self> {
        let response = request.bearer_auth("acme").send().await?;
        let (status, html) = (response.status().as_u16(), response.text().await?);
        let tags = Regex::new(r"(?s)<input ([^>]*)>|<textarea ([^>]*)>\n(.*?)</textarea>")?;
        let attribute = Regex::new(r#"([\w-]+)(?:="([^"]*)")?"#)?;
        let mut fields = Vec::new();
        for tag in tags.captures_iter(&html) {
            let attributes = attribute.captures_iter(tag.get(1).or(tag.get(2)).unwrap().as_str());
            let attributes = BTreeMap::from_iter(attributes.map(|it| {
                (
                    it.get(1).unwrap().as_str(),
                    it.get(2).map_or("", |it| it.as_str()),
                )
            }));
            let is_box = matches!(attributes.get("type"), Some(&("checkbox" | "radio")));
            if (!is_box || attributes.contains_key("checked"))
                && !attributes.contains_key("disabled")
            {
                let value = tag
                    .get(3)
                    .map(|it| it.as_str())
                    .or(attributes.get("value").copied());
                let entities = [
                    ("&quot;", "\""),
                    ("&lt;", "<"),
                    ("&gt;", ">"),
                    ("&amp;", "&"),
                ];
                let value = entities
                    .iter()
                    .fold(value.unwrap_or("on").to_owned(), |text, (from, to)| {
                        text.replace(from, to)
                    });
                fields.push((attributes["name"].to_owned(), value));
            }
        }
        Ok(Self {
            status,
            html,
            fields,
        })
    }

    fn get(&self, path: &str) -> Vec<&str> {
        let fields = self
            .fields
            .iter()
            .filter(|it| it.0 == format!("value.{path}"));
        fields.map(|it| it.1.as_str()).collect()
    }

    fn set(&mut self, path: &str, values: &[&str]) {
        let name = format!("value.{path}");
        self.fields.retain(|it| it.0 != name);
        self.fields
            .extend(values.iter().map(|it| (name.clone(), (*it).to_owned())));
    }

    /// Returns the markup of a control.
    fn control(&self, path: &str) -> &str {
        let (_, rest) = self.html.split_once(&format!(" id=\"{path}\"")).unwrap();
        rest.split("<div class=\"control").next().unwrap()
    }

    async fn save(&self, spanmill: &Spanmill) -> anyhow::Result<Self> {
        let mut url = reqwest::Url::parse(&spanmill.api("/"))?;
        let fields = self
            .fields
            .iter()
            .map(|(name, value)| (name, value.replace('\n', "\r\n")));
        url.query_pairs_mut()
            .extend_pairs(fields)
            .append_pair("apply", "");
        let request = client().post(spanmill.api("/own-settings"));
        let request = request.header("Origin", spanmill.api(""));
        Self::of(request.body(url.query().unwrap().to_owned())).await
    }
}

async fn start() -> anyhow::Result<(Spanmill, NamedTempFile)> {
    let plan = json!({"cost_attribution": {"dimensions": {"cell": ""}}, "metrics_generator": {
        "processors": ["span-metrics"],
        "allowed_processors": ["span-metrics", "service-graphs", "requests"],
        "collection_interval": "1s",
        "processor": {"span_metrics": {"dimensions": ["http.route"]}},
    }});
    let file = NamedTempFile::new()?;
    let runtime = json!({"plans": {"pro": plan}, "overrides": {"acme": {"plan": "pro"}}});
    std::fs::write(&file, runtime.to_string())?;
    let config = json!({
        "multitenancy_enabled": true,
        "overrides": {
            "per_tenant_override_config": file.path(),
            "operator_api": {"enabled": true},
            "user_configurable_overrides": {"enabled": true},
        },
        "authentication": {"credentials": [
            {"name": "operators", "bearer_hash": hash_token("operators"), "tenants": ["*"], "roles": ["read", "admin"]},
            {"name": "acme", "bearer_hash": hash_token("acme"), "tenants": ["acme"], "roles": ["write", "read", "admin"]},
        ]},
    });
    let builder = Spanmill::builder().token("operators");
    Ok((builder.config(&config.to_string()).start().await?, file))
}

fn nested(path: &str, value: &Value) -> Value {
    path.rsplit('.')
        .fold(value.clone(), |it, key| json!({key: it}))
}

/// Returns the values that are no blocks, by their dotted paths.
fn leaves(path: &str, value: &Value) -> BTreeMap<String, Value> {
    match value.as_object() {
        Some(block) => block
            .iter()
            .flat_map(|(key, it)| leaves(&format!("{path}.{key}"), it))
            .collect(),
        None => [(path.trim_start_matches('.').to_owned(), value.clone())].into(),
    }
}

async fn own_leaves(spanmill: &Spanmill) -> anyhow::Result<BTreeMap<String, Value>> {
    let request = client().get(spanmill.api("/api/overrides"));
    let response = request.bearer_auth("acme").send().await?;
    if response.status() == 404 {
        return Ok(BTreeMap::new());
    }
    Ok(leaves("", &serde_json::from_str(&response.text().await?)?))
}

/// Returns what a person may enter in a control, and the value that it means.
fn edits() -> Vec<(&'static str, Vec<&'static str>, Value)> {
    let filter =
        "- exclude:\n    match_type: strict\n    attributes: [{key: span.a, value: \"5\"}]";
    let policy = json!([{"exclude": {"match_type": "strict", "attributes": [{"key": "span.a", "value": "5"}]}}]);
    vec![
        (DIMENSIONS, vec!["http.route"], json!(["http.route"])),
        (
            DIMENSIONS,
            vec![" region \n\nv1.10\n<b>&\"\n"],
            json!(["region", "v1.10", "<b>&\""]),
        ),
        (DIMENSIONS, vec![""], json!([])),
        (INTERVAL, vec!["30s"], json!("30s")),
        (INTERVAL, vec![" 1m"], json!("1m")),
        (FACTOR, vec!["1.10"], json!(1.1)),
        (FACTOR, vec!["2"], json!(2)),
        (FILTERS, vec![filter], policy),
        (FILTERS, vec!["# none"], json!([])),
        (BUCKETS, vec!["0.25,1\n2.5"], json!([0.25, 1, 2.5])),
        (KIND, vec![], json!(false)),
        (KIND, vec!["true"], json!(true)),
        (HISTOGRAMS, vec!["classic"], json!("classic")),
        (HISTOGRAMS, vec!["both"], json!("both")),
        (
            COSTS,
            vec!["team:\nk8s.pod: pod"],
            json!({"team": "", "k8s.pod": "pod"}),
        ),
        (COSTS, vec!["team: owner"], json!({"team": "owner"})),
        (PROCESSORS, vec![], json!([])),
        (PROCESSORS, vec!["requests"], json!(["requests"])),
        (
            PROCESSORS,
            vec!["service-graphs", "requests"],
            json!(["requests", "service-graphs"]),
        ),
    ]
}

/// Returns what a colleague may set through the API. The form hides some of it, or could not spell it.
fn colleagues_changes() -> Vec<(&'static str, Value)> {
    vec![
        (PEERS, json!(["two\nlines", " padded "])),
        (PEERS, json!(["db.name", "1.10"])),
        (HOSTS, json!(["host.name"])),
        (PROCESSORS, json!(["host-info", "requests", "span-metrics"])),
        (DIMENSIONS, json!(["team"])),
        (INTERVAL, json!("90s")),
    ]
}

/// Returns the processors of a list that have a checkbox, and the others.
fn split_processors(list: Option<&Value>) -> (Vec<Value>, Vec<Value>) {
    let names = list.and_then(Value::as_array).cloned().unwrap_or_default();
    names
        .into_iter()
        .partition(|it| it == "requests" || it == "service-graphs")
}

#[tokio::test]
async fn forall_edits_the_form_stores_exactly_what_was_touched() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (mut random, mut own) = (StdRng::seed_from_u64(7), Settings::new());
    let mut inherited = Settings::from([
        (DIMENSIONS, json!(["http.route"])),
        (FACTOR, json!(1.1)),
        (FILTERS, json!([])),
        (KIND, json!(true)),
        (HISTOGRAMS, json!("classic")),
    ]);
    for step in 0..80 {
        let mut page = Page::of(client().get(spanmill.api("/own-settings"))).await?;
        assert!(!page.html.contains("host_info") || own.contains_key(HOSTS));
        let mut touched = BTreeMap::new();
        for (path, typed, value) in edits().sample(&mut random, step % 4).cloned() {
            page.set(path, &typed);
            let shown = match path {
                PROCESSORS => Some(split_processors(own.get(path)).0.into()),
                _ => own.get(path).or(inherited.get(path)).cloned(),
            };
            touched.insert(path, (shown.as_ref() != Some(&value)).then_some(value));
        }
        touched.retain(|_, value| value.is_some());
        for path in own.keys().filter(|_| random.random_bool(0.15)) {
            let keys = json!(Vec::from_iter(path.split('.'))).to_string();
            let field = format!("name=\"unset\" value=\"{}\"", keys.replace('"', "&quot;"));
            assert!(page.html.contains(&field), "step {step}: {path}");
            page.fields.push(("unset".to_owned(), keys));
            touched.insert(*path, None);
        }
        match random.random_range(0..5) {
            0 | 1 => {
                let (path, value) = colleagues_changes().choose(&mut random).unwrap().clone();
                let request = client()
                    .patch(spanmill.api("/api/overrides"))
                    .bearer_auth("acme");
                text_of(request.body(nested(path, &value).to_string())).await?;
                let before = own.insert(path, value);
                page = page.save(&spanmill).await?;
                assert_eq!(page.status, 412, "step {step}");
                if path != PROCESSORS && touched.get(path).is_some_and(Option::is_some) {
                    let is_told = page.control(path).contains("Someone has changed this");
                    assert_eq!(is_told, before.as_ref() != own.get(path), "step {step}");
                }
            }
            2 if !touched.contains_key(FACTOR) => {
                let valid = page.get(FACTOR)[0].to_owned();
                // An empty field removes an own value, but cannot remove the plan's.
                let wrong = *["1,5", "0.5", ""][..3 - usize::from(own.contains_key(FACTOR))]
                    .choose(&mut random)
                    .unwrap();
                page.set(FACTOR, &[wrong]);
                page = page.save(&spanmill).await?;
                assert_eq!(
                    (page.status, page.get(FACTOR)),
                    (400, vec![wrong]),
                    "step {step}"
                );
                assert!(page.control(FACTOR).contains("note bad"), "{}", page.html);
                page.set(FACTOR, &[&valid]);
            }
            3 => {
                let value = json!([format!("of.plan{step}")]);
                let request = client()
                    .patch(spanmill.api(OVERRIDES))
                    .bearer_auth("operators");
                text_of(request.body(json!({"settings": nested(DIMENSIONS, &value)}).to_string()))
                    .await?;
                inherited.insert(DIMENSIONS, value);
            }
            _ => {}
        }
        let saved = page.save(&spanmill).await?;
        let is_done = ["Saved.", "You have changed nothing"]
            .iter()
            .any(|it| saved.html.contains(it));
        assert!(is_done, "step {step}: {}", saved.html);
        for (path, mut value) in touched {
            if let (PROCESSORS, Some(Value::Array(checked))) = (path, &mut value) {
                checked.extend(split_processors(own.get(path)).1);
                checked.sort_by_key(Value::to_string);
            }
            match value.filter(|it| path != PROCESSORS || *it != json!([])) {
                Some(value) => own.insert(path, value),
                None => own.remove(path),
            };
        }
        let want = BTreeMap::from_iter(own.iter().flat_map(|(path, value)| leaves(path, value)));
        assert_eq!(own_leaves(&spanmill).await?, want, "step {step}");
    }
    spanmill.stop().await.map(drop)
}

async fn send_forever(spanmill: &Spanmill) -> anyhow::Result<()> {
    for number in 1_u64.. {
        let traces = Traces::of_service("checkout").spans("pay", 1, Duration::ZERO, number);
        let mut request = traces.request();
        request.resource_spans[0].scope_spans[0].spans[0].attributes = vec![
            text_attribute("http.route", "/canary"),
            text_attribute("region", &format!("canary-{}", number % 3)),
            text_attribute("order.id", &format!("canary-{number}")),
        ];
        let push = client().post(spanmill.otlp_http()).bearer_auth("acme");
        let push = push.header("Content-Type", "application/x-protobuf");
        text_of(push.body(request.encode_to_vec())).await?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

#[tokio::test]
async fn customer_previews_saves_and_resets_settings_in_a_browser() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let url = spanmill.api("");
    let arguments = [url.as_str(), "acme"];
    tokio::select! {
        result = send_forever(&spanmill) => result?,
        result = python::browse("browse_own_settings.py", &arguments) => drop(result?),
    }
    let want = [(INTERVAL.to_owned(), json!("30s"))];
    assert_eq!(own_leaves(&spanmill).await?, want.into());
    spanmill.stop().await.map(drop)
}

#[test]
fn distributor_suggests_the_attributes_that_a_generator_reads() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (store, mut config) = (tempfile::tempdir()?, usage::config());
        config["overrides"]["user_configurable_overrides"] =
            json!({"enabled": true, "client": {"local": {"path": store.path()}}});
        config["node_authentication"] = json!({"token": "token-of-the-cluster"});
        config["authentication"] = json!({"credentials": [
            {"name": "acme", "bearer_hash": hash_token("acme"), "tenants": ["acme"], "roles": ["write", "read", "admin"]},
        ]});
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let _generator = Node::start(first, Target::Generator, &config).await?;
        let distributor = Node::start(second, Target::Distributor, &config).await?;
        eventually("a suggestion", || async {
            let push = client().post(distributor.otlp_http()).bearer_auth("acme");
            let push = push.header("Content-Type", "application/json");
            text_of(push.body(usage::spans(0))).await?;
            let page = Page::of(client().get(distributor.api("/own-settings"))).await?;
            let row = r#"data-attribute="resource.service.name" data-values="1""#;
            ensure!(page.html.contains(row), "status {}", page.status);
            Ok(())
        })
        .await
    })
}
