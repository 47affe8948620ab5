//! Tokens that descend from a revoked or rotated token.

use std::collections::{BTreeMap, BTreeSet};

use api::accounts::{AccountResponse, TokenRole, TokenSummary};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::backup::{issue, revoke};
use super::*;
use crate::TenantRights;

impl Process {
    /// Makes a change with a token of the tenant, or with `None` as an operator.
    async fn change_with(
        &self,
        token: Option<&str>,
        change: AccountChange,
    ) -> Result<AccountResponse, UserOverridesError> {
        let mut author = Attribution::default();
        if let Some(id) = token {
            author = author.by_tenant(TenantRights {
                name: Some(format!("acme/{id}")),
                token_id: Some(id.to_owned()),
                roles: TokenRole::ALL.to_vec(),
                expires_ms: None,
            });
        }
        Box::pin(
            self.api
                .change_account(&acme(), &change, None, "", "", author),
        )
        .await
    }

    async fn issue_with(&self, token: Option<&str>) -> String {
        let response = self.change_with(token, issue()).await.unwrap();
        response.issued.unwrap().id
    }
}

fn revoke_all(id: &str) -> AccountChange {
    AccountChange::Revoke(from_value(json!({"id": id, "revoke_issued": true})).unwrap())
}

fn ids(tokens: &[TokenSummary]) -> BTreeSet<String> {
    tokens.iter().map(|it| it.id.clone()).collect()
}

#[tokio::test]
async fn forall_trees_of_tokens_exactly_the_descendants_are_named_or_revoked() {
    for seed in 0..10 {
        let mut random = StdRng::seed_from_u64(seed);
        let storage = tempfile::tempdir().unwrap();
        let process = Process::start(storage.path(), 1).await.unwrap();
        let mut parents = BTreeMap::<String, Option<String>>::new();
        let mut valid = BTreeSet::<String>::new();
        for hour in 2..40 {
            process.limits_at(hour);
            let chosen = valid.iter().choose(&mut random).cloned();
            let Some(old) = chosen
                .clone()
                .filter(|_| valid.len() >= 20 || random.random_bool(0.35))
            else {
                let parent = chosen.filter(|_| random.random_bool(0.9));
                let id = process.issue_with(parent.as_deref()).await;
                parents.insert(id.clone(), parent);
                valid.insert(id);
                continue;
            };
            let descends = |id: &&String| {
                std::iter::successors(parents[*id].as_ref(), |it| parents[*it].as_ref())
                    .any(|it| *it == old)
            };
            let descendants = BTreeSet::from_iter(valid.iter().filter(descends).cloned());
            let revoke_issued = random.random_bool(0.3);
            let body = json!({"id": old, "revoke_issued": revoke_issued});
            let change = match random.random_bool(0.3) {
                true => AccountChange::Rotate(from_value(body).unwrap()),
                false => AccountChange::Revoke(from_value(body).unwrap()),
            };
            let response = process.change_with(None, change).await.unwrap();
            valid.remove(&old);
            let warnings = response.warnings.concat();
            let named = valid.iter().filter(|id| warnings.contains(*id)).cloned();
            let got = (BTreeSet::from_iter(named), ids(&response.also_revoked));
            if revoke_issued {
                valid = &valid - &descendants;
                assert_eq!(got, (BTreeSet::new(), descendants), "seed {seed}");
            } else {
                assert_eq!(got, (descendants, BTreeSet::new()), "seed {seed}");
            }
            if let Some(successor) = response.issued {
                parents.insert(successor.id.clone(), None);
                valid.insert(successor.id);
            }
            assert_eq!(ids(&response.tokens), valid, "seed {seed}");
        }
    }
}

/// Lets a leaked token begin a chain in which each token revokes its issuer. Returns the ids once it can grow no more.
async fn longest_chain(process: &Process) -> Vec<String> {
    let mut chain = vec![process.issue_with(None).await];
    for hour in 2..80 {
        process.limits_at(hour);
        let last = chain.last().unwrap();
        match process.change_with(Some(last), issue()).await {
            Ok(response) => {
                process.step(revoke(last)).await;
                chain.push(response.issued.unwrap().id);
            }
            Err(error) => assert!(error.to_string().contains("long chain"), "{error}"),
        }
    }
    chain
}

#[tokio::test]
async fn growing_chain_of_revoked_tokens_hides_no_descendant_and_stays_bounded() {
    for leaked in [0, 1, 32, 63] {
        let storage = tempfile::tempdir().unwrap();
        let process = Process::start(storage.path(), 1).await.unwrap();
        let chain = longest_chain(&process).await;
        let (leaked, last) = (&chain[leaked], chain.last().unwrap());
        let response = process.change_with(None, revoke_all(leaked)).await.unwrap();
        assert_eq!(ids(&response.also_revoked), [last.clone()].into());
        assert!(process.history().await[0].comment.contains(last));
        let repeated = process.change_with(None, revoke_all(leaked)).await;
        assert!(matches!(repeated, Err(UserOverridesError::UnknownToken)));
        assert_eq!(chain.len(), 65);
    }
}

#[tokio::test]
async fn rotation_by_an_operator_begins_a_new_chain() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 1).await.unwrap();
    let chain = longest_chain(&process).await;
    let rotation = from_value(json!({"id": chain.last()})).unwrap();
    let new = process.step(AccountChange::Rotate(rotation)).await.unwrap();
    let issued = process.change_with(Some(&new), issue()).await;
    assert_eq!(issued.unwrap().tokens.len(), 2);
}

#[tokio::test]
async fn tokens_that_only_name_their_issuer_get_their_ancestors() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 1).await.unwrap();
    let first = process.issue_with(None).await;
    let second = process.issue_with(Some(&first)).await;
    let third = process.issue_with(Some(&second)).await;
    // Version 0.3.0 drops the field when it writes the record.
    let file = record_file(storage.path());
    let text = fs::read_to_string(&file).unwrap();
    assert_eq!(text.matches("ancestors").count(), 2);
    fs::write(&file, text.replace("ancestors", "dropped")).unwrap();
    process.step(revoke(&second)).await;
    let response = process.change_with(None, revoke_all(&first)).await.unwrap();
    assert_eq!(ids(&response.also_revoked), [third].into());
}

#[tokio::test]
async fn tenant_revokes_no_descendant_that_outlasts_its_credential() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 1).await.unwrap();
    let old = process.issue_with(None).await;
    process.issue_with(Some(&old)).await;
    let rotation = from_value(json!({"id": old, "overlap": "1h"})).unwrap();
    process.step(AccountChange::Rotate(rotation)).await;
    let rejected = process.change_with(Some(&old), revoke_all(&old)).await;
    assert!(matches!(rejected, Err(UserOverridesError::Forbidden(_))));
    assert_eq!(process.api.account(&acme()).await.unwrap().tokens.len(), 3);
}
