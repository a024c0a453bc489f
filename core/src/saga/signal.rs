//! Signals, by which the outside world ends the wait of a step.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Saga;
use crate::message::Fingerprint;
use crate::time::Timestamp;

/// Most bytes of a signal's value, or of its reason.
pub const MAX_SIGNAL_BYTES: usize = 4 << 10;

/// The first signal for a step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Signal {
    /// The index of the step.
    pub step: usize,
    /// What it says.
    pub content: SignalContent,
    /// Recognises a repeat, however its JSON is written, and also after an erasure.
    pub fingerprint: Fingerprint,
    pub by: Arc<str>,
    /// When a node received it.
    pub received_at: Timestamp,
}

/// What a signal says.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SignalContent {
    /// The saga may go on. Later steps get this JSON text.
    Value(Arc<str>),
    /// The saga must compensate, for this reason.
    Rejection(Arc<str>),
}

impl Signal {
    /// JSON text of its value; `None` if it rejects the step.
    #[must_use]
    pub fn value(&self) -> Option<&str> {
        if let SignalContent::Value(value) = &self.content { Some(value) } else { None }
    }

    /// The reason, if it rejects the step.
    #[must_use]
    pub fn rejection(&self) -> Option<&str> {
        if let SignalContent::Rejection(reason) = &self.content { Some(reason) } else { None }
    }

    /// Bytes of its value or reason.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let (SignalContent::Value(text) | SignalContent::Rejection(text)) = &self.content;
        text.len()
    }
}

/// A signal that came after its saga had begun to compensate. It has no content, so no erasure has to find
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LateSignal {
    /// Whether it would have rejected the step.
    pub rejects: bool,
    pub by: Arc<str>,
    /// When a node received it.
    pub received_at: Timestamp,
}

impl From<&Signal> for LateSignal {
    fn from(signal: &Signal) -> Self {
        Self {
            rejects: signal.rejection().is_some(),
            by: Arc::clone(&signal.by),
            received_at: signal.received_at,
        }
    }
}

/// The wait of a step whose signal had not come by the end of its action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wait {
    /// When the action succeeded, or when a step without one was reached.
    pub began_at: Timestamp,
    /// Whether its timeout has ended it.
    pub has_timed_out: bool,
}

impl Saga {
    /// Whether it runs, and needs nothing but a signal to go on.
    #[must_use]
    pub const fn is_waiting(&self) -> bool {
        self.is_active() && self.current.wait.is_some()
    }

    /// Whether it waits for a signal, or did when a restore stopped it and may still go on.
    #[must_use]
    pub fn has_open_wait(&self) -> bool {
        self.ended_at().is_none()
            && !self.is_abort_pending
            && self.current.wait.is_some_and(|wait| !wait.has_timed_out)
    }

    /// When its wait times out; `None` unless it [is waiting](Self::is_waiting).
    #[must_use]
    pub fn waits_until(&self) -> Option<Timestamp> {
        let wait = self.current.wait.filter(|_| self.is_active())?;
        Some(wait.began_at.plus(Duration::from_secs(self.step()?.wait_s?.into())))
    }

    /// The signal that the step with this index has got.
    #[must_use]
    pub fn signal_of(&self, step: usize) -> Option<&Signal> {
        self.signals.iter().find(|signal| signal.step == step)
    }

    /// Whether the step waits, and no signal has let it go on.
    #[must_use]
    pub fn lacks_signal(&self, step: usize) -> bool {
        let waits = self.definition.steps.get(step).is_some_and(|step| step.wait_s.is_some());
        waits && self.signal_of(step).and_then(Signal::value).is_none()
    }

    /// JSON text of the values of the signals, by step; `None` if no step waits.
    pub(super) fn signal_values(&self) -> Option<String> {
        self.definition.has_waits().then(|| self.by_step_name(|step| self.signal_of(step)?.value()))
    }
}
