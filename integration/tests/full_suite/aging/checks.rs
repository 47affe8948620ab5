//! Checks that the past has happened, and that it has left the right things behind.

use anyhow::ensure;
use reqwest::StatusCode;
use spanmill_integration::eventually;

use super::churn::{CUSTOMERS, Month, QUIET_TENANTS, TRIALS};
use super::installation::{Installation, OPERATORS, SPANS_PER_SERVICE, push_request};

/// The months whose usage the store keeps before the current one.
pub(super) const KEPT_MONTHS: usize = 13;

impl Installation {
    /// Checks the tenants, the index and the invoices.
    pub(super) async fn check_past(&self) -> anyhow::Result<()> {
        for node in self.running() {
            for (query, want) in [
                ("state=active", QUIET_TENANTS + CUSTOMERS),
                ("state=deleted", TRIALS * self.past.len()),
            ] {
                eventually("the list of tenants", || async {
                    let total = &Self::get(node, &format!("tenants?{query}")).await?["total"];
                    ensure!(*total == want, "{query}: {total} instead of {want}");
                    Ok(())
                })
                .await?;
            }
        }
        let objects = self.bucket.objects().await?;
        let has_index = objects.keys().any(|key| key.contains("/@index/"));
        ensure!(has_index, "the store has no index");
        for (age, month) in self.past.iter().rev().enumerate() {
            // Each step of the clocks ends a running write, so a slow store gets the last usage only with a later retry.
            let what = format!("the invoices of {}", month.name);
            eventually(&what, || self.check_invoices(month, age)).await?;
        }
        Ok(())
    }

    /// Checks the invoices of the month that was `age` months before the last one.
    async fn check_invoices(&self, month: &Month, age: usize) -> anyhow::Result<()> {
        let report = Self::get(&self.nodes[0], &format!("usage?month={}", month.name)).await?;
        let tenants = report["tenants"].as_array().unwrap();
        if age < KEPT_MONTHS {
            for trial in &month.deleted {
                let usage = tenants.iter().find(|it| it["tenant"] == trial.id);
                let is_exact = usage.is_some_and(|it| it["usage"]["spans"] == SPANS_PER_SERVICE);
                ensure!(is_exact, "{}: {report}", trial.id);
            }
            ensure!(tenants.len() == TRIALS + CUSTOMERS, "{report}");
        } else if age > KEPT_MONTHS {
            // The month in between depends on whether another one has begun since the last churn.
            ensure!(tenants.is_empty(), "still stored: {report}");
        }
        Ok(())
    }

    /// Checks that the customers' spans become samples, and that all nodes reject what has ended.
    pub(super) async fn check_access(&self) -> anyhow::Result<()> {
        self.deploy(&self.customers, "last").await?;
        let mut cases = Vec::new();
        for month in &self.past {
            let ended = month.revoked.iter().chain(&month.deleted);
            cases.extend(ended.map(|it| (&it.id, &*it.token, StatusCode::UNAUTHORIZED)));
            let deleted = month.deleted.iter();
            cases.extend(deleted.map(|it| (&it.id, OPERATORS, StatusCode::FORBIDDEN)));
        }
        cases.extend((self.customers.iter()).map(|it| (&it.id, &*it.token, StatusCode::OK)));
        for node in self.running() {
            for (tenant, token, want) in &cases {
                let status = eventually("a node that is not busy", || async {
                    let status = push_request(node, tenant, token).send().await?.status();
                    ensure!(
                        status != StatusCode::SERVICE_UNAVAILABLE,
                        "{tenant}: {status}"
                    );
                    Ok(status)
                })
                .await?;
                ensure!(
                    status == *want,
                    "{tenant} at {}: {status}",
                    node.host().name()
                );
            }
        }
        Ok(())
    }
}
