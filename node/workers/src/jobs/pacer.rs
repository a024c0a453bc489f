//! Decides when the next batch of a job begins, and how many messages it has.

use std::time::{Duration, Instant};

/// Most messages in one call of the store. Sends share writes with a batch, and must not wait long for it.
const MAX_BATCH_SIZE: u32 = 200;
/// The rate is spread over this many batches a second, unless they would be too large.
const BATCHES_PER_SECOND: u32 = 10;
/// A batch that takes longer is too large.
pub(super) const MAX_BATCH_TIME: Duration = Duration::from_secs(1);
/// How much of a delay may be caught up.
const MAX_CATCH_UP: Duration = Duration::from_secs(1);

/// Keeps a job at its rate, and its batches short.
pub(super) struct Pacer {
    per_second: u32,
    /// When the next message is due.
    next: Instant,
    /// The size of a batch that the store is expected to do in time.
    max_size: u32,
}

impl Pacer {
    pub(super) fn new(per_second: u32, now: Instant) -> Self {
        Self { per_second: per_second.max(1), next: now, max_size: MAX_BATCH_SIZE }
    }

    /// When the next batch may begin.
    pub(super) const fn next_start(&self) -> Instant {
        self.next
    }

    /// Begins a batch, and returns how many of the `ready` messages it has.
    pub(super) fn begin_batch(&mut self, ready: usize, now: Instant) -> usize {
        let step = Duration::from_secs(1) / self.per_second;
        let delay = now.saturating_duration_since(self.next).min(MAX_CATCH_UP);
        let overdue = u32::try_from(delay.as_nanos() / step.as_nanos().max(1)).unwrap_or(u32::MAX);

        let size = overdue.max(self.per_second / BATCHES_PER_SECOND).clamp(1, self.max_size);
        let size = size.min(u32::try_from(ready).unwrap_or(u32::MAX));
        self.next = now.checked_sub(delay).unwrap_or(now) + step * size;
        size as usize
    }

    /// Sizes the next batches by the last one. After a failure they shrink, too, until a message that makes
    /// the store refuse its whole batch is alone.
    pub(super) fn end_batch(&mut self, size: usize, took: Duration, has_failed: bool) {
        let next = if has_failed || took > MAX_BATCH_TIME {
            u32::try_from(size / 2).unwrap_or(u32::MAX)
        } else {
            self.max_size * 2
        };
        self.max_size = next.clamp(1, MAX_BATCH_SIZE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(clippy::disallowed_methods, reason = "any moment will do")]
    fn start() -> Instant {
        Instant::now()
    }

    /// The batches that begin within ten seconds, if the store needs `call_time` for each.
    fn batches(per_second: u32, call_time: Duration) -> Vec<usize> {
        let start = start();
        let (mut pacer, mut now) = (Pacer::new(per_second, start), start);
        let mut sizes = Vec::new();
        while now < start + Duration::from_secs(10) {
            let size = pacer.begin_batch(usize::MAX, now);
            pacer.end_batch(size, call_time, false);
            sizes.push(size);
            now = pacer.next_start().max(now + call_time);
        }
        sizes
    }

    #[test]
    fn a_job_keeps_its_rate_in_few_batches() {
        for (per_second, count) in [(1, 10), (5, 50), (100, 100), (1_000, 100), (10_000, 500)] {
            let sizes = batches(per_second, Duration::ZERO);
            assert_eq!((sizes.iter().sum::<usize>(), sizes.len()), (per_second as usize * 10, count));
        }
    }

    #[test]
    fn a_distant_store_gets_larger_batches_at_the_same_rate() {
        let done: usize = batches(100, Duration::from_millis(500)).iter().sum();
        assert!((950..=1_000).contains(&done), "{done}");
    }

    #[test]
    fn batches_shrink_while_they_are_slow_or_fail_and_grow_afterwards() {
        let mut pacer = Pacer::new(10_000, start());
        let mut run = |took, has_failed| {
            let size = pacer.begin_batch(usize::MAX, pacer.next_start());
            pacer.end_batch(size, Duration::from_secs(took), has_failed);
            size
        };

        assert_eq!([run(2, false), run(0, true), run(0, false), run(0, false)], [200, 100, 50, 100]);
    }
}
