//! Waits for the beginning and the end of fallback series.

use anyhow::ensure;
use spanmill_integration::eventually;
use tokio::time::sleep;

use super::{FALLBACK_DELAY, POLL_PAUSE, Scenario};

const FALLBACK_TENANTS: &str = "spanmill_generator_home_fallback_tenants";

impl Scenario {
    /// Waits until each tenant's fallback series have risen twice. The majority must just have been lost.
    pub(in crate::cluster) async fn counts_in_fallback_series(&self) -> anyhow::Result<()> {
        let start = self.now().await?;
        sleep(FALLBACK_DELAY).await;
        eventually("fallback series that count new spans", || async {
            sleep(POLL_PAUSE).await;
            for id in self.tenants.keys() {
                let rises = self.calls(id).await?.fallback_rise_times;
                let later = rises.iter().filter(|time| **time > start);
                ensure!(
                    later.count() >= 2,
                    "{id} rose at {rises:?}, wanted from {start}"
                );
            }
            Ok(())
        })
        .await
    }

    /// Waits until no running generator has fallback series.
    pub(in crate::cluster) async fn wait_for_end_of_fallback_series(&self) -> anyhow::Result<()> {
        eventually("the end of fallback series", || async {
            for id in self.generators_except(&[]) {
                let tenants = self.metric(id, FALLBACK_TENANTS).await?;
                ensure!(tenants == 0, "{id} has them for {tenants} tenants");
            }
            Ok(())
        })
        .await
    }
}
