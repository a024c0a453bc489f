//! Fairness between targets: how many deliveries one may have under way, and how many of them may be retries.

use crate::delivery::Evidence;

/// What one delivery says about the target's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LoadSignal {
    /// It kept up.
    Healthy,
    /// It failed, throttled, or took too long.
    Overloaded,
    /// It says nothing about the load.
    Unknown,
}

impl LoadSignal {
    /// Judges an answer. `slow` means that it took longer than it should.
    #[must_use]
    pub const fn from_evidence(evidence: Evidence, slow: bool) -> Self {
        match evidence {
            Evidence::Success if slow => Self::Overloaded,
            Evidence::Success => Self::Healthy,
            Evidence::Failure | Evidence::Ambiguous | Evidence::Throttle => Self::Overloaded,
            Evidence::Repeated | Evidence::NotCounted => Self::Unknown,
        }
    }
}

/// When a delivery began, counted in deliveries to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliverySeq(u64);

/// The limit on concurrent deliveries from one node to one target. It adapts like TCP's congestion window. A round is as many
/// deliveries as the limit allows. After each round of successes that used at least half of the limit, it grows by one. When a
/// delivery fails, is throttled or takes too long, it falls by a tenth, and at least by one; deliveries that were already under
/// way then do not lower it again. Until its first fall, it doubles with each round (slow start, RFC 5681 section 3.1), so that
/// nothing holds back a healthy target. The caller counts the deliveries under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdaptiveConcurrency {
    /// In thousandths, so that a part of a round counts.
    limit: u32,
    ceiling: u16,
    started: u64,
    /// Deliveries begun before the limit last fell.
    last_decrease: u64,
}

impl AdaptiveConcurrency {
    /// The highest limit of any target.
    pub const MAX_LIMIT: u16 = 200;
    /// The first limit of a new target.
    pub const INITIAL_LIMIT: u16 = 10;

    /// Allows at most `ceiling` at a time, clamped to 1 to [`Self::MAX_LIMIT`].
    #[must_use]
    pub fn new(ceiling: u16) -> Self {
        let ceiling = ceiling.clamp(1, Self::MAX_LIMIT);
        Self {
            limit: u32::from(ceiling.min(Self::INITIAL_LIMIT)) * 1_000,
            ceiling,
            started: 0,
            last_decrease: 0,
        }
    }

    /// Changes the ceiling from now on. Deliveries under way continue.
    pub fn set_ceiling(&mut self, ceiling: u16) {
        self.ceiling = ceiling.clamp(1, Self::MAX_LIMIT);
        self.limit = self.limit.min(u32::from(self.ceiling) * 1_000);
    }

    /// Deliveries that may be under way.
    #[must_use]
    pub fn limit(&self) -> u16 {
        u16::try_from(self.limit / 1_000).unwrap_or(Self::MAX_LIMIT)
    }

    /// Begins a delivery.
    pub const fn begin(&mut self) -> DeliverySeq {
        self.started += 1;
        DeliverySeq(self.started)
    }

    /// Ends a delivery. `under_way` is how many were under way at that moment, including this one.
    pub fn finish(&mut self, seq: DeliverySeq, in_flight: u32, signal: LoadSignal) {
        let filled = in_flight.saturating_mul(2) >= u32::from(self.limit());
        match signal {
            LoadSignal::Healthy if filled => {
                let round = if self.last_decrease == 0 { 1 } else { u32::from(self.limit().max(1)) };
                let part = 1_000 / round;
                self.limit = (self.limit + part).min(u32::from(self.ceiling) * 1_000);
            }
            LoadSignal::Overloaded if seq.0 > self.last_decrease => {
                self.limit = self.limit.saturating_sub((self.limit / 10).max(1_000)).max(1_000);
                self.last_decrease = self.started;
            }
            LoadSignal::Healthy | LoadSignal::Overloaded | LoadSignal::Unknown => {}
        }
    }
}

/// One retry, in the unit that the budget counts in: a thousandth of a retry, divided by the nanoseconds in a second. With this
/// unit, nothing is lost to rounding, however often the clock is read.
const RETRY_COST: i64 = 1_000 * THOUSANDTH;
const THOUSANDTH: i64 = 1_000_000_000;

/// One node's budget of retries for one target. Book a retry when the attempt before it fails, and learn how long the retry has
/// to wait at least. First attempts always pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryBudget {
    /// Negative while retries wait.
    balance: i64,
    max_balance: i64,
    /// The lowest value of `saved`.
    min_balance: i64,
    /// Thousandths of a retry that are added each second, whatever the traffic.
    refill_rate: u64,
    /// The time up to which they have been added, in nanoseconds.
    refilled_at: u64,
}

impl RetryBudget {
    /// Retries a second that a target gets from all nodes together, whatever its traffic.
    pub const MIN_PER_SECOND: u32 = 10;
    /// Most retries saved on all nodes together.
    pub const MAX_BALANCE: u32 = 100;
    /// Most retries waiting on all nodes together, so that none waits for more than a thousand seconds: retries booked beyond
    /// this limit wait as long as the last one within it.
    pub const MAX_WAITING: u32 = 10_000;
    /// What a first attempt adds: a fifth of a retry.
    const DEPOSIT_PER_ATTEMPT: i64 = RETRY_COST / 5;

    /// The share of one of `nodes` nodes at `now` (in nanoseconds). It starts full.
    #[must_use]
    pub fn new(nodes: u32, now: u64) -> Self {
        let each_second = u64::from(Self::MIN_PER_SECOND) * 1_000 / u64::from(nodes.max(1));
        let share =
            |retries: u32| (i64::from(retries) * RETRY_COST / i64::from(nodes.max(1))).max(RETRY_COST);
        let max_balance = share(Self::MAX_BALANCE);
        let min_balance = -share(Self::MAX_WAITING);
        Self {
            balance: max_balance,
            max_balance,
            min_balance,
            refill_rate: each_second.max(1),
            refilled_at: now,
        }
    }

    /// Counts a first attempt.
    pub fn first_attempt(&mut self, now: u64) {
        self.refill(now);
        self.deposit(Self::DEPOSIT_PER_ATTEMPT);
    }

    /// Books a retry. Returns the nanoseconds until the budget covers it, if nothing else is sent in the meantime.
    pub fn reserve(&mut self, now: u64) -> u64 {
        self.refill(now);
        self.balance = self.balance.saturating_sub(RETRY_COST).max(self.min_balance);
        u64::try_from(-self.balance).unwrap_or(0).div_ceil(self.refill_rate)
    }

    /// Changes how many nodes share the budget.
    pub fn set_node_count(&mut self, nodes: u32, now: u64) {
        self.refill(now);
        let share = Self::new(nodes, self.refilled_at);
        *self = Self { balance: self.balance.clamp(share.min_balance, share.max_balance), ..share };
    }

    fn deposit(&mut self, more: i64) {
        self.balance = self.balance.saturating_add(more).min(self.max_balance);
    }

    fn refill(&mut self, now: u64) {
        let passed = now.saturating_sub(self.refilled_at);
        self.refilled_at = self.refilled_at.max(now);
        self.deposit(i64::try_from(passed.saturating_mul(self.refill_rate)).unwrap_or(i64::MAX));
    }
}
