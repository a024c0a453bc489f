//! Tells whether the calls of other nodes can explain a 503: they may occupy all workers of a healthy
//! service.

use std::time::Duration;

/// A handler that is quicker than this leaves its worker free for most of the time, because a node needs as
/// long for a claim.
const QUICK_HANDLER: Duration = Duration::from_millis(10);

/// For how long a call occupies a worker of a service, as far as this node has seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct HandlerTime(Option<Duration>);

impl HandlerTime {
    /// Takes the latency of a success. The estimate at most doubles with each, because a pause of the node
    /// only ever adds time.
    pub fn record(&mut self, latency: Duration) {
        self.0 = Some(self.0.map_or(latency, |time| latency.min((time * 2).max(QUICK_HANDLER / 2))));
    }

    /// Whether busy workers can explain a 503 that came after `round_trip`.
    #[must_use]
    pub fn can_explain_rejection(self, round_trip: Duration) -> bool {
        self.0.is_none_or(|time| time >= round_trip + QUICK_HANDLER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn can_explain(successes_ms: &[u64], rejection_ms: u64) -> bool {
        let mut time = HandlerTime::default();
        successes_ms.iter().for_each(|ms| time.record(Duration::from_millis(*ms)));
        time.can_explain_rejection(Duration::from_millis(rejection_ms))
    }

    #[test]
    fn a_service_may_be_full_if_its_successes_take_longer_than_its_503s_or_none_is_known() {
        assert!(can_explain(&[50], 1));
        assert!(can_explain(&[], 1));
    }

    #[test]
    fn neither_distance_nor_one_slow_call_makes_a_quick_service_look_full() {
        assert!(!can_explain(&[151], 150));
        assert!(!can_explain(&[2, 300], 1));
    }
}
