//! Keeps hub time from falling behind the log: new timestamps must not be older than those of applied
//! entries.

use std::sync::Arc;

use async_trait::async_trait;
use hub_core::control::State;
use tokio::sync::watch;

use super::HubClock;
use crate::lifecycle::{ShutdownTokens, Worker};

/// Advances hub time whenever an entry is applied.
pub struct ClockFollower {
    pub state: watch::Receiver<State>,
    pub clock: Arc<HubClock>,
}

#[async_trait]
impl Worker for ClockFollower {
    async fn run(mut self, _: ShutdownTokens) {
        while self.state.changed().await.is_ok() {
            self.clock.advance_to(self.state.borrow_and_update().clock);
        }
    }
}
