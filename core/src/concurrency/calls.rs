//! The calls in flight, and what the order of their ends shows.

use crate::time::Timestamp;

/// Where a call stood among the others when it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallSequence {
    /// Its sequence number, from 1.
    sequence: u64,
}

/// Counts the calls of one node to one service.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct InFlightCalls {
    begun: u64,
    ended: u64,
    /// The sequence number of the newest call that has completed.
    newest_completed: u64,
    last_completed_at: Option<Timestamp>,
}

impl InFlightCalls {
    pub(super) const fn begin(&mut self) -> CallSequence {
        self.begun += 1;
        CallSequence { sequence: self.begun }
    }

    pub(super) const fn end(&mut self) {
        self.ended += 1;
    }

    /// Records that a call which has ended was handled.
    pub(super) fn complete(&mut self, call: CallSequence, now: Timestamp) {
        self.newest_completed = self.newest_completed.max(call.sequence);
        self.last_completed_at = Some(now);
    }

    pub(super) fn in_flight(&self) -> u16 {
        u16::try_from(self.begun.saturating_sub(self.ended)).unwrap_or(u16::MAX)
    }

    /// At least this many calls that began before `call`, which has ended, are still in flight.
    pub(super) fn overtaken_by(&self, call: CallSequence) -> u16 {
        u16::try_from(call.sequence.saturating_sub(self.ended)).unwrap_or(u16::MAX)
    }

    /// Whether a call that began later has completed.
    pub(super) const fn is_overtaken(&self, call: CallSequence) -> bool {
        call.sequence < self.newest_completed
    }

    pub(super) const fn last_completed_at(&self) -> Option<Timestamp> {
        self.last_completed_at
    }
}
