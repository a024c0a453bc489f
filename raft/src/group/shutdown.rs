//! Shuts down a group on this node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hub_core::port::StateMachine;

use super::core::{Core, Group};

/// Time limit for stopping the consensus layer, and again for closing the log. Both wait for writes and syncs
/// in progress.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for applying the last entries.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

impl<M: StateMachine> Core<M> {
    /// If this node is the only voter, everything it wrote counts. Its state should match its log when it
    /// ends, because the folder may then be moved to another store.
    async fn apply_remaining(&self) {
        let status = self.status();
        if status.voters != [self.transport.node()] || self.failure.borrow().is_some() {
            return;
        }
        let mut applied = self.applied.clone();
        let reached =
            applied.wait_for(|id| id.as_ref().is_some_and(|id| id.index() >= status.last_log_index));
        if tokio::time::timeout(APPLY_TIMEOUT, reached).await.is_err() {
            tracing::debug!(group = %self.options.name, "the last entries will be applied at the next start");
        }
    }
}

impl<M: StateMachine> Group<M> {
    /// Stops taking part, ends all tasks and closes the log. Hand over leadership first: this does not.
    pub async fn shutdown(self) {
        let core = self.core;
        core.stopping.store(true, Ordering::Release);
        core.apply_remaining().await;
        core.transport.inner.unregister(&core.options.name);
        match tokio::time::timeout(CLOSE_TIMEOUT, core.raft.close_machine()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!(group = %core.options.name, %error, "the last entries will be applied again at the next start");
            }
            Err(_) => tracing::warn!(group = %core.options.name, "the state could not be stored in time"),
        }
        match tokio::time::timeout(CLOSE_TIMEOUT, core.raft.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(group = %core.options.name, %error, "consensus layer failed to shut down");
            }
            Err(_) => tracing::warn!(group = %core.options.name, "consensus layer did not shut down in time"),
        }
        core.tasks.stop().await;
        let closed = core.log_closed.lock().take();
        let name = core.options.name.clone();
        drop(core);
        if let Some(closed) = closed
            && tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err()
        {
            tracing::debug!(group = %name, "the log is still in use");
        }
    }
}
