//! Rates of messages, which have one unit on a page.

use hub_types::stats::TrafficStats;

use crate::text::{figure, plural};

/// Fewer messages have no meaningful rate.
const MIN_MESSAGES: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RateUnit {
    PerMinute,
    PerSecond,
}

impl RateUnit {
    /// Minutes, unless the fastest rate would have too many digits.
    pub(crate) fn fitting(per_second: impl Iterator<Item = f64>) -> Self {
        if per_second.fold(0.0, f64::max) * 60.0 < 1_000.0 { Self::PerMinute } else { Self::PerSecond }
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::PerMinute => "per minute",
            Self::PerSecond => "per second",
        }
    }

    const fn symbol(self) -> &'static str {
        match self {
            Self::PerMinute => "min",
            Self::PerSecond => "s",
        }
    }

    /// `count` events that came at this rate. A few are not projected beyond the time in which they were
    /// counted.
    pub(crate) fn convert(self, count: u64, per_second: f64) -> f64 {
        let rate = if self == Self::PerMinute { per_second * 60.0 } else { per_second };
        if count < MIN_MESSAGES { rate.min(count as f64) } else { rate }
    }

    pub(crate) fn rate(self, traffic: &TrafficStats) -> String {
        let rate = self.convert(traffic.accepted, traffic.rate);
        if rate <= 0.0 {
            "idle".to_owned()
        } else if rate < 0.01 {
            format!("< 0.01/{}", self.symbol())
        } else {
            format!("{}/{}", figure(rate), self.symbol())
        }
    }

    /// The rate, or the number of messages if they are too few to have one.
    pub(crate) fn amount(self, traffic: &TrafficStats) -> String {
        match traffic.accepted {
            count @ 1..MIN_MESSAGES => format!("{count} {}", plural(count, "message", "messages")),
            _ => self.rate(traffic),
        }
    }
}

pub(crate) const fn is_meaningful(traffic: &TrafficStats) -> bool {
    traffic.accepted >= MIN_MESSAGES
}

#[cfg(test)]
mod tests {
    use super::RateUnit::{PerMinute, PerSecond};
    use super::*;

    #[test]
    fn rates_share_a_unit_and_one_message_is_never_more_than_one() {
        let text = |accepted: u64, seconds: f64, unit: RateUnit| {
            let rate = accepted as f64 / seconds;
            unit.rate(&TrafficStats {
                accepted,
                delivered: 0,
                failed: 0,
                rate,
                error_ratio: None,
                p95_ms: None,
            })
        };

        assert_eq!(RateUnit::fitting([0.002, 3.0].into_iter()), PerMinute);
        assert_eq!(RateUnit::fitting([0.002, 20.0].into_iter()), PerSecond);
        assert_eq!(text(1, 545.0, PerMinute), "0.11/min");
        assert_eq!(text(1, 10.0, PerMinute), "1/min");
        assert_eq!(text(30, 10.0, PerMinute), "180/min");
        assert_eq!(text(1, 545.0, PerSecond), "< 0.01/s");
        assert_eq!(text(0, 545.0, PerSecond), "idle");
    }
}
