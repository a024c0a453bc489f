//! Makes the runs of schedules wait for the rate limits of their senders and targets.

use std::collections::HashMap;
use std::sync::Arc;

use hub_core::limit::{LimitOutcome, Rates};
use hub_core::message::{Flow, Template};
use hub_core::port::SharedCache;
use hub_core::reloadable::Reloadable;
use parking_lot::Mutex;

/// Takes permits from the same counters as the API.
pub struct RunLimiter {
    cache: Arc<dyn SharedCache>,
    rates: Reloadable<Rates>,
    /// A fair lock for each flow: frequent schedules cannot starve a rare one, and a busy target holds up no
    /// other.
    queues: Mutex<HashMap<Flow, Arc<tokio::sync::Mutex<()>>>>,
}

impl RunLimiter {
    #[must_use]
    pub fn new(cache: Arc<dyn SharedCache>, rates: Reloadable<Rates>) -> Self {
        Self { cache, rates, queues: Mutex::default() }
    }

    /// Waits for the permits of one run.
    pub(super) async fn acquire(&self, message: &Template) {
        let flow = Flow::new(&message.sender, &message.target, None);
        let queue = Arc::clone(self.queues.lock().entry(flow).or_default());
        let _turn = queue.lock().await;

        loop {
            let request =
                self.rates.get().request(message.sender.as_str(), std::iter::once(&message.target), true);
            if request.is_empty() {
                return;
            }

            let decision = match self.cache.take_permits(&request).await {
                Ok(decision) => decision,
                Err(error) => return tracing::warn!(%error, "the rates of schedules are not limited"),
            };
            let rejected = decision.results().filter(|result| result.outcome == LimitOutcome::Rejected);
            let Some(wait) = rejected.map(|result| result.retry_after).max() else { return };
            tokio::time::sleep(wait).await;
        }
    }
}
