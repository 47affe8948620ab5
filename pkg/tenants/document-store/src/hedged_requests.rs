//! Hedged requests: a request to the store that fails or hangs is started again. It must be safe to repeat.

use std::time::Duration;

use futures_util::future::select_ok;
use tokio::time::sleep;

use super::error::StoreError;

/// The time after which a read or write that has not succeeded is started again.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// Maximum number of such starts, with the first one.
const HEDGED_REQUESTS: u32 = 3;

/// Returns the first success, or else the last error. Earlier requests continue, so that a slow store works too.
pub async fn hedged<T, F>(request: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let mut requests = Vec::new();
    for number in 0..HEDGED_REQUESTS {
        let response = Box::pin(request());
        requests.push(Box::pin(async move {
            sleep(HEDGE_DELAY * number).await;
            response.await
        }));
    }
    select_ok(requests).await.map(|(value, _)| value)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hanging_or_failed_request_costs_one_second() {
        // The seconds that each request takes, and whether it succeeds.
        for (first, others, want) in [
            ((15, false), (0, true), (1, true)),
            ((0, false), (0, true), (1, true)),
            ((4, true), (4, true), (4, true)),
            ((0, false), (0, false), (2, false)),
        ] {
            let (next, start) = (Cell::new(first), Instant::now());
            let result = hedged(|| async {
                let (seconds, succeeds) = next.replace(others);
                sleep(Duration::from_secs(seconds)).await;
                succeeds.then_some(()).ok_or(StoreError::TimedOut)
            })
            .await;
            assert_eq!((start.elapsed().as_secs(), result.is_ok()), want);
        }
    }
}
