//! How many unacked messages a route may hold. RabbitMQ limits only their number, so the route derives that
//! from their recent sizes.

/// Two batches, so that one arrives while the other is sent.
pub(crate) const MAX_PREFETCH: u16 = 1_000;
/// Before any size is known.
const INITIAL_PREFETCH: u16 = 32;
/// A prefetch of 1 means that the route is probing.
const MIN_PREFETCH: u16 = 2;
const TARGET_BYTES: usize = 32 << 20;
/// About how many messages the mean size stands for.
const SAMPLES: usize = 64;

#[derive(Debug)]
pub(crate) struct Prefetch {
    count: u16,
    mean_bytes: usize,
    samples: usize,
}

impl Prefetch {
    pub(crate) const fn new() -> Self {
        Self { count: INITIAL_PREFETCH, mean_bytes: 0, samples: 0 }
    }

    pub(crate) const fn count(&self) -> u16 {
        self.count
    }

    /// Whether the route takes one message at a time, because one of them may make it fail.
    pub(crate) const fn is_probing(&self) -> bool {
        self.count == 1
    }

    pub(crate) const fn start_probing(&mut self) {
        self.count = 1;
    }

    pub(crate) fn reset(&mut self) {
        self.count = INITIAL_PREFETCH.min(self.fitting());
    }

    pub(crate) fn record_size(&mut self, bytes: usize) {
        self.samples = SAMPLES.min(self.samples + 1);
        self.mean_bytes = (self.mean_bytes * (self.samples - 1) + bytes) / self.samples;
    }

    /// A change needs a new consumer, so only a factor of two is worth it.
    pub(crate) fn is_too_high(&self) -> bool {
        self.count >= 2 * self.fitting()
    }

    pub(crate) fn is_too_low(&self) -> bool {
        self.count < MAX_PREFETCH && self.fitting() >= MAX_PREFETCH.min(2 * self.count)
    }

    pub(crate) fn adjust(&mut self) {
        self.count = self.fitting();
    }

    fn fitting(&self) -> u16 {
        let count = TARGET_BYTES / self.mean_bytes.max(1);
        u16::try_from(count).unwrap_or(u16::MAX).clamp(MIN_PREFETCH, MAX_PREFETCH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The prefetch after each change that these messages cause.
    fn changes(prefetch: &mut Prefetch, sizes: impl IntoIterator<Item = usize>) -> Vec<u16> {
        let mut changes = Vec::new();
        for size in sizes {
            prefetch.record_size(size);
            if prefetch.is_too_high() || prefetch.is_too_low() {
                prefetch.adjust();
                changes.push(prefetch.count());
            }
        }
        changes
    }

    #[test]
    fn small_messages_get_the_full_prefetch_despite_a_rare_large_one() {
        let sizes = (1..5_000).map(|number| if number % 200 == 0 { 1 << 20 } else { 300 });

        assert_eq!(changes(&mut Prefetch::new(), sizes), [MAX_PREFETCH]);
    }

    #[test]
    fn large_messages_lower_the_prefetch_until_small_ones_return() {
        let mut prefetch = Prefetch::new();
        changes(&mut prefetch, [300; 100]);

        changes(&mut prefetch, [1 << 20; 500]);
        assert!((32..64).contains(&prefetch.count()), "{prefetch:?}");

        changes(&mut prefetch, [300; 500]);
        assert_eq!(prefetch.count(), MAX_PREFETCH);
    }
}
