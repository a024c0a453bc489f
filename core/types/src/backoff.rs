//! Exponential backoff.

use std::time::Duration;

/// A delay that doubles after each retry, up to a maximum. Callers add their own jitter.
///
/// The arithmetic is exact, and must stay so: the replicated state machine computes with it how long a
/// breaker stays open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    retries: u32,
}

impl Backoff {
    /// A backoff that starts at `initial`, and never exceeds `max`.
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, retries: 0 }
    }

    /// The delay before retry `n` (0 for the first): `min(max, initial * 2^n)`. The factor saturates at
    /// [`u32::MAX`].
    #[must_use]
    pub fn delay(&self, n: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(n)).min(self.max)
    }

    /// The delay before the next retry.
    #[must_use]
    pub fn current(&self) -> Duration {
        self.delay(self.retries)
    }

    /// Whether the next retry is the first since the start or the last reset.
    #[must_use]
    pub const fn is_first(&self) -> bool {
        self.retries == 0
    }

    /// Doubles the delay.
    pub const fn advance(&mut self) {
        self.retries = self.retries.saturating_add(1);
    }

    /// Returns the current delay, and doubles it for the next retry.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.current();
        self.advance();
        delay
    }

    /// Returns to the initial delay.
    pub const fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_maximum_and_starts_again_after_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
        for _ in 0..2 {
            assert!(backoff.is_first());
            let delays = [(); 5].map(|()| backoff.next_delay().as_millis());
            assert_eq!(delays, [100, 200, 400, 500, 500]);
            assert!(!backoff.is_first());
            backoff.reset();
        }
    }

    #[test]
    fn is_exact_for_all_settings_in_whole_seconds_or_milliseconds() {
        let counts = [0, 1, 3, 1_000, 86_400, u32::MAX];
        for unit in [Duration::from_millis(1), Duration::from_secs(1)] {
            for (initial, max) in counts.into_iter().flat_map(|initial| counts.map(|max| (initial, max))) {
                let backoff = Backoff::new(unit * initial, unit * max);
                for n in (0..70).chain([u32::MAX]) {
                    let expected = ((unit * initial).as_millis() << n.min(64)).min((unit * max).as_millis());
                    assert_eq!(backoff.delay(n).as_millis(), expected, "{backoff:?}, retry {n}");
                }
            }
        }
    }
}
