//! Changes that would take inherited headers to another server.

use std::collections::BTreeSet;

use overrides::NamedSecret;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use settings::Secret;

use super::*;

const CONFIG: &str = "metrics_generator: {storage: {remote_write: [{url: 'https://ours/push'}]}}";

/// The values of inherited keys start with `file`.
const FILE: &str = "
plans:
  open: {metrics_generator: {remote_write_headers: {authorization: null}}}
  keyed: {metrics_generator: {remote_write_headers: {Authorization: file-of-plan}}}
  moved: {metrics_generator: {remote_write: [{url: 'http://second:81'}]}}
overrides:
  '*': {metrics_generator: {remote_write_headers: {Authorization: file-of-all, x-scope-orgid: id}}}
";

const ENTRY: &str = "  acme: {metrics_generator: {remote_write_headers: {x-key: file-of-entry}}}";

pub(super) async fn start(storage: &Path, file: &str) -> Process {
    let path = storage.join("runtime.yaml");
    fs::write(&path, file).unwrap();
    let secret = |(name, value): (&str, &str)| {
        let secret = NamedSecret {
            value: Secret::new(value),
            ..NamedSecret::default()
        };
        (name.to_owned(), secret)
    };
    let config = OverridesConfig {
        per_tenant_override_config: path,
        secrets: [("key", "named"), ("url", "https://hidden/?token")]
            .map(secret)
            .into(),
        ..OverridesConfig::default()
    };
    let started = Process::start_with(storage, 0, CONFIG, config).await;
    started.unwrap()
}

pub(super) fn generator(settings: Value) -> Value {
    json!({"metrics_generator": settings})
}

pub(super) fn to(url: &str) -> Value {
    generator(json!({"remote_write": [{"url": url}]}))
}

pub(super) fn headers(headers: Value) -> Value {
    generator(json!({"remote_write_headers": headers}))
}

pub(super) fn request(settings: &Value, hours: Option<u64>) -> ChangeRequest {
    let expires_in = hours.map(|hours| format!("{hours}h"));
    from_value(json!({"settings": settings, "expires_in": expires_in})).unwrap()
}

impl Process {
    /// Returns the warnings, or the text of the rejection.
    pub(super) async fn patch(
        &self,
        settings: Value,
        hours: Option<u64>,
    ) -> Result<Vec<String>, String> {
        let change = OperatorChange::Patch(request(&settings, hours));
        let response = self.change(change).await;
        Ok(response.map_err(|error| error.to_string())?.warnings)
    }

    pub(super) fn sent_headers(&self) -> String {
        let config = self.overrides.for_tenant(&acme());
        let headers = config.remote_write_headers.iter();
        Vec::from_iter(headers.map(|(name, value)| format!("{name}={}", value.expose()))).join(" ")
    }
}

#[tokio::test]
async fn rejection_names_the_headers_and_both_of_its_remedies_work() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), &format!("{FILE}{ENTRY}")).await;
    assert_eq!(
        process.patch(to("https://theirs"), None).await.unwrap_err(),
        "metrics_generator.remote_write[0].url: would receive the inherited headers Authorization from \"*\", \
         x-key from the tenant's entry, although only the API names this server. To drop them, also set \
         metrics_generator.remote_write_headers to {\"Authorization\":\"\",\"x-key\":\"\"}. To send them on \
         purpose, set that to {\"Authorization\":{\"secret\":\"NAME\"},\"x-key\":{\"secret\":\"NAME\"}} with a \
         name from overrides.secrets"
    );
    let both = generator(json!({
        "remote_write": [{"url": "https://theirs"}],
        "remote_write_headers": {"AUTHORIZATION": "", "X-Key": {"secret": "key"}},
    }));
    assert_eq!(process.patch(both, None).await, Ok(Vec::new()));
    assert_eq!(process.sent_headers(), "X-Key=named x-scope-orgid=id");

    let back = generator(json!({"remote_write": null}));
    assert_eq!(
        process.patch(back, None).await.unwrap(),
        [
            "metrics_generator.remote_write_headers.AUTHORIZATION: is empty, so the destinations in the files do \
          not get this header; unset it if they need it"
        ]
    );
}

