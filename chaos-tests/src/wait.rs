//! Waits for a state, with a deadline.

use std::time::{Duration, Instant};

use anyhow::Context;

/// The least and the longest pause between two checks. In between, a pause is as long as the check before it
/// took, and longer after a slow check: that one started a process in a container, and must not take the
/// processors from what it waits for.
const POLL_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// A check that takes this long is slow. The pause after it is three times as long as the check.
const SLOW_CHECK: Duration = Duration::from_millis(100);

/// Repeats a check until it returns a value. An error counts as "not yet"; the last one is reported.
///
/// # Errors
/// There is no value within `limit`.
pub async fn until<T>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let mut last = None;
    let polling = async {
        loop {
            #[expect(clippy::disallowed_methods, reason = "the pause follows real time")]
            let began = Instant::now();
            match check().await {
                Ok(Some(seen)) => return seen,
                Ok(None) => last = None,
                Err(error) => last = Some(error),
            }
            let took = began.elapsed();
            let pause = if took < SLOW_CHECK { took } else { took * 3 };
            tokio::time::sleep(pause.clamp(POLL_INTERVAL_RANGE.0, POLL_INTERVAL_RANGE.1)).await;
        }
    };
    match tokio::time::timeout(limit, polling).await {
        Ok(seen) => Ok(seen),
        Err(late) => match last {
            Some(error) => Err(error).with_context(|| format!("not within {limit:?}: {what}")),
            None => Err(late).with_context(|| format!("not within {limit:?}: {what}")),
        },
    }
}
