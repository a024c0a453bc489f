//! Decides when this node claims from the store instead of waiting for the broker. The claim of a row makes a
//! delivery exclusive, so both ways can be used at once.

use std::time::Duration;

use hub_core::id::ServiceName;

use super::broker::Shared;
use super::queue_name::QueueKind;
use super::row_store::RowStore;
use crate::throttle::throttle_delay;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A message that has been due for this long may never come from the broker, even if that seems healthy: it
/// may hang, have lost the id, or have given it to a node that cannot reach the store.
const MAX_BROKER_DELAY: Duration = Duration::from_secs(5);

impl Shared {
    /// Whether to claim from the store when the broker has handed this node nothing for the target.
    pub(super) fn needs_fallback(&self, target: &ServiceName) -> bool {
        !self.flow_control.is_open()
            || self.overdue.lock().contains(target)
            || self.health.is_unusable(&self.options.prefix.queue_name(QueueKind::Work, target))
    }
}

/// Tells the dispatcher about due messages that the broker does not bring. Never returns.
pub(super) async fn watch(shared: &Shared, rows: &dyn RowStore) {
    let mut interval = POLL_INTERVAL;
    loop {
        tokio::time::sleep(interval).await;

        let started = shared.now();
        let delays = rows.oldest_due().await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot read from the store which messages are due");
            Vec::new()
        });
        interval = throttle_delay(started, shared.now()).max(POLL_INTERVAL);

        let overdue = delays.iter().filter(|(_, delay)| *delay >= MAX_BROKER_DELAY);
        *shared.overdue.lock() = overdue.map(|(target, _)| target.clone()).collect();
        for (target, _) in &delays {
            if (shared.needs_fallback(target) || rows.bypasses_broker(target)) && !shared.is_bypassed(target)
            {
                shared.signals.notify_due(target);
            }
        }

        // The next claim for these targets subscribes to their queues again.
        let mut bypassing = std::mem::take(&mut *shared.bypassing.lock());
        for target in bypassing.extract_if(|target| !rows.bypasses_broker(target)) {
            shared.flow_control.mark_parked(&target);
            shared.signals.notify_due(&target);
        }
        shared.bypassing.lock().extend(bypassing);
    }
}