#[tokio::test]
async fn stored_exposure_stays_with_a_warning_but_cannot_grow_or_return() {
    let storage = tempfile::tempdir().unwrap();
    let before = start(storage.path(), "overrides: {}").await;
    before.patch(to("https://theirs"), None).await.unwrap();
    let process = start(storage.path(), FILE).await;
    assert_eq!(
        process.sent_headers(),
        "Authorization=file-of-all x-scope-orgid=id"
    );
    let warnings = process.overrides.warnings(None);
    let warnings = Vec::from_iter(warnings.iter().filter(|it| it.tenant == Some(acme())));
    let want =
        "metrics_generator.remote_write[0].url: receives the inherited header Authorization from";
    assert!(
        warnings.len() == 1 && warnings[0].to_string().starts_with(want),
        "{warnings:?}"
    );
    let unrelated = process.patch(generator(series(5)), None).await;
    assert_eq!(unrelated, Ok(vec![warnings[0].to_string()]));

    let dropped = headers(json!({"Authorization": ""}));
    for (name, settings, hours, is_accepted) in [
        ("another path", to("https://theirs:443/v2"), None, true),
        ("another port", to("https://theirs:444"), None, false),
        ("another key", json!({"plan": "keyed"}), None, false),
        ("a temporary remedy", dropped, Some(1), true),
        ("its early end", headers(Value::Null), None, false),
        ("a removal", generator(Value::Null), None, true),
    ] {
        let result = process.patch(settings, hours).await;
        assert_eq!(result.is_ok(), is_accepted, "{name}: {result:?}");
    }
    assert_eq!(process.overrides.warnings(Some(&acme())), []);
    assert!(process.roll_back(Some(1)).await.is_err());
}

#[tokio::test]
async fn import_restores_the_account_but_no_exposure() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let source = start(old.path(), "overrides: {}").await;
    source.patch(to("https://theirs"), None).await.unwrap();
    source.suspend().await;
    let part = api::backup::BackupPart {
        content: source.api.export(&acme()).await.unwrap(),
        ..Default::default()
    };
    let target = start(new.path(), FILE).await;
    let (api, tenant) = (&target.api, acme());
    for is_first in [true, false] {
        let plan = api
            .plan_import(&tenant, &part, Default::default())
            .await
            .unwrap();
        let is_named = plan
            .response
            .invalid_settings
            .concat()
            .contains("inherited header");
        assert_eq!([is_named, plan.response.is_changed], [is_first; 2]);
        api.import(&tenant, &plan, &Attribution::default())
            .await
            .unwrap();
        assert!(api.read(&tenant).await.unwrap().0.settings.is_empty());
        assert!(target.layers.accounts().is_suspended(&tenant));
    }
    assert!(target.roll_back(None).await.is_err());
    let corrected = start(new.path(), "overrides: {}").await;
    corrected.roll_back(None).await.unwrap();
    let restored = corrected.api.read(&tenant).await.unwrap().0.settings;
    assert_eq!(Value::from(restored), to("https://theirs"));
}

#[tokio::test]
async fn temporary_exposure_cannot_become_permanent() {
    let storage = tempfile::tempdir().unwrap();
    let before = start(storage.path(), "overrides: {}").await;
    before.patch(to("https://theirs"), Some(1)).await.unwrap();
    let process = start(storage.path(), FILE).await;
    let error = process.patch(to("https://theirs"), None).await.unwrap_err();
    assert!(error.contains("so from 1970-01-01T01:00:00Z"), "{error}");
}

#[tokio::test]
async fn destinations_cannot_change_while_the_inherited_headers_are_unknown() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), "overrides: {acme: {misspelled: 1}}").await;
    let error = process.patch(to("https://theirs"), None).await.unwrap_err();
    assert!(error.ends_with("correct the file first"), "{error}");
    process.patch(generator(series(5)), None).await.unwrap();
}

/// Destinations, each with the servers that see its headers.
fn destinations() -> Vec<(Value, Vec<&'static str>)> {
    let oauth2 = json!({"client_id": "a", "token_url": "https://theirs/token"});
    vec![
        (json!({"url": "https://OURS:443/other"}), vec!["ours"]),
        (
            json!({"url": "https://ours", "oauth2": oauth2}),
            vec!["ours"],
        ),
        (json!({"url": "http://ours:443"}), vec!["without TLS"]),
        (json!({"url": "https://ours:444"}), vec!["other port"]),
        (json!({"url": "http://second:81/a"}), vec!["second"]),
        (json!({"url": "https://theirs"}), vec!["theirs"]),
        (json!({"url": {"secret": "url"}}), vec!["hidden"]),
        (
            json!({"url": "https://ours", "proxy_url": "http://proxy"}),
            vec!["ours", "proxy"],
        ),
    ]
}

/// The plain model: returns the keys that a document lets through, and whether they reach a server that no file names.
fn model(document: &Value, has_entry: bool) -> (BTreeSet<&'static str>, bool) {
    let generator = &document["metrics_generator"];
    let plan = document["plan"].as_str().unwrap_or_default();
    let authorization = match plan {
        "open" => None,
        "keyed" => Some("file-of-plan"),
        _ => Some("file-of-all"),
    };
    let set = generator["remote_write_headers"].as_object();
    let set = Vec::from_iter(
        set.into_iter()
            .flatten()
            .map(|(name, _)| name.to_lowercase()),
    );
    let inherited = [
        ("authorization", authorization),
        ("x-key", has_entry.then_some("file-of-entry")),
    ];
    let inherited = inherited.into_iter();
    let keys = inherited.filter(|(name, _)| !set.iter().any(|set| set == name));
    let keys = BTreeSet::from_iter(keys.filter_map(|(_, value)| value));
    let list = generator["remote_write"].as_array();
    let is_foreign = destinations().iter().any(|(destination, servers)| {
        let is_named =
            |server: &&str| *server == "ours" || (*server == "second" && plan == "moved");
        list.is_some_and(|list| list.contains(destination)) && !servers.iter().all(is_named)
    });
    let leaks = is_foreign && !keys.is_empty();
    (keys, leaks)
}

