//! Warnings about the expiry of tokens, and the requests after it.

use api::attention::AttentionKind::{ExpiredToken, ExpiringToken};

use super::*;

const DAY_NANOS: u64 = 86_400_000_000_000;

fn acme() -> TenantId {
    TenantId::parse("acme").unwrap()
}

fn issue(days: Option<u64>) -> AccountChange {
    AccountChange::Issue(IssueRequest {
        roles: vec![TokenRole::Write],
        expires_in: days.map(|days| format!("{days}d")),
        ..IssueRequest::default()
    })
}

impl Process {
    async fn change_acme(&self, change: AccountChange, secret: &str) -> AccountResponse {
        let (layer, hash) = (self.layers.operator.as_ref().unwrap(), hash_token(secret));
        layer
            .change_account(
                &acme(),
                &change,
                None,
                secret,
                &hash,
                Attribution::default(),
            )
            .await
            .unwrap()
    }
}

#[tokio::test]
async fn forall_lifetimes_and_requests_the_items_agree_with_a_plain_model() {
    let mut random = StdRng::seed_from_u64(1);
    let lifetimes = [Some(1), Some(14), Some(15), Some(30), None];
    for (lifetime, is_rotated) in lifetimes
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let (storage, clock) = (tempfile::tempdir().unwrap(), Clock::manual(DAY_NANOS));
        let process = Process::start(storage.path(), &clock).await;
        let id = process
            .change_acme(issue(lifetime), "old")
            .await
            .issued
            .unwrap()
            .id;
        let (mut end, mut is_replaced, mut rejected) = (lifetime.unwrap_or(u64::MAX), false, 0);
        for day in 0..40 {
            clock.set((1 + day) * DAY_NANOS);
            if is_rotated && day == 3 && day < end {
                let request = from_value(json!({"id": id, "overlap": "9d"})).unwrap();
                process
                    .change_acme(AccountChange::Rotate(request), "new")
                    .await;
                (end, is_replaced) = (12, true);
            } else if day == 35 {
                process.change_acme(issue(None), "other").await;
            }
            let is_used = random.random_bool(0.5);
            if is_used {
                assert_eq!(process.push("acme", "old").await == 200, day < end);
                rejected += u64::from(day >= end);
            }
            let want = if day >= end {
                is_used.then_some(ExpiredToken)
            } else {
                let is_near = end - day <= 14 && lifetime.is_none_or(|days| days > 14);
                (is_near && (is_used || !is_replaced)).then_some(ExpiringToken)
            };
            let items = items(&process.authentication, None);
            let kind = items.iter().find(|it| it.subject == id).map(|it| it.kind);
            let counted = rejected_requests(&process.authentication, &acme());
            let got = (kind, counted.map_or(0, |it| it.requests));
            assert_eq!(
                got,
                (want, rejected),
                "{lifetime:?}, {is_rotated}, day {day}"
            );
        }
    }
}

#[tokio::test]
async fn short_lived_tokens_neither_fill_the_account_nor_displace_an_expired_one() {
    let (storage, clock) = (tempfile::tempdir().unwrap(), Clock::manual(0));
    let process = Process::start(storage.path(), &clock).await;
    let mut account = process.change_acme(issue(Some(30)), "collectors").await;
    let first = account.tokens[0].clone();
    for day in 31..70 {
        clock.set(day * DAY_NANOS);
        account = process.change_acme(issue(Some(1)), &day.to_string()).await;
    }
    assert_eq!((account.tokens.len(), account.expired_tokens.len()), (1, 8));
    assert_eq!(account.expired_tokens[0], first);
}
