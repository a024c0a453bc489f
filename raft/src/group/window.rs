//! Limits the entries, or forwarded batches, that are in flight.
//!
//! Between near nodes, two keep the disks and processors busy. More would only be smaller, and would queue in
//! front of claims and results. Over a distance, an entry spends most of its time on the link, so the window
//! grows with the round trip.

#![expect(clippy::disallowed_methods, reason = "pacing is a timer, and decides nothing about the state")]

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// One is synced and replicated while the other is applied.
const MIN_ENTRIES: usize = 2;
/// Further entries begin at this interval, for one round trip. Without it, a burst would fill the window with
/// small entries.
const PACING_INTERVAL: Duration = Duration::from_millis(2);
/// No further entry begins while this much is in flight.
const MAX_BYTES: usize = 8 << 20;

#[derive(Default)]
struct InFlight {
    entries: usize,
    bytes: usize,
}

pub(super) struct Window {
    in_flight: watch::Sender<InFlight>,
    /// When the pacing allows the next entry.
    next_start: Instant,
}

/// An entry's part of the window, until this is dropped.
pub(super) struct Permit {
    in_flight: watch::Sender<InFlight>,
    bytes: usize,
}

impl Window {
    pub(super) fn new() -> Self {
        Self { in_flight: watch::Sender::default(), next_start: Instant::now() }
    }

    /// Waits until another entry may begin.
    pub(super) async fn ready(&self, round_trip: Duration) {
        let max_entries = MIN_ENTRIES + round_trip.div_duration_f64(PACING_INTERVAL) as usize;
        let paced = async {
            self.wait_until(|now| now.entries < max_entries && now.bytes < MAX_BYTES).await;
            tokio::time::sleep_until(self.next_start).await;
        };

        tokio::select! {
            biased;
            () = self.wait_until(|now| now.entries < MIN_ENTRIES) => {}
            () = paced => {}
        }
    }

    async fn wait_until(&self, has_room: impl FnMut(&InFlight) -> bool) {
        // It cannot fail, because `self` is a sender.
        drop(self.in_flight.subscribe().wait_for(has_room).await);
    }

    /// Counts an entry of this size as in flight.
    pub(super) fn begin(&mut self, bytes: usize) -> Permit {
        self.next_start = Instant::now() + PACING_INTERVAL;
        self.in_flight.send_modify(|now| {
            now.entries += 1;
            now.bytes += bytes;
        });
        Permit { in_flight: self.in_flight.clone(), bytes }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.in_flight.send_modify(|now| {
            now.entries -= 1;
            now.bytes -= self.bytes;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_millis(30);

    /// Begins entries until the window stays closed. Returns each with the milliseconds after which it began.
    async fn fill(window: &mut Window, round_trip: Duration, bytes: usize) -> (Vec<Permit>, Vec<u128>) {
        let start = Instant::now();
        let mut begun = Vec::new();
        while tokio::time::timeout(Duration::from_secs(1), window.ready(round_trip)).await.is_ok() {
            begun.push((window.begin(bytes), start.elapsed().as_millis()));
        }
        begun.into_iter().unzip()
    }

    #[tokio::test(start_paused = true)]
    async fn near_nodes_have_two_entries_in_flight_whatever_their_size() {
        for bytes in [1, MAX_BYTES] {
            let (_, starts) = fill(&mut Window::new(), Duration::from_micros(500), bytes).await;
            assert_eq!(starts, [0, 0]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn further_entries_are_spread_over_the_round_trip() {
        let (_, starts) = fill(&mut Window::new(), Duration::from_millis(9), 1).await;
        assert_eq!(starts, [0, 0, 2, 4, 6, 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn large_entries_are_bounded_by_bytes_and_each_that_ends_makes_room() {
        let mut window = Window::new();
        let (mut permits, _) = fill(&mut window, FAR, MAX_BYTES / 4).await;
        assert_eq!(permits.len(), 4);

        permits.pop();
        let (_, starts) = fill(&mut window, FAR, MAX_BYTES / 4).await;
        assert_eq!(starts, [0]);
    }
}