fn random_settings(random: &mut StdRng) -> Value {
    let mut settings = json!({"metrics_generator": {}});
    let generator = &mut settings["metrics_generator"];
    if random.random_bool(0.7) {
        let all = destinations();
        let list = (0..random.random_range(0..4)).map(|_| all.choose(random).unwrap().0.clone());
        let list = Value::from_iter(list);
        generator["remote_write"] = if random.random_bool(0.8) {
            list
        } else {
            Value::Null
        };
    }
    for names in [["Authorization", "authorization"], ["X-Key", "x-key"]] {
        if random.random_bool(0.3) {
            let values = [json!(""), json!({"secret": "key"}), Value::Null];
            let name = *names.choose(random).unwrap();
            generator["remote_write_headers"][name] = values.choose(random).unwrap().clone();
        }
    }
    if random.random_bool(0.3) {
        let plans = [Some("open"), Some("keyed"), Some("moved"), Some(""), None];
        settings["plan"] = json!(plans.choose(random).unwrap());
    }
    settings
}

#[tokio::test]
async fn forall_sequences_of_changes_exactly_those_that_would_ever_leak_a_key_are_rejected() {
    let mut outcomes = [0, 0];
    for seed in 0..6 {
        let (mut random, has_entry) = (StdRng::seed_from_u64(seed), seed % 2 == 0);
        let storage = tempfile::tempdir().unwrap();
        let file = format!("{FILE}{}", if has_entry { ENTRY } else { "" });
        let process = start(storage.path(), &file).await;
        // Without inherited headers every change is valid, so this process shows what one leads to.
        let harmless = tempfile::tempdir().unwrap();
        let plans = "plans: {open: {}, keyed: {}, moved: {}}";
        let unguarded = start(harmless.path(), plans).await;
        let mut hour = 0;
        for step in 0..50 {
            let record = process.api.records.load(&acme()).await.unwrap().record;
            let hours = random.random_bool(0.4).then(|| random.random_range(1..5));
            let request = request(&random_settings(&mut random), hours);
            let change = match random.random_range(0..6) {
                0 => OperatorChange::Replace(request),
                1 => OperatorChange::Rollback(RollbackRequest {
                    version: Some(random.random_range(0..=record.last_version)),
                    ..RollbackRequest::default()
                }),
                _ => OperatorChange::Patch(request),
            };
            let now_ms = process.api.records.now_ms();
            let proposal = Proposal::new(&unguarded.overrides, &acme(), &record, &change, now_ms);
            let mut settings = proposal.unwrap().entry.settings;
            let leaks = (0..5).any(|later| {
                settings.expire(now_ms + later * 3_600_000);
                model(&settings.merged().into(), has_entry).1
            });

            let (api, tenant, any) = (&process.api, acme(), Some(&IfMatch::Any));
            let dry_run = api.dry_run(&tenant, &change, any).await;
            let result = api
                .change(&tenant, &change, any, Attribution::default())
                .await;
            let context = format!("seed {seed}, step {step}: {change:?}: {result:?}");
            assert_eq!(
                (dry_run.is_err(), result.is_err()),
                (leaks, leaks),
                "{context}"
            );
            let shown = format!("{result:?}");
            assert!(
                !shown.contains("file-of") && !shown.contains("hidden"),
                "{context}"
            );
            outcomes[usize::from(leaks)] += 1;

            hour += random.random_range(0..2);
            process.limits_at(hour);
            let stored = api.read(&tenant).await.unwrap().0.settings;
            let config = process.overrides.for_tenant(&tenant);
            let values = config.remote_write_headers.values().map(Secret::expose);
            let sent = BTreeSet::from_iter(values.filter(|value| value.starts_with("file")));
            assert_eq!((sent, false), model(&stored.into(), has_entry), "{context}");
        }
    }
    assert!(outcomes.iter().all(|count| *count > 30), "{outcomes:?}");
}

#[tokio::test]
async fn fraction_is_rejected_as_a_header_but_not_as_the_default_of_a_dimension() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let destination = json!({"url": "https://a", "headers": {"a": 1.1}});
    for (settings, path) in [
        (
            json!({"remote_write": [destination]}),
            "remote_write[0].headers.a",
        ),
        (
            json!({"remote_write_headers": {"a": 1.1}}),
            "remote_write_headers.a",
        ),
    ] {
        let patch = process.patch(json!({"metrics_generator": settings}), None);
        let error = patch.await.unwrap_err();
        assert!(error.contains(&format!("{path}: is text")), "{error}");
    }
    let defaults = json!({"processor": {"requests": {"dimension_defaults": {"a": 1.5}}}});
    process.set(defaults, None).await;
}
