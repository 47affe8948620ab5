//! Tokens that tenants issue and revoke themselves.

use api::accounts::{IssueRequest, TokenRole};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::backup::{issue, revoke};
use super::*;
use crate::TenantRights;

const NEVER: u64 = u64::MAX;

/// A credential: a bit for each role, and the hour of its expiry.
#[derive(Clone, Debug, PartialEq)]
struct Credential {
    id: Option<String>,
    roles: u8,
    end: u64,
}

const IN_A_FILE: Credential = Credential {
    id: None,
    roles: 15,
    end: NEVER,
};

impl Credential {
    fn rights(&self) -> TenantRights {
        let roles = TokenRole::ALL.into_iter().enumerate();
        let roles = roles.filter(|(bit, _)| (self.roles >> bit) & 1 == 1);
        TenantRights {
            name: self.id.clone(),
            token_id: self.id.clone(),
            roles: roles.map(|(_, role)| role).collect(),
            expires_ms: i64::try_from(self.end).ok().map(|hour| hour * 3_600_000),
        }
    }

    /// Makes a change. Returns the id of a new token, or the status of the error.
    async fn make(&self, process: &Process, change: AccountChange) -> Result<Option<String>, u16> {
        let (tenant, author) = (acme(), Attribution::default().by_tenant(self.rights()));
        let changed = process
            .api
            .change_account(&tenant, &change, None, "", "", author);
        let account = Box::pin(changed)
            .await
            .map_err(|error| error.http_status().as_u16())?;
        Ok(account.issued.map(|token| token.id))
    }
}

#[tokio::test]
async fn forall_credentials_only_tokens_that_are_no_stronger_are_issued_and_revoked() {
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let storage = tempfile::tempdir().unwrap();
        let process = Process::start(storage.path(), 1).await.unwrap();
        let certificate = Credential {
            id: None,
            roles: 7,
            end: 15,
        };
        let (mut known, mut valid) = (vec![IN_A_FILE, certificate], Vec::<Credential>::new());
        for hour in 2..26 {
            process.limits_at(hour);
            valid.retain(|token| token.end > hour);
            let actor = known.iter().choose(&mut random).unwrap().clone();
            let is_valid = actor.end > hour && (actor.id.is_none() || valid.contains(&actor));
            let old = valid.iter().choose(&mut random).cloned();
            let (change, token) = if let Some(old) = old.filter(|_| random.random_bool(0.4)) {
                (revoke(old.id.as_ref().unwrap()), old)
            } else {
                let hours = random
                    .random_bool(0.6)
                    .then(|| random.random_range(1..20_u64));
                let end = hours.map_or(actor.end, |hours| hour + hours);
                let new = Credential {
                    id: None,
                    roles: random.random_range(1..16),
                    end,
                };
                let request = IssueRequest {
                    roles: new.rights().roles,
                    expires_in: hours.map(|hours| format!("{hours}h")),
                    ..IssueRequest::default()
                };
                (AccountChange::Issue(request), new)
            };
            let may = is_valid && token.roles & !actor.roles == 0 && token.end <= actor.end;
            match (actor.make(&process, change).await, may) {
                (Ok(None), true) => valid.retain(|other| *other != token),
                (Ok(id), true) => {
                    valid.push(Credential { id, ..token });
                    known.extend(valid.last().cloned());
                }
                (Err(403), false) => {}
                other => panic!("seed {seed}, hour {hour}: {actor:?} {token:?} {other:?}"),
            }
            let record = process.api.records.load(&acme()).await.unwrap().record;
            let now_ms = process.api.records.now_ms();
            let stored = record.account.unwrap_or_default().tokens.into_iter();
            let stored = stored.filter(|it| it.expires_ms.is_none_or(|ms| ms > now_ms));
            let stored = stored.map(|it| TenantRights {
                name: Some(it.id.clone()),
                token_id: Some(it.id),
                roles: it.roles,
                expires_ms: it.expires_ms,
            });
            let want = Vec::from_iter(valid.iter().map(Credential::rights));
            assert_eq!(Vec::from_iter(stored), want, "seed {seed}, hour {hour}");
        }
    }
}

