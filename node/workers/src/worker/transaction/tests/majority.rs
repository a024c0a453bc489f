//! The control group of a leader whose majority a test can take away.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use hub_core::port::{Committed, ProposeError, ReadError, Replicator, Submitted};
use tokio::sync::Notify;

use super::*;

pub(super) struct Majority {
    control: Arc<FakeControl>,
    is_lost: AtomicBool,
    /// Notified when a read is refused.
    refused: Notify,
}

impl Majority {
    pub(super) fn new(control: &Arc<FakeControl>) -> Arc<Self> {
        let control = Arc::clone(control);
        let is_lost = AtomicBool::new(false);
        Arc::new(Self { control, is_lost, refused: Notify::new() })
    }

    /// From now on, nobody confirms that this node still leads.
    pub(super) fn lose(&self) {
        self.is_lost.store(true, Ordering::SeqCst);
    }

    pub(super) fn regain(&self) {
        self.is_lost.store(false, Ordering::SeqCst);
    }

    /// Waits until the leader has asked for a confirmation and got none.
    pub(super) async fn wait_refused(&self) {
        tokio::time::timeout(LONG_TIMEOUT, self.refused.notified())
            .await
            .expect("the leader asks its majority");
    }
}

#[async_trait]
impl Replicator<Command, Reply> for Majority {
    async fn propose(
        &self,
        proposal: Submitted<Command>,
        deadline: Instant,
    ) -> Result<Committed<Reply>, ProposeError> {
        self.control.propose(proposal, deadline).await
    }

    async fn propose_in_term(
        &self,
        term: u64,
        proposals: Vec<Submitted<Command>>,
        deadline: Instant,
    ) -> Result<Vec<Committed<Reply>>, ProposeError> {
        self.control.propose_in_term(term, proposals, deadline).await
    }

    async fn read_barrier(&self, deadline: Instant) -> Result<u64, ReadError> {
        if self.is_lost.load(Ordering::SeqCst) {
            self.refused.notify_one();
            return Err(ReadError::NoLeader);
        }
        self.control.read_barrier(deadline).await
    }

    fn leadership(&self) -> Leadership {
        self.control.leadership()
    }

    async fn leadership_changed(&self, seen: Leadership) -> Leadership {
        self.control.leadership_changed(seen).await
    }
}
