//! Converts a rank in a queue into a due time.

use std::time::Duration;

use crate::time::Timestamp;

/// The due times of a queue's messages at the first of [`Self::RANKS`], as far as the queue reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueProfile(pub Vec<Timestamp>);

impl DueProfile {
    /// Dense at the front, where a position matters most. A store reads as many index entries as their sum.
    pub const RANKS: [u32; 7] = [0, 4, 16, 64, 256, 1_024, 4_096];

    /// Notes a message that joins the end of a queue of this length, so that a flood has a profile before it
    /// is measured.
    pub(super) fn extend(&mut self, length: f64, due_at: Timestamp) {
        if Self::RANKS.get(self.0.len()).is_some_and(|rank| length >= f64::from(*rank)) {
            self.0.push(due_at);
        }
    }

    /// A due time that puts a message at about `rank` among `length` messages, of which the last became due
    /// `now`.
    pub(super) fn time_at(&self, rank: f64, length: f64, now: Timestamp) -> Option<Timestamp> {
        let points = Self::RANKS.into_iter().map(f64::from).zip(self.0.iter().copied());
        let (first_rank, first) = points.clone().rfind(|(known, _)| *known <= rank)?;
        let (next_rank, next) = points.chain([(length, now)]).find(|(known, _)| *known > rank)?;

        let span = next.since(first).as_millis() as f64;
        let offset = (span * (rank - first_rank) / (next_rank - first_rank)).ceil();

        // A whole batch can share one due time, and the newer id loses a tie.
        Some(first.plus(Duration::from_millis(offset as u64)).minus(Duration::from_millis(1)))
    }
}
