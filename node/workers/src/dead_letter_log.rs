//! Logs dead letters: one line for each service and reason, at most every ten seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::message::DeadReason;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How long dead letters are gathered after the first, so that one line can count them.
const BATCH_WINDOW: Duration = Duration::from_secs(1);
/// How long to stay quiet after that.
const LOG_COOLDOWN: Duration = Duration::from_secs(9);

/// Messages of one service that became dead letters for one reason.
pub(super) struct DeadLetterEvent {
    pub(super) service: ServiceName,
    pub(super) reason: DeadReason,
    pub(super) count: u64,
    /// The error of the last attempt.
    pub(super) error: Option<Arc<str>>,
}

/// Runs until the last sender is gone. Does not wait for more once `drain` is cancelled.
pub(super) async fn log(mut dead: UnboundedReceiver<DeadLetterEvent>, drain: CancellationToken) {
    while let Some(first) = dead.recv().await {
        sleep_unless_draining(BATCH_WINDOW, &drain).await;
        let mut counts = BTreeMap::new();
        let mut next = Some(first);
        while let Some(DeadLetterEvent { service, reason, count, error }) = next {
            let (sum, last) = counts.entry((service, reason.into_str())).or_insert((0_u64, None));
            (*sum, *last) = (*sum + count, error);
            next = dead.try_recv().ok();
        }
        for ((service, reason), (count, error)) in counts {
            warn!(%service, reason, count, error = error.as_deref(), "messages became dead letters");
        }
        sleep_unless_draining(LOG_COOLDOWN, &drain).await;
    }
}

async fn sleep_unless_draining(duration: Duration, drain: &CancellationToken) {
    // Cancelled or elapsed: both end the wait.
    let _ = tokio::time::timeout(duration, drain.cancelled()).await;
}
