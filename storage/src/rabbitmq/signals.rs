//! Signals for the dispatcher, stored until they are taken.

use std::collections::{BTreeSet, VecDeque};

use hub_core::id::ServiceName;
use hub_core::port::QueueSignal;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
struct State {
    /// Signals from the store, in order.
    forwarded: VecDeque<QueueSignal>,
    /// Targets with something to claim.
    due: BTreeSet<ServiceName>,
}

/// The signals of one queue, for a single consumer.
#[derive(Default)]
pub(super) struct Signals {
    state: Mutex<State>,
    notify: Notify,
}

impl Signals {
    /// Signals that the target has, or may have, messages to claim.
    pub(super) fn notify_due(&self, target: &ServiceName) {
        if self.state.lock().due.insert(target.clone()) {
            self.notify.notify_one();
        }
    }

    /// Passes on a signal from the store.
    pub(super) fn forward(&self, signal: QueueSignal) {
        match signal {
            QueueSignal::Due(target) => return self.notify_due(&target),
            other => self.state.lock().forwarded.push_back(other),
        }
        self.notify.notify_one();
    }

    /// Waits for the next signal. Dropping the future loses nothing.
    pub(super) async fn next(&self) -> QueueSignal {
        loop {
            let next = {
                let mut state = self.state.lock();
                let due = |state: &mut State| state.due.pop_first().map(QueueSignal::Due);
                state.forwarded.pop_front().or_else(|| due(&mut state))
            };
            match next {
                Some(signal) => return signal,
                None => self.notify.notified().await,
            }
        }
    }
}
