//! Signals for this node's dispatcher: claims made with an insert, targets with due messages, and when to
//! look again. The store's listener hears of due and ended messages here, too.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use hub_core::delivery::Claim;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::{Claimed, QueueSignal, StoreListener};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A claim that will not be used.
#[derive(Clone)]
pub(super) struct UnusedClaim {
    pub(super) claim: Claim,
    /// When it was made, by the database's clock, if its commit was not confirmed: the next claim may have
    /// the same number.
    pub(super) claimed_at: Option<Timestamp>,
}

impl From<Claim> for UnusedClaim {
    fn from(claim: Claim) -> Self {
        Self { claim, claimed_at: None }
    }
}

/// Signals that were not taken yet, and claims that will not be used.
#[derive(Default)]
pub(super) struct Signals {
    state: Mutex<State>,
    signal_ready: Notify,
    unused_ready: Notify,
    listener: OnceLock<Arc<dyn StoreListener>>,
}

#[derive(Default)]
struct State {
    /// Starts (`true`) and stops that were not reported yet.
    changes: VecDeque<bool>,
    running: bool,
    claimed: Vec<Claimed>,
    due: BTreeSet<ServiceName>,
    next_due: Option<Timestamp>,
    unused: Vec<UnusedClaim>,
}

impl Signals {
    pub(super) fn listen(&self, listener: Arc<dyn StoreListener>) {
        self.listener.get_or_init(|| listener);
    }

    /// Reports messages that have ended, or are dead letters.
    pub(super) fn notify_ended(&self, messages: &[MessageId]) {
        if let Some(listener) = self.listener.get() {
            listener.on_ended(messages);
        }
    }

    /// This node delivers from now on.
    pub(super) fn start(&self) {
        let mut state = self.state.lock();
        if !state.running {
            state.running = true;
            state.changes.push_back(true);
        }
        drop(state);
        self.signal_ready.notify_one();
    }

    /// This node no longer delivers. Returns the targets of claims that were not taken; their slots are free.
    pub(super) fn stop(&self) -> Vec<ServiceName> {
        let mut state = self.state.lock();
        if state.running {
            state.running = false;
            state.changes.push_back(false);
        }
        let left = std::mem::take(&mut state.claimed);
        state.due.clear();
        state.next_due = None;
        state.unused.extend(left.iter().map(|claimed| claimed.claim.clone().into()));
        drop(state);
        self.signal_ready.notify_one();
        self.unused_ready.notify_one();
        left.into_iter().map(|claimed| claimed.message.target).collect()
    }

    /// Reports claims of this node. Returns `false`, and releases them, while this node does not deliver.
    pub(super) fn notify_claimed(&self, claimed: Vec<Claimed>) -> bool {
        let mut state = self.state.lock();
        let running = state.running;
        if running {
            state.claimed.extend(claimed);
        } else {
            state.unused.extend(claimed.into_iter().map(|claimed| claimed.claim.into()));
        }
        drop(state);
        if running {
            self.signal_ready.notify_one()
        } else {
            self.unused_ready.notify_one()
        }
        running
    }

    /// Reports targets with due messages, and when the next message becomes due.
    pub(super) fn notify_due(&self, due: impl IntoIterator<Item = ServiceName>, next_due: Option<Timestamp>) {
        let due: BTreeSet<ServiceName> = due.into_iter().collect();
        if let Some(listener) = self.listener.get() {
            due.iter().for_each(|target| listener.on_due(target));
        }
        let mut state = self.state.lock();
        if !state.running {
            return;
        }
        state.due.extend(due);
        state.next_due = [state.next_due, next_due].into_iter().flatten().min();
        let notified = !state.due.is_empty() || state.next_due.is_some();
        drop(state);
        if notified {
            self.signal_ready.notify_one();
        }
    }

    /// Reports claims that may have been written and will not be used.
    pub(super) fn push_unused(&self, claims: impl IntoIterator<Item = UnusedClaim>) {
        self.state.lock().unused.extend(claims);
        self.unused_ready.notify_one();
    }

    /// Waits for claims to release. For a single consumer.
    pub(super) async fn next_unused(&self) -> Vec<UnusedClaim> {
        loop {
            let unused = self.take_unused();
            if !unused.is_empty() {
                return unused;
            }
            self.unused_ready.notified().await;
        }
    }

    /// Takes the claims to release; may be empty.
    pub(super) fn take_unused(&self) -> Vec<UnusedClaim> {
        std::mem::take(&mut self.state.lock().unused)
    }

    /// Waits for the next signal. For a single consumer. Dropping the future loses nothing.
    pub(super) async fn next(&self) -> QueueSignal {
        loop {
            if let Some(signal) = self.state.lock().take() {
                return signal;
            }
            self.signal_ready.notified().await;
        }
    }
}

impl State {
    fn take(&mut self) -> Option<QueueSignal> {
        if let Some(started) = self.changes.pop_front() {
            return Some(if started { QueueSignal::Started } else { QueueSignal::Stopped });
        }
        if !self.claimed.is_empty() {
            return Some(QueueSignal::Claimed(std::mem::take(&mut self.claimed)));
        }
        if let Some(target) = self.due.pop_first() {
            return Some(QueueSignal::Due(target));
        }
        self.next_due.take().map(QueueSignal::Later)
    }
}
