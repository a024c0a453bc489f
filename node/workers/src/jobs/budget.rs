//! How many messages a job may add to a target's backlog: it never fills more than half, so senders keep
//! their part. Messages that are scheduled for later do not leave however long the job waits, so it takes
//! half of the space beside them.

use std::time::Duration;

use hub_core::backlog::{Backlog, BacklogLimits, BacklogSize};

/// The budget of a job in the backlog of one target.
#[derive(Clone, Copy, Debug)]
pub(super) struct BacklogBudget {
    limits: BacklogLimits,
    scheduled: BacklogSize,
    /// The backlog, with the messages that are reserved.
    depth: u64,
    bytes: u64,
}

impl BacklogBudget {
    pub(super) const fn new(backlog: &Backlog, scheduled: BacklogSize, limits: BacklogLimits) -> Self {
        Self { limits, scheduled, depth: backlog.depth, bytes: backlog.bytes }
    }

    /// Whether no message fits.
    pub(super) fn is_exhausted(&self) -> bool {
        let is_over_half = |used: u64, scheduled, limit: u64| {
            used.saturating_sub(scheduled) > limit.saturating_sub(scheduled) / 2
        };
        is_over_half(self.depth, self.scheduled.count, self.limits.count)
            || is_over_half(self.bytes, self.scheduled.bytes, self.limits.bytes)
    }

    /// Reserves space for one message, if there is any. The last message may be larger than the rest of the
    /// budget.
    pub(super) fn try_reserve(&mut self, bytes: u64) -> bool {
        if self.is_exhausted() {
            return false;
        }
        self.depth += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        true
    }

    /// Whether the store would reject a new message. `waited`: how long the target's first due message has
    /// been waiting.
    pub(super) fn store_would_reject(&self, bytes: u64, waited: Option<Duration>) -> bool {
        self.limits.exceeded_bound(self.depth, self.bytes, bytes, waited).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitting_beside(scheduled: BacklogSize, depth: u64, bytes: u64, limits: BacklogLimits) -> usize {
        let mut budget =
            BacklogBudget::new(&Backlog { depth, bytes, ..Backlog::default() }, scheduled, limits);
        (0..1_000).take_while(|_| budget.try_reserve(10)).count()
    }

    fn fitting(depth: u64, bytes: u64, limits: BacklogLimits) -> usize {
        fitting_beside(BacklogSize::default(), depth, bytes, limits)
    }

    #[test]
    fn half_of_the_backlog_stays_free() {
        let limits = BacklogLimits { count: 100, ..BacklogLimits::NONE };
        assert_eq!(fitting(0, 0, limits), 51);
        assert_eq!(fitting(50, 0, limits), 1);
        assert_eq!(fitting(51, 0, limits), 0);
        assert_eq!(fitting(0, 0, BacklogLimits { count: 1, ..limits }), 1, "a job always gets on");
        let limits = BacklogLimits { bytes: 100, ..BacklogLimits::NONE };
        assert_eq!((fitting(0, 0, limits), fitting(0, 51, limits)), (6, 0));
        assert_eq!(fitting(0, 0, BacklogLimits::NONE), 1_000);
    }

    #[test]
    fn a_job_takes_half_of_the_space_beside_scheduled_messages() {
        let limits = BacklogLimits { count: 100, ..BacklogLimits::NONE };
        let beside = |count, depth| fitting_beside(BacklogSize { count, bytes: 0 }, depth, 0, limits);
        assert_eq!([beside(60, 60), beside(60, 80), beside(60, 81)], [21, 1, 0]);
        assert_eq!([beside(120, 120), beside(120, 121)], [1, 0], "one at a time if they fill the backlog");
        let limits = BacklogLimits { bytes: 100, ..BacklogLimits::NONE };
        assert_eq!(fitting_beside(BacklogSize { count: 1, bytes: 60 }, 1, 60, limits), 3);
    }
}
