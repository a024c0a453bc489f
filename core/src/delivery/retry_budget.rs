//! The retry budget: how many of the deliveries to a target may be retries.

/// One retry, in the unit that the budget counts in: a thousandth of a retry, divided by the nanoseconds in a
/// second. With this unit, nothing is lost to rounding, however often the clock is read.
const RETRY_COST: i64 = 1_000 * THOUSANDTH;
const THOUSANDTH: i64 = 1_000_000_000;

/// One node's budget of retries for one target. Book a retry when the attempt before it fails, and learn how
/// long the retry has to wait at least. First attempts always pass.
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
    /// Most retries waiting on all nodes together, so that none waits for more than a thousand seconds:
    /// retries booked beyond this limit wait as long as the last one within it.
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

    /// Books a retry. Returns the nanoseconds until the budget covers it, if nothing else is sent in the
    /// meantime.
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
