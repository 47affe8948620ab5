use std::time::Duration;

use api::accounts::{
    CreateRequest, IssueRequest, RevokeRequest, RotateRequest, StateRequest, TokenRole,
};
use axum::Router;
use axum::body::Body;
use axum::routing::post;
use lifecycle::{Shutdown, TaskGroup};
use model::Clock;
use overrides::{Overrides, OverridesConfig, TenantConfig};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{from_value, json};
use server::authentication::{
    AuthenticationMetrics, CredentialConfig, RequiredAccess, Role, hash_token,
};
use server::{AuthenticationConfig, NodeAuthenticationConfig, Tenancy};
use tenant_store::{
    AccountChange, Attribution, OperatorChange, StoredLayers, StoredLayersDependencies,
    TenantStoreMetrics,
};
use tower::ServiceExt as _;

use super::*;

mod expiry;

/// In a credentials file, the second id would mean all tenants.
const TENANTS: [&str; 2] = ["acme", "*"];

/// The store and the authentication of a process.
struct Process {
    layers: StoredLayers,
    router: Router,
    authentication: Authentication,
}

/// A tenant in the model.
#[derive(Default)]
struct Tenant {
    exists: bool,
    is_suspended: bool,
    /// All that it ever had.
    tokens: Vec<Token>,
}

/// A token in the model. Times are in seconds.
#[derive(Clone, Default)]
struct Token {
    id: String,
    secret: String,
    can_write: bool,
    lifetime: Option<u64>,
    /// 0 once the account no longer has it.
    end: u64,
}

impl Process {
    async fn start(storage: &std::path::Path, clock: &Clock) -> Self {
        let (tasks, shutdown) = (TaskGroup::new(), Shutdown::new());
        let mut config = OverridesConfig::default();
        config.operator_api.enabled = true;
        let (overrides, metrics) = (
            Overrides::fixed(TenantConfig::default()),
            TenantStoreMetrics::default(),
        );
        let dependencies = StoredLayersDependencies {
            storage,
            overrides: &overrides,
            metrics: &metrics,
            clock,
            tasks: &tasks,
            shutdown: &shutdown,
        };
        let layers = StoredLayers::start(&config, dependencies).await.unwrap();
        let operator = CredentialConfig {
            name: "operator".to_owned(),
            bearer_hash: Secret::new(hash_token("operator")),
            tenants: vec!["*".to_owned()],
            roles: vec![Role::Admin],
            ..CredentialConfig::default()
        };
        let config = AuthenticationConfig {
            credentials: vec![operator],
            ..AuthenticationConfig::default()
        };
        let authentication = Authentication::start(
            &config,
            &NodeAuthenticationConfig::default(),
            clock.clone(),
            AuthenticationMetrics::default(),
            &tasks,
            &shutdown,
        )
        .unwrap()
        .unwrap();
        accept_tokens(&layers.accounts(), authentication.clone());
        // This writes the local copy for the last time, so the next start finds an outdated one.
        shutdown.trigger();
        assert!(tasks.join(Duration::from_secs(120)).await.is_empty());
        let routes = Router::new().route("/", post(async || "accepted"));
        let tenancy = Tenancy {
            multitenancy_enabled: true,
        };
        let router =
            authentication.protect(routes, tenancy, |_, _| RequiredAccess::Tenant(Role::Write));
        Self {
            layers,
            router,
            authentication,
        }
    }

    async fn push(&self, tenant: &str, secret: &str) -> u16 {
        let request = http::Request::post("/")
            .header("x-scope-orgid", tenant)
            .header("authorization", format!("Bearer {secret}"));
        let response = self
            .router
            .clone()
            .oneshot(request.body(Body::empty()).unwrap());
        response.await.unwrap().status().as_u16()
    }

    async fn check(&self, id: &TenantId, model: &Tenant, now: u64, place: &str) {
        let accounts = self.layers.accounts();
        assert_eq!(
            (accounts.has(id), accounts.is_suspended(id)),
            (model.exists, model.is_suspended),
            "{place}"
        );
        let listed = self
            .layers
            .operator
            .as_ref()
            .unwrap()
            .account(id)
            .await
            .unwrap()
            .tokens;
        let valid = model.tokens.iter().filter(|token| token.end > now);
        assert!(
            listed.iter().map(|it| &it.id).eq(valid.map(|it| &it.id)),
            "{place}"
        );
        for token in &model.tokens {
            for named in TENANTS {
                let want = match (token.end > now, token.can_write && named == id.as_str()) {
                    (false, _) => 401,
                    (true, false) => 403,
                    (true, true) => 200,
                };
                assert_eq!(self.push(named, &token.secret).await, want, "{place}");
            }
        }
    }
}

