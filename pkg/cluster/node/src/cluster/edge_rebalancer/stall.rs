//! Decides when a stopping generator gives up its edge transfer.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// The longest wait for the next confirmation. A silent generator must not delay the last collection further.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when the confirmations have stalled, and after `limit` at the latest.
pub(super) async fn stalled_or_expired(mut confirmations: watch::Receiver<()>, limit: Duration) {
    let stalled =
        async { while let Ok(Ok(())) = timeout(STALL_TIMEOUT, confirmations.changed()).await {} };
    let _ = timeout(limit, stalled).await;
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_transfer_continues_until_it_stalls_or_reaches_the_limit() {
        for (batches, limit, want) in [(0, 20, 5), (0, 2, 2), (3, 20, 17), (9, 22, 22)] {
            let (confirmations, start) = (watch::Sender::new(()), Instant::now());
            let transfer = async {
                for _ in 0..batches {
                    sleep(Duration::from_secs(4)).await;
                    confirmations.send_replace(());
                }
            };
            let waiting = async {
                stalled_or_expired(confirmations.subscribe(), Duration::from_secs(limit)).await;
                start.elapsed().as_secs()
            };
            assert_eq!(tokio::join!(waiting, transfer).0, want, "{batches} batches");
        }
    }
}
