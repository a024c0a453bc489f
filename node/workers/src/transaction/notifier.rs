//! Reports the progress of transactions and sagas to waiting clients. One task looks for changes in each new
//! state; a client sleeps until its own transaction or saga has changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::id::SagaId;
use hub_core::port::{TransactionNotifier, WaitUntil};
use hub_core::transaction::Transaction;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::StateReceiver;
use crate::lifecycle::{ShutdownTokens, Worker};

type Waiters = HashMap<Uuid, Arc<Notify>>;

/// Where clients wait. Cheap to clone.
#[derive(Clone)]
pub struct LocalNotifier {
    state: StateReceiver,
    waiters: Arc<Mutex<Waiters>>,
}

/// A waiting client. The entry is removed with the last client that waits for the same transaction.
struct Waiter<'a> {
    notifier: &'a LocalNotifier,
    id: Uuid,
    notify: Arc<Notify>,
}

impl LocalNotifier {
    /// Starts with no waiting clients.
    #[must_use]
    pub fn new(state: StateReceiver) -> Self {
        Self { state, waiters: Arc::default() }
    }

    fn subscribe(&self, id: Uuid) -> Waiter<'_> {
        let notify = Arc::clone(self.waiters.lock().entry(id).or_default());
        Waiter { notifier: self, id, notify }
    }

    /// This node's version, unless it is older than the one the client knows. The status of a transaction
    /// only ever advances.
    fn newer(&self, last_seen: &Arc<Transaction>) -> Option<Arc<Transaction>> {
        let state = self.state.borrow();
        let here = state.transactions.get(last_seen.id)?;
        (here.status() >= last_seen.status()).then(|| Arc::clone(here))
    }
}

#[async_trait]
impl Worker for LocalNotifier {
    /// Wakes waiting clients until the state channel closes.
    async fn run(self, _: ShutdownTokens) {
        let mut state = self.state.clone();
        let mut seen = state.borrow_and_update().clone();
        while state.changed().await.is_ok() {
            let now = state.borrow_and_update().clone();
            let waiters = self.waiters.lock();
            let transactions = now.transactions.changes_since(&seen.transactions).map(|(id, _)| id.0);
            let sagas =
                now.sagas.changed_since(&seen.sagas).filter(|saga| !saga.is_active()).map(|saga| saga.id.0);
            for id in transactions.chain(sagas) {
                if let Some(notify) = waiters.get(&id) {
                    notify.notify_waiters();
                }
            }
            drop(waiters);
            seen = now;
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.notifier.waiters.lock();
        // One handle in the map, and this one.
        if Arc::strong_count(&self.notify) <= 2 {
            waiters.remove(&self.id);
        }
    }
}

#[async_trait]
impl TransactionNotifier for LocalNotifier {
    async fn wait(
        &self,
        last_seen: Arc<Transaction>,
        until: WaitUntil,
        deadline: Instant,
    ) -> Arc<Transaction> {
        if until.is_reached(&last_seen) {
            return last_seen;
        }
        let waiter = self.subscribe(last_seen.id.0);
        let mut newest = last_seen;
        loop {
            let mut notified = std::pin::pin!(waiter.notify.notified());
            // From here on, no change is missed, even if it comes before the wait begins.
            notified.as_mut().enable();
            newest = self.newer(&newest).unwrap_or(newest);
            if until.is_reached(&newest) {
                return newest;
            }
            tokio::select! {
                () = notified => {}
                () = tokio::time::sleep_until(deadline.into()) => return newest,
            }
        }
    }

    async fn wait_for_saga(&self, id: SagaId, revision: u64) {
        let waiter = self.subscribe(id.0);
        if self.state.clone().wait_for(|state| state.revision >= revision).await.is_err() {
            // The node ends.
            return;
        }
        loop {
            let notified = waiter.notify.notified();
            if self.state.borrow().sagas.get(id).is_none_or(|saga| !saga.is_active()) {
                return;
            }
            notified.await;
        }
    }
}
