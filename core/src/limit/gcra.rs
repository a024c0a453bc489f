//! One key's permits (GCRA): a single number tells how many are left.

use super::Rate;
use super::rate::MAX_PERMITS;

/// The time, in nanoseconds of some steady clock, at which all permits are saved up again. If it is zero or
/// has passed, they already are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Gcra(u64);

impl Gcra {
    /// Whether all permits are saved up: the meter need not be kept.
    #[must_use]
    pub const fn is_full(self, now: u64) -> bool {
        self.0 <= now
    }

    /// Nanoseconds until all permits are saved up. Zero if it is more than any demand can have caused: the
    /// clock was set back, or the rate changed, and neither may lock anybody out.
    #[must_use]
    pub fn debt(self, rate: Rate, now: u64) -> u64 {
        let most = rate.interval_nanos().saturating_mul(rate.burst().max(MAX_PERMITS).into());
        let debt = self.0.saturating_sub(now);
        if debt > most { 0 } else { debt }
    }

    /// Whether this many permits are available. A demand for more than the meter can ever hold passes when
    /// the meter is full. It is then overdrawn, so that the rate is kept and no caller is refused forever.
    #[must_use]
    pub fn has(self, permits: u32, rate: Rate, now: u64) -> bool {
        self.wait_nanos(permits, rate, now) == 0
    }

    /// Nanoseconds until this many permits are available, if nobody takes any in the meantime.
    #[must_use]
    pub fn wait_nanos(self, permits: u32, rate: Rate, now: u64) -> u64 {
        let spare = rate.burst().saturating_sub(permits);
        self.debt(rate, now).saturating_sub(rate.interval_nanos().saturating_mul(spare.into()))
    }

    /// The meter after taking this many permits.
    #[must_use]
    pub fn take(self, permits: u32, rate: Rate, now: u64) -> Self {
        let taken = rate.interval_nanos().saturating_mul(permits.into());
        Self(now.saturating_add(self.debt(rate, now)).saturating_add(taken))
    }

    /// How many permits are left.
    #[must_use]
    pub fn remaining(self, rate: Rate, now: u64) -> u32 {
        let gone = self.debt(rate, now).div_ceil(rate.interval_nanos());
        rate.burst().saturating_sub(u32::try_from(gone).unwrap_or(u32::MAX))
    }
}
