//! The checks at the end of each test.

use std::collections::BTreeMap;

use anyhow::ensure;

use super::Spanmill;
use crate::ledger::Ledger;
use crate::polling::eventually;

impl Spanmill {
    /// Waits until no span waits for another one, and returns the ledger.
    ///
    /// # Errors
    ///
    /// If spans keep waiting, or the ledger does not add up.
    pub async fn settled(&self) -> anyhow::Result<Ledger> {
        eventually("every span to be counted or given up", || async {
            let metrics = self.metrics().await?;
            let of = |name| {
                metrics.sum(
                    &format!("spanmill_generator_processor_{name}_waiting_spans"),
                    &[],
                )
            };
            let waiting = of("service_graphs") + of("requests");
            ensure!(waiting == 0.0, "{waiting} spans wait");
            Ledger::check(&metrics)
        })
        .await
    }

    /// Ends a test. Checks that span metrics counted exactly `calls` spans for each tenant, that the
    /// scraped series have the same numbers, that every span is accounted for, and that the process
    /// stops cleanly.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub async fn finish(self, calls: &[(&str, u64)]) -> anyhow::Result<()> {
        self.check_scraped(calls).await?;
        self.finish_counted(calls).await
    }

    /// Does the same as [`finish`](Self::finish) without scraping the series: for tests whose series
    /// have ended, are too many, or include counts of an earlier process.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub async fn finish_counted(self, calls: &[(&str, u64)]) -> anyhow::Result<()> {
        let ledger = self.ledger().await?;
        let calls = calls.iter().copied().filter(|(_, calls)| *calls > 0);
        let (counted, calls) = (ledger.calls(), BTreeMap::from_iter(calls));
        ensure!(
            counted == calls,
            "{counted:?} spans counted, but {calls:?} calls arrived"
        );
        self.stop().await.map(drop)
    }

    /// Ends a test with planned restarts. Checks that all processes together counted exactly `calls`
    /// spans, that every span is accounted for, and that the last process stops cleanly.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub async fn finish_restarted(self, calls: u64) -> anyhow::Result<()> {
        let counted = self.stop_for_now().await?.calls();
        ensure!(
            counted == Some(calls),
            "{counted:?} spans counted, but {calls} calls arrived"
        );
        Ok(())
    }

    /// Scrapes the series of each tenant and checks their number of calls.
    ///
    /// # Errors
    ///
    /// The first tenant with a different number.
    pub async fn check_scraped(&self, calls: &[(&str, u64)]) -> anyhow::Result<()> {
        for (tenant, calls) in calls {
            let series = self.generated(tenant).await?;
            let scraped = series.sum("traces_spanmetrics_calls_total", &[]);
            ensure!(
                scraped == *calls as f64,
                "{tenant}: {calls} spans were sent, but {scraped} calls scraped"
            );
        }
        Ok(())
    }
}
