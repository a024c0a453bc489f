//! Reports the progress of transactions to waiting clients. One task looks for changes in each new state; a client sleeps
//! until its own transaction has changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::port::{TransactionNews, Until};
use hub_core::transaction::{Transaction, TransactionId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::lifecycle::{Tokens, Work};
use crate::worker::Registry;

type Places = HashMap<TransactionId, Arc<Notify>>;

/// Where clients wait. Cheap to clone.
#[derive(Clone)]
pub struct News {
    state: Registry,
    places: Arc<Mutex<Places>>,
}

/// A waiting client. The entry is removed with the last client that waits for the same transaction.
struct Place<'a> {
    news: &'a News,
    id: TransactionId,
    bell: Arc<Notify>,
}

impl News {
    /// Starts with no waiting clients.
    #[must_use]
    pub fn new(state: Registry) -> Self {
        Self { state, places: Arc::default() }
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        self.places.lock()
    }

    fn enter(&self, id: TransactionId) -> Place<'_> {
        let bell = Arc::clone(self.places().entry(id).or_default());
        Place { news: self, id, bell }
    }

    /// This node's version, unless it is older than the one the client knows. The status of a transaction only ever advances.
    fn newer(&self, known: &Arc<Transaction>) -> Option<Arc<Transaction>> {
        let state = self.state.borrow();
        let here = state.transactions.get(known.id)?;
        (here.status() >= known.status()).then(|| Arc::clone(here))
    }
}

#[async_trait]
impl Work for News {
    /// Wakes waiting clients until the state channel closes.
    async fn run(self, _: Tokens) {
        let mut state = self.state.clone();
        let mut seen = state.borrow_and_update().transactions.clone();
        while state.changed().await.is_ok() {
            let now = state.borrow_and_update().transactions.clone();
            let places = self.places();
            for (id, _) in now.since(&seen) {
                if let Some(bell) = places.get(&id) {
                    bell.notify_waiters();
                }
            }
            drop(places);
            seen = now;
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut places = self.news.places();
        // One handle in the map, and this one.
        if Arc::strong_count(&self.bell) <= 2 {
            places.remove(&self.id);
        }
    }
}

#[async_trait]
impl TransactionNews for News {
    async fn wait(&self, known: Arc<Transaction>, until: Until, deadline: Instant) -> Arc<Transaction> {
        if until.is_reached(&known) {
            return known;
        }
        let place = self.enter(known.id);
        let mut newest = known;
        loop {
            let mut rings = std::pin::pin!(place.bell.notified());
            // From here on, no change is missed, even if it comes before the wait begins.
            rings.as_mut().enable();
            newest = self.newer(&newest).unwrap_or(newest);
            if until.is_reached(&newest) {
                return newest;
            }
            tokio::select! {
                () = rings => {}
                () = tokio::time::sleep_until(deadline.into()) => return newest,
            }
        }
    }
}