fn rotate(id: &str) -> AccountChange {
    AccountChange::Rotate(from_value(json!({"id": id})).unwrap())
}

#[tokio::test]
async fn rotations_gain_no_time_keep_the_lineage_and_count_as_new_tokens() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let lasting = json!({"roles": ["write"], "expires_in": "100h"});
    let leaked = process
        .step(AccountChange::Issue(from_value(lasting).unwrap()))
        .await;
    let mut actor = Credential {
        id: leaked.clone(),
        roles: 1,
        end: 100,
    };
    process.limits_at(50);
    for _ in 0..20 {
        let change = rotate(actor.id.as_ref().unwrap());
        actor.id = actor.make(&process, change).await.unwrap();
    }
    let change = rotate(actor.id.as_ref().unwrap());
    assert_eq!(actor.make(&process, change).await, Err(429));
    let tokens = process.api.account(&acme()).await.unwrap().tokens;
    let ends = Vec::from_iter(tokens.into_iter().map(|it| it.expires_at.unwrap()));
    assert_eq!(ends, ["1970-01-05T04:00:00Z"]);
    let all = from_value(json!({"id": leaked, "revoke_issued": true})).unwrap();
    process.step(AccountChange::Revoke(all)).await;
    assert_eq!(process.api.account(&acme()).await.unwrap().tokens, []);
}

#[tokio::test]
async fn operators_rotation_restores_the_lifetime_that_own_rotations_have_shortened() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let lasting = from_value(json!({"roles": ["write"], "expires_in": "100h"})).unwrap();
    let mut actor = Credential {
        id: process.step(AccountChange::Issue(lasting)).await,
        roles: 1,
        end: 100,
    };
    for hour in [90, 92] {
        process.limits_at(hour);
        let change = rotate(actor.id.as_ref().unwrap());
        actor.id = actor.make(&process, change).await.unwrap();
    }
    process.limits_at(96);
    process.step(rotate(actor.id.as_ref().unwrap())).await;
    let tokens = process.api.account(&acme()).await.unwrap().tokens;
    let ends = Vec::from_iter(tokens.into_iter().map(|it| it.expires_at.unwrap()));
    assert_eq!(ends, ["1970-01-09T04:00:00Z"]);
}

#[tokio::test]
async fn token_that_rotates_itself_is_warned_before_its_chain_ends() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let mut actor = Credential {
        id: process.step(issue()).await,
        ..IN_A_FILE
    };
    for step in 1..=64 {
        process.limits_at(step);
        let (tenant, change) = (acme(), rotate(actor.id.as_ref().unwrap()));
        let author = Attribution::default().by_tenant(actor.rights());
        let changed = process
            .api
            .change_account(&tenant, &change, None, "", "", author);
        let account = Box::pin(changed).await.unwrap();
        let room = format!("room for {} more", 64 - step);
        let is_warned = account.warnings.iter().any(|it| it.contains(&room));
        assert_eq!(is_warned, step >= 50, "step {step}");
        actor.id = account.issued.map(|it| it.id);
    }
    let change = rotate(actor.id.as_ref().unwrap());
    assert_eq!(actor.make(&process, change.clone()).await, Err(400));
    actor.id = IN_A_FILE.make(&process, change).await.unwrap();
    let change = rotate(actor.id.as_ref().unwrap());
    actor.make(&process, change).await.unwrap();
}

#[tokio::test]
async fn replacement_names_its_issuer_and_keeps_its_warning() {
    let lasting = |lifetime: Option<&str>| {
        AccountChange::Issue(
            from_value(json!({"roles": ["write"], "expires_in": lifetime})).unwrap(),
        )
    };
    for (days, chosen, is_short_lived) in
        [(90, None, false), (90, Some("1h"), true), (7, None, true)]
    {
        let storage = tempfile::tempdir().unwrap();
        let process = Process::start(storage.path(), 0).await.unwrap();
        let id = process.step(lasting(Some(&format!("{days}d")))).await;
        let old = Credential {
            id,
            roles: 15,
            end: days * 24,
        };
        process.limits_at(old.end - 48);
        old.make(&process, lasting(chosen)).await.unwrap();
        old.make(&process, revoke(old.id.as_ref().unwrap()))
            .await
            .unwrap();
        let listed = process.api.account(&acme()).await.unwrap().tokens;
        assert_eq!(listed[0].issued_by, old.id);
        let record = process.api.records.load(&acme()).await.unwrap().record;
        let got = record.account.unwrap().tokens[0].is_short_lived();
        assert_eq!(got, is_short_lived, "{days} days, {chosen:?}");
    }
}

