//! Undoes a start that failed or is over, so that the next start in this process finds ports and files free.

use std::time::Duration;

use futures::future::BoxFuture;
use hub_core::port::Clock;
use hub_node_workers::lifecycle::Stage;

use crate::context::NodeContext;

/// How long the tasks may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The steps that undo the start, run in reverse order.
#[derive(Default)]
pub(crate) struct Cleanup(Vec<BoxFuture<'static, ()>>);

impl Cleanup {
    /// Adds a step to run if the start fails later.
    pub(crate) fn push(&mut self, step: impl Future<Output = ()> + Send + 'static) {
        self.0.push(Box::pin(step));
    }

    /// Runs the steps after a failure.
    pub(crate) async fn run(mut self, context: &NodeContext) {
        context.tasks.abort();
        while let Some(step) = self.0.pop() {
            step.await;
        }
        for stage in Stage::ALL {
            context.stop_stage(stage, context.clock.instant() + STOP_TIMEOUT).await;
        }
    }
}