impl Tenant {
    /// Makes a random change. Returns its request, whether that succeeds, and the token that it issues.
    fn change(&mut self, random: &mut StdRng, now: u64) -> (AccountChange, bool, Option<Token>) {
        let seconds = random
            .random_bool(0.5)
            .then(|| random.random_range(1..30_u64));
        let text = seconds.map(|seconds| format!("{seconds}s"));
        let recent = self.tokens.rchunks(3).next().unwrap_or_default();
        let old = recent.choose(random).cloned().unwrap_or_default();
        let (id, comment, is_valid) = (old.id.clone(), String::new(), old.end > now);
        match random.random_range(0..7) {
            0 => {
                let existed = std::mem::replace(&mut self.exists, true);
                (
                    AccountChange::Create(CreateRequest::default()),
                    !existed,
                    None,
                )
            }
            1 => {
                (self.exists, self.is_suspended) = (true, true);
                (AccountChange::Suspend(StateRequest::default()), true, None)
            }
            2 => {
                self.is_suspended = false;
                (AccountChange::Resume(StateRequest::default()), true, None)
            }
            3 => {
                self.end(&id, 0);
                (
                    AccountChange::Revoke(RevokeRequest {
                        id,
                        revoke_issued: false,
                        comment,
                    }),
                    old.end > 0,
                    None,
                )
            }
            4 => {
                if is_valid {
                    self.end(&id, seconds.map_or(0, |seconds| now + seconds));
                }
                let request = RotateRequest {
                    id,
                    overlap: text,
                    revoke_issued: false,
                    comment,
                };
                (
                    AccountChange::Rotate(request),
                    is_valid,
                    is_valid.then_some(old),
                )
            }
            _ => {
                self.exists = true;
                let role = *TokenRole::ALL.choose(random).unwrap();
                let request = IssueRequest {
                    roles: vec![role],
                    expires_in: text,
                    ..IssueRequest::default()
                };
                let token = Token {
                    can_write: role == TokenRole::Write,
                    lifetime: seconds,
                    ..Token::default()
                };
                (AccountChange::Issue(request), true, Some(token))
            }
        }
    }

    fn end(&mut self, id: &str, end: u64) {
        for token in self.tokens.iter_mut().filter(|token| token.id == id) {
            token.end = token.end.min(end);
        }
    }
}

#[tokio::test]
async fn forall_steps_accounts_and_tokens_agree_with_a_plain_model() {
    for seed in 0..4 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (storage, clock) = (tempfile::tempdir().unwrap(), Clock::manual(0));
        let mut process = Process::start(storage.path(), &clock).await;
        let mut tenants = TENANTS.map(|id| (TenantId::parse(id).unwrap(), Tenant::default()));
        for now in 1..80_u64 {
            clock.set(now * 1_000_000_000);
            let place = format!("seed-{seed}-step-{now}");
            let (id, model) = tenants
                .get_mut(random.random_range(0..TENANTS.len()))
                .unwrap();
            let (layer, author) = (
                process.layers.operator.clone().unwrap(),
                Attribution::default(),
            );
            match random.random_range(0..16) {
                0 | 1 => process = Process::start(storage.path(), &clock).await,
                2 => {
                    process.layers.delete_tenant(id).await.unwrap();
                    (model.exists, model.is_suspended) = (false, false);
                    for token in &mut model.tokens {
                        token.end = 0;
                    }
                }
                3 => {
                    let request =
                        json!({"settings": {"metrics_generator": {"max_active_series": now}}});
                    let change = OperatorChange::Replace(from_value(request).unwrap());
                    layer
                        .change(id, &change, Some(&document_store::IfMatch::Any), author)
                        .await
                        .unwrap();
                }
                _ => {
                    let (change, succeeds, token) = model.change(random, now);
                    let result = layer
                        .change_account(id, &change, None, &place, &hash_token(&place), author)
                        .await;
                    assert_eq!(result.is_ok(), succeeds, "{place}: {result:?}");
                    let issued = result.ok().and_then(|response| response.issued);
                    assert_eq!(issued.is_some(), token.is_some(), "{place}");
                    model
                        .tokens
                        .extend(issued.zip(token).map(|(issued, token)| Token {
                            id: issued.id,
                            secret: issued.token,
                            end: token.lifetime.map_or(u64::MAX, |seconds| now + seconds),
                            ..token
                        }));
                }
            }
            for (id, model) in &tenants {
                process.check(id, model, now, &place).await;
            }
        }
    }
}