#[tokio::test]
async fn default_of_a_person_ends_with_the_certificate_of_the_proxy() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    for (days, want) in [(30, "1970-01-31T00:00:00Z"), (365, "1970-04-01T00:00:00Z")] {
        let proxy = Credential {
            end: days * 24,
            ..IN_A_FILE
        };
        let author = Attribution::default().by_person().by_tenant(proxy.rights());
        let (tenant, change) = (acme(), issue());
        let changed = process
            .api
            .change_account(&tenant, &change, None, "", "", author);
        let token = Box::pin(changed).await.unwrap().tokens.pop().unwrap();
        assert_eq!(token.expires_at.unwrap(), want);
    }
}

#[test]
fn write_keeps_the_marks_of_a_tenants_token() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "own-token-record");
    for (_, kept) in format.kept().unwrap() {
        let record = record::parse::<Record>(&kept).unwrap();
        assert_eq!(record.issued_by_tenant_after(0), 1);
        assert_eq!(record.into_bytes(7), kept);
    }
}

#[test]
fn stored_token_that_its_issuer_has_shortened_passes_on_its_full_lifetime() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "shortened-token-record");
    let [(_, kept)] = Vec::from_iter(format.kept().unwrap()).try_into().unwrap();
    let record = record::parse::<Record>(&kept).unwrap();
    let mut account = record.account.clone().unwrap();
    assert_eq!(record.into_bytes(7), kept);
    let rotation = AccountChange::Rotate(from_value(json!({"id": "0000000000000002"})).unwrap());
    account
        .change(&rotation, "new", "", &Attribution::default(), 10)
        .unwrap();
    assert_eq!(account.tokens[0].expires_ms, Some(9_010));
}

#[tokio::test]
async fn limits_stop_new_tokens_but_neither_revocations_nor_the_operator() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 1).await.unwrap();
    for (hour, accepted, status) in [(2, 20, 429), (3, 4, 400)] {
        process.limits_at(hour);
        for _ in 0..accepted {
            IN_A_FILE.make(&process, issue()).await.unwrap();
        }
        assert_eq!(IN_A_FILE.make(&process, issue()).await, Err(status));
        let id = process.step(issue()).await.unwrap();
        assert_eq!(IN_A_FILE.make(&process, revoke(&id)).await, Ok(None));
    }
    let suspend = AccountChange::Suspend(Default::default());
    assert_eq!(IN_A_FILE.make(&process, suspend).await, Err(403));
    process.suspend().await;
    assert_eq!(IN_A_FILE.make(&process, issue()).await, Err(403));
}

#[tokio::test]
async fn tenant_displaces_only_its_own_entries_and_its_revocations_outlive_them() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 1).await.unwrap();
    process.set(series(100), None).await;
    process.set(series(200), None).await;
    let mut backup = None;
    for hour in 2..62 {
        process.limits_at(hour);
        let id = IN_A_FILE.make(&process, issue()).await.unwrap().unwrap();
        if backup.is_none() {
            backup = Some(process.export().await);
        }
        IN_A_FILE.make(&process, revoke(&id)).await.unwrap();
    }
    let history = process.history().await;
    let changes = history.iter().filter(|entry| !entry.changes.is_empty());
    assert_eq!(Vec::from_iter(changes.map(|entry| entry.version)), [2, 1]);
    assert_eq!(history.len(), 102);
    assert!(!process.import(&backup.unwrap()).await);
    assert!(
        process
            .api
            .account(&acme())
            .await
            .unwrap()
            .tokens
            .is_empty()
    );
    process.roll_back(None).await.unwrap();
    assert_eq!(process.limits_at(62).0, 100);
}
