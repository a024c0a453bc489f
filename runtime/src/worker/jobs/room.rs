//! How many messages a job may add to a target's backlog: it never fills more than half, so senders keep their part.

use hub_core::port::{Backlog, BacklogLimits};

/// The room for a job in the backlog of one target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    count: u64,
    bytes: u64,
}

impl Room {
    pub(super) const fn of(backlog: &Backlog, limits: &BacklogLimits) -> Self {
        Self {
            count: (limits.count / 2 + 1).saturating_sub(backlog.depth),
            bytes: (limits.bytes / 2 + 1).saturating_sub(backlog.bytes),
        }
    }

    /// Takes room for one message, if there is any. The last message may be larger than the rest of the room.
    pub(super) const fn take(&mut self, bytes: u64) -> bool {
        if self.count == 0 || self.bytes == 0 {
            return false;
        }
        self.count -= 1;
        self.bytes = self.bytes.saturating_sub(bytes);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitting(depth: u64, bytes: u64, limits: BacklogLimits) -> usize {
        let mut room = Room::of(&Backlog { depth, bytes, ..Backlog::default() }, &limits);
        (0..1_000).take_while(|_| room.take(10)).count()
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
}
