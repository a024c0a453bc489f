//! Undoes a start that failed or is over, so that the next start in this process finds ports and files free.

use std::time::Duration;

use futures::future::BoxFuture;
use hub_core::port::Clock;
use hub_node_workers::lifecycle::Stage;

use super::base::Base;

/// How long the tasks may take to end.
const LIMIT: Duration = Duration::from_secs(1);

/// The steps that undo the start, run in reverse order.
#[derive(Default)]
pub(super) struct Undo(Vec<BoxFuture<'static, ()>>);

impl Undo {
    /// Adds a step to run if the start fails later.
    pub(super) fn push(&mut self, step: impl Future<Output = ()> + Send + 'static) {
        self.0.push(Box::pin(step));
    }

    /// Runs the steps after a failure.
    pub(super) async fn run(mut self, base: &Base) {
        base.tasks.abort();
        while let Some(step) = self.0.pop() {
            step.await;
        }
        for stage in Stage::ALL {
            base.stop(stage, base.clock.instant() + LIMIT).await;
        }
    }
}
