//! Fairness between targets: how many deliveries one may have under way, and how many of them may be retries.

use crate::delivery::Evidence;

/// What one delivery says about the target's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sign {
    /// It kept up.
    Well,
    /// It failed, throttled, or took too long.
    Overloaded,
    /// It says nothing about the load.
    Unknown,
}

impl Sign {
    /// Judges an answer. `slow` means that it took longer than it should.
    #[must_use]
    pub const fn of(evidence: Evidence, slow: bool) -> Self {
        match evidence {
            Evidence::Success if slow => Self::Overloaded,
            Evidence::Success => Self::Well,
            Evidence::Failure | Evidence::Ambiguous | Evidence::Throttle => Self::Overloaded,
            Evidence::Repeated | Evidence::NotCounted => Self::Unknown,
        }
    }
}

/// When a delivery began, counted in deliveries to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark(u64);

/// The limit on concurrent deliveries from one node to one target. It adapts like TCP's congestion window. A round is as many
/// deliveries as the limit allows. After each round of successes that used at least half of the limit, it grows by one. When a
/// delivery fails, is throttled or takes too long, it falls by a tenth, and at least by one; deliveries that were already under
/// way then do not lower it again. Until its first fall, it doubles with each round (slow start, RFC 5681 section 3.1), so that
/// nothing holds back a healthy target. The caller counts the deliveries under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Concurrency {
    /// In thousandths, so that a part of a round counts.
    limit: u32,
    ceiling: u16,
    begun: u64,
    /// Deliveries begun before the limit last fell.
    fell_at: u64,
}

impl Concurrency {
    /// The highest limit of any target.
    pub const MOST: u16 = 200;
    /// The first limit of a new target.
    pub const START: u16 = 10;

    /// Allows at most `ceiling` at a time, clamped to 1 to [`Self::MOST`].
    #[must_use]
    pub fn new(ceiling: u16) -> Self {
        let ceiling = ceiling.clamp(1, Self::MOST);
        Self { limit: u32::from(ceiling.min(Self::START)) * 1_000, ceiling, begun: 0, fell_at: 0 }
    }

    /// Changes the ceiling from now on. Deliveries under way continue.
    pub fn set_ceiling(&mut self, ceiling: u16) {
        self.ceiling = ceiling.clamp(1, Self::MOST);
        self.limit = self.limit.min(u32::from(self.ceiling) * 1_000);
    }

    /// Deliveries that may be under way.
    #[must_use]
    pub fn limit(&self) -> u16 {
        u16::try_from(self.limit / 1_000).unwrap_or(Self::MOST)
    }

    /// Begins a delivery.
    pub const fn begin(&mut self) -> Mark {
        self.begun += 1;
        Mark(self.begun)
    }

    /// Ends a delivery. `under_way` is how many were under way at that moment, including this one.
    pub fn finish(&mut self, mark: Mark, under_way: u32, sign: Sign) {
        let filled = under_way.saturating_mul(2) >= u32::from(self.limit());
        match sign {
            Sign::Well if filled => {
                let round = if self.fell_at == 0 { 1 } else { u32::from(self.limit().max(1)) };
                let part = 1_000 / round;
                self.limit = (self.limit + part).min(u32::from(self.ceiling) * 1_000);
            }
            Sign::Overloaded if mark.0 > self.fell_at => {
                self.limit = self.limit.saturating_sub((self.limit / 10).max(1_000)).max(1_000);
                self.fell_at = self.begun;
            }
            Sign::Well | Sign::Overloaded | Sign::Unknown => {}
        }
    }
}

/// One retry, in the unit that the budget counts in: a thousandth of a retry, divided by the nanoseconds in a second. With this
/// unit, nothing is lost to rounding, however often the clock is read.
const RETRY: i64 = 1_000 * THOUSANDTH;
const THOUSANDTH: i64 = 1_000_000_000;

/// One node's budget of retries for one target. Book a retry when the attempt before it fails, and learn how long the retry has
/// to wait at least. First attempts always pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryBudget {
    /// Negative while retries wait.
    saved: i64,
    most: i64,
    /// The lowest value of `saved`.
    least: i64,
    /// Thousandths of a retry that are added each second, whatever the traffic.
    each_second: u64,
    /// The time up to which they have been added, in nanoseconds.
    at: u64,
}

impl RetryBudget {
    /// Retries a second that a target gets from all nodes together, whatever its traffic.
    pub const EACH_SECOND: u32 = 10;
    /// Most retries saved on all nodes together.
    pub const MOST_SAVED: u32 = 100;
    /// Most retries waiting on all nodes together, so that none waits for more than a thousand seconds: retries booked beyond
    /// this limit wait as long as the last one within it.
    pub const MOST_WAITING: u32 = 10_000;
    /// What a first attempt adds: a fifth of a retry.
    const OF_TRAFFIC: i64 = RETRY / 5;

    /// The share of one of `nodes` nodes at `now` (in nanoseconds). It starts full.
    #[must_use]
    pub fn new(nodes: u32, now: u64) -> Self {
        let each_second = u64::from(Self::EACH_SECOND) * 1_000 / u64::from(nodes.max(1));
        let share = |retries: u32| (i64::from(retries) * RETRY / i64::from(nodes.max(1))).max(RETRY);
        let most = share(Self::MOST_SAVED);
        let least = -share(Self::MOST_WAITING);
        Self { saved: most, most, least, each_second: each_second.max(1), at: now }
    }

    /// Counts a first attempt.
    pub fn first_attempt(&mut self, now: u64) {
        self.pass_time(now);
        self.save(Self::OF_TRAFFIC);
    }

    /// Books a retry. Returns the nanoseconds until the budget covers it, if nothing else is sent in the meantime.
    pub fn book(&mut self, now: u64) -> u64 {
        self.pass_time(now);
        self.saved = self.saved.saturating_sub(RETRY).max(self.least);
        u64::try_from(-self.saved).unwrap_or(0).div_ceil(self.each_second)
    }

    /// Changes how many nodes share the budget.
    pub fn share(&mut self, nodes: u32, now: u64) {
        self.pass_time(now);
        let share = Self::new(nodes, self.at);
        *self = Self { saved: self.saved.clamp(share.least, share.most), ..share };
    }

    fn save(&mut self, more: i64) {
        self.saved = self.saved.saturating_add(more).min(self.most);
    }

    fn pass_time(&mut self, now: u64) {
        let passed = now.saturating_sub(self.at);
        self.at = self.at.max(now);
        self.save(i64::try_from(passed.saturating_mul(self.each_second)).unwrap_or(i64::MAX));
    }
}
