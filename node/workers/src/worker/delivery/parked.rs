//! When to look again at targets whose breakers let nothing through.

use std::time::Duration;

use hub_core::control::State;
use hub_core::time::Timestamp;

pub(super) fn earlier(first: Option<Timestamp>, other: Timestamp) -> Option<Timestamp> {
    Some(first.map_or(other, |first| first.min(other)))
}

/// What the dispatcher remembers about parked targets.
#[derive(Default)]
pub(super) struct Parked {
    /// When the first breaker may let its target through again. The queue is then asked for its messages.
    until: Option<Timestamp>,
    /// The control state at the last look.
    last_state: State,
}

impl Parked {
    /// Another target is parked.
    pub(super) fn add(&mut self, until: Timestamp) {
        self.until = earlier(self.until, until);
    }

    /// Forgets all of them. Returns whether there were any.
    pub(super) fn clear(&mut self) -> bool {
        self.until.take().is_some()
    }

    /// Whether the time of the first one has come.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// How long the first one stays parked.
    pub(super) fn remaining(&self, now: Timestamp) -> Duration {
        self.until.map_or(Duration::MAX, |until| until.since(now).max(Duration::from_millis(1)))
    }

    /// Whether a new control state may let a target through. Transactions and jobs change the state all the time, but concern no
    /// breaker.
    pub(super) fn on_state_change(&mut self, state: State) -> bool {
        let is_same = state.breakers.ptr_eq(&self.last_state.breakers)
            && state.services.ptr_eq(&self.last_state.services)
            && state.breaker_defaults == self.last_state.breaker_defaults;
        self.last_state = state;
        !is_same
    }
}
