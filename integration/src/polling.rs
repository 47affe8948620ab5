//! Polls until a condition holds. All tests use the same timeout.

use std::time::Duration;

use tokio::time::Instant;

/// The environment variable with the timeout in seconds.
const VARIABLE: &str = "SPANMILL_TEST_PATIENCE";

/// Returns the timeout for each condition that a test waits for.
///
/// The default must exceed spanmill's own waits, such as the minute after an outage of Kafka. Only failing tests
/// wait this long.
#[must_use]
pub fn test_timeout() -> Duration {
    let seconds = std::env::var(VARIABLE).ok().and_then(|s| s.parse().ok());
    Duration::from_secs(seconds.unwrap_or(120))
}

/// Does the same as [`eventually`], but blocks the thread. It is for steps of the kernel, which take
/// milliseconds, and need no task of the test.
pub(crate) fn block_until<T>(
    what: &str,
    mut check: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = std::time::Instant::now() + test_timeout();
    loop {
        match check() {
            Ok(value) => return Ok(value),
            Err(error) if std::time::Instant::now() >= deadline => {
                return Err(error.context(format!("waited {:?} for {what}", test_timeout())));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(2)),
        }
    }
}

/// Calls `check` every 50 ms until it returns `Ok`, and returns that value. `what` describes the
/// condition in the error message.
///
/// # Errors
///
/// The last error of `check`, if the test timeout expires.
pub async fn eventually<T, F>(what: &str, mut check: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let deadline = Instant::now() + test_timeout();
    loop {
        match check().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= deadline => {
                return Err(error.context(format!("waited {:?} for {what}", test_timeout())));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}
