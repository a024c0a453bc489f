//! When a breaker opens, and for how long.

use std::time::Duration;

use hub_types::breaker::{BreakerInput, BreakerSettings};
use serde::{Deserialize, Serialize};

use crate::error::FieldError;

/// The settings of one service's breaker. Rates are in thousandths, so that every node computes the same
/// result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// How long it stays open the first time, in seconds, 1 to 3,600.
    pub reset_timeout_s: u32,
    /// Consecutive failures that make a node call the target unhealthy, 1 to 1,000.
    pub failure_threshold: u32,
    /// Length of the window for rates, in seconds, 10 to 600.
    pub window_s: u32,
    /// Fewest calls in the window for rates to count, 1 to 10,000.
    pub min_calls: u32,
    /// Share of failed calls in the window that makes the target unhealthy, in thousandths, 1 to 1,000.
    pub failure_permille: u16,
    /// A call that takes longer than this is slow, in milliseconds, 1 to 300,000; with `None`, no call is.
    pub slow_ms: Option<u32>,
    /// Share of slow calls in the window that makes the target unhealthy, in thousandths, 1 to 1,000.
    pub slow_permille: u16,
    /// Deliveries that must succeed before it closes, 1 to 100.
    pub success_threshold: u32,
    /// The longest it stays open, in seconds, from `reset_timeout_s` to 86,400.
    pub max_open_s: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            reset_timeout_s: 60,
            failure_threshold: 5,
            window_s: 30,
            min_calls: 20,
            failure_permille: 500,
            slow_ms: None,
            slow_permille: 800,
            success_threshold: 2,
            max_open_s: 900,
        }
    }
}

impl From<Config> for BreakerSettings {
    fn from(config: Config) -> Self {
        Self {
            reset_timeout_s: config.reset_timeout_s,
            failure_threshold: config.failure_threshold,
            window_s: config.window_s,
            min_calls: config.min_calls,
            failure_rate: f64::from(config.failure_permille) / 1_000.0,
            slow_ms: config.slow_ms,
            slow_rate: f64::from(config.slow_permille) / 1_000.0,
            success_threshold: config.success_threshold,
            max_open_s: config.max_open_s,
        }
    }
}

impl From<Config> for BreakerInput {
    fn from(config: Config) -> Self {
        let rate = |permille: u16| f64::from(permille) / 1_000.0;

        Self {
            reset_timeout_s: Some(config.reset_timeout_s),
            failure_threshold: Some(config.failure_threshold),
            window_s: Some(config.window_s),
            min_calls: Some(config.min_calls),
            failure_rate: Some(rate(config.failure_permille)),
            slow_ms: config.slow_ms,
            slow_rate: Some(rate(config.slow_permille)),
            success_threshold: Some(config.success_threshold),
            max_open_s: Some(config.max_open_s),
        }
    }
}

impl Config {
    /// These settings, with those that `input` names in their place.
    #[must_use]
    pub fn with(self, input: &BreakerInput) -> Self {
        // A cast of a float stays within the bounds of the integer.
        let permille = |rate: f64| (rate * 1_000.0).round() as u16;

        Self {
            reset_timeout_s: input.reset_timeout_s.unwrap_or(self.reset_timeout_s),
            failure_threshold: input.failure_threshold.unwrap_or(self.failure_threshold),
            window_s: input.window_s.unwrap_or(self.window_s),
            min_calls: input.min_calls.unwrap_or(self.min_calls),
            success_threshold: input.success_threshold.unwrap_or(self.success_threshold),
            max_open_s: input.max_open_s.unwrap_or(self.max_open_s),
            slow_ms: input.slow_ms.or(self.slow_ms),
            failure_permille: input.failure_rate.map_or(self.failure_permille, permille),
            slow_permille: input.slow_rate.map_or(self.slow_permille, permille),
        }
    }

    /// The base open time.
    #[must_use]
    pub const fn reset_timeout(&self) -> Duration {
        Duration::from_secs(self.reset_timeout_s as u64)
    }

    /// How far back rates and votes reach.
    #[must_use]
    pub const fn window(&self) -> Duration {
        Duration::from_secs(self.window_s as u64)
    }

    /// The longest open time, without jitter.
    #[must_use]
    pub const fn max_open(&self) -> Duration {
        Duration::from_secs(self.max_open_s as u64)
    }

    /// Whether a call that took this long was slow.
    #[must_use]
    pub fn is_slow(&self, took: Duration) -> bool {
        self.slow_ms.is_some_and(|most| took.as_millis() > u128::from(most))
    }

    /// Every field that is out of range.
    #[must_use]
    pub fn check(&self) -> Vec<FieldError> {
        let ranges = [
            ("/reset_timeout_s", self.reset_timeout_s, 1, 3_600),
            ("/failure_threshold", self.failure_threshold, 1, 1_000),
            ("/window_s", self.window_s, 10, 600),
            ("/min_calls", self.min_calls, 1, 10_000),
            ("/failure_permille", u32::from(self.failure_permille), 1, 1_000),
            ("/slow_ms", self.slow_ms.unwrap_or(1), 1, 300_000),
            ("/slow_permille", u32::from(self.slow_permille), 1, 1_000),
            ("/success_threshold", self.success_threshold, 1, 100),
            ("/max_open_s", self.max_open_s, self.reset_timeout_s.clamp(1, 3_600), 86_400),
        ];
        let out = ranges.into_iter().filter(|(_, value, least, most)| !(least..=most).contains(&value));
        out.map(|(field, _, least, most)| FieldError::invalid(field, format!("must be {least} to {most}")))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid_and_every_field_has_its_range() {
        assert_eq!(Config::default().check(), []);
        let low = Config {
            reset_timeout_s: 0,
            failure_threshold: 0,
            window_s: 9,
            min_calls: 0,
            failure_permille: 0,
            slow_ms: Some(0),
            slow_permille: 0,
            success_threshold: 0,
            max_open_s: 0,
        };
        assert_eq!(low.check().len(), 9);
        let high = Config {
            reset_timeout_s: 3_601,
            failure_threshold: 1_001,
            window_s: 601,
            min_calls: 10_001,
            failure_permille: 1_001,
            slow_ms: Some(300_001),
            slow_permille: 1_001,
            success_threshold: 101,
            max_open_s: 86_401,
        };
        assert_eq!(high.check().len(), 9);
        let short = Config { reset_timeout_s: 61, max_open_s: 60, ..Config::default() };
        assert_eq!(short.check(), [FieldError::invalid("/max_open_s", "must be 61 to 86400")]);
    }

    #[test]
    fn a_call_is_slow_only_above_the_limit() {
        let config = Config { slow_ms: Some(100), ..Config::default() };
        assert!(!config.is_slow(Duration::from_millis(100)));
        assert!(config.is_slow(Duration::from_millis(101)));
        assert!(!Config::default().is_slow(Duration::MAX));
    }
}
