//! One breaker in plain numbers: the rules of the contract, written a second time.

use std::collections::BTreeMap;

/// `(reset, threshold, window, min_calls, permille, success, max_open)`, times in milliseconds. Slow calls do
/// not count.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Settings {
    pub(crate) reset: i64,
    pub(crate) threshold: u32,
    pub(crate) window: i64,
    pub(crate) min_calls: u32,
    pub(crate) permille: u32,
    pub(crate) success: u32,
    pub(crate) max_open: i64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Opinion {
    /// Unhealthy, by consecutive failures or by rate. `since` is an age.
    Bad { by_rate: bool, since: i64 },
    /// Healthy, with the age of a success.
    Good(Option<i64>),
}

/// `(calls, failures, consecutive)`.
pub(crate) type Numbers = (u32, u32, u32);

/// What a node reports, the calls it rests on, the ages of the newest success and failure, and how long the
/// target asked callers to wait.
pub(crate) type ModelReport = (Opinion, Numbers, (Option<i64>, Option<i64>), Option<i64>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Vote {
    pub(crate) at: i64,
    /// As reported, but with a time instead of the age.
    pub(crate) opinion: Opinion,
    pub(crate) numbers: Numbers,
    pub(crate) retry_after_until: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ModelPhase {
    Closed {
        votes: BTreeMap<u64, Vote>,
        decide: Option<i64>,
        healthy: Option<i64>,
    },
    /// `retry` is a range until the machine's choice is known.
    Open {
        opened: i64,
        retry: (i64, i64),
        retry_after_until: Option<i64>,
    },
    Half {
        opened: i64,
        node: u64,
        begin: i64,
        until: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    Auto,
    Open,
    Closed,
    Observe,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Model {
    pub(crate) epoch: u64,
    pub(crate) is: ModelPhase,
    pub(crate) mode: Mode,
    pub(crate) until: Option<i64>,
    pub(crate) own: Option<Settings>,
    pub(crate) trips: u32,
    pub(crate) successes: u32,
    pub(crate) failures: u32,
    pub(crate) seen: (Option<i64>, Option<i64>),
    pub(crate) closed_epoch: u64,
    /// The epochs of the last hundred transitions.
    pub(crate) log: Vec<u64>,
}

pub(crate) const TIMEOUT: i64 = 10_000;

impl Model {
    pub(crate) fn new() -> Self {
        let is = ModelPhase::Closed { votes: BTreeMap::new(), decide: None, healthy: None };
        Self {
            epoch: 0,
            is,
            mode: Mode::Auto,
            until: None,
            own: None,
            trips: 0,
            successes: 0,
            failures: 0,
            seen: (None, None),
            closed_epoch: 0,
            log: Vec::new(),
        }
    }

    fn log(&mut self) {
        self.log.push(self.epoch);
        if self.log.len() > 100 {
            self.log.remove(0);
        }
    }

    fn transition_to(&mut self, is: ModelPhase) {
        self.epoch += 1;
        self.is = is;
        self.log();
    }

    fn close(&mut self, now: i64) {
        (self.successes, self.failures, self.closed_epoch) = (0, 0, self.epoch + 1);
        self.transition_to(ModelPhase::Closed { votes: BTreeMap::new(), decide: None, healthy: Some(now) });
    }

    fn opened(&self, now: i64) -> i64 {
        match self.is {
            ModelPhase::Closed { .. } => now,
            ModelPhase::Open { opened, .. } | ModelPhase::Half { opened, .. } => opened,
        }
    }

    fn open(&mut self, set: Settings, now: i64, retry_after_until: Option<i64>) {
        let mut time = set.reset;
        for _ in 1..self.trips {
            time = (time * 2).min(set.max_open);
        }
        let retry_after_until =
            retry_after_until.map(|retry_after_until| retry_after_until.min(now + set.max_open));
        let at_least =
            |moment: i64| retry_after_until.map_or(moment, |retry_after_until| retry_after_until.max(moment));
        let retry = (at_least(now + time), at_least(now + time + time / 5));
        self.transition_to(ModelPhase::Open { opened: self.opened(now), retry, retry_after_until });
    }

    /// Applies what depends on time alone.
    pub(crate) fn tick(&mut self, defaults: Settings, now: i64) {
        let set = self.own.unwrap_or(defaults);
        if let ModelPhase::Closed { votes, decide, healthy } = &mut self.is {
            let bad =
                votes.values().filter(|vote| matches!(vote.opinion, Opinion::Bad { .. })).map(|vote| vote.at);
            // If no failure report counts any more, the last one lapsed one window after it was made.
            let over = bad.max().map(|at| at + set.window).filter(|over| *over < now);
            *healthy = healthy.or(over);
            votes.retain(|_, vote| now - vote.at <= set.window);
            while let Some(since) = healthy
                && *since + set.reset <= now
            {
                *since += set.reset;
                self.trips = self.trips.saturating_sub(1);
            }
            sync_timers(votes, decide, healthy, now);
        }
        if self.mode != Mode::Auto && self.until.unwrap() <= now {
            (self.mode, self.until) = (Mode::Auto, None);
            let is = self.is.clone().without_votes(now);
            self.transition_to(is);
        }
        if let ModelPhase::Half { opened, until, .. } = self.is
            && until <= now
        {
            self.transition_to(ModelPhase::Open { opened, retry: (until, until), retry_after_until: None });
        }
    }

    /// Whether a command for this epoch (or for any) counts, also after what time alone changes before it.
    fn accepts_epoch(&mut self, (defaults, now): (Settings, i64), epoch: Option<u64>) -> bool {
        let is_other = |current: u64| epoch.is_some_and(|epoch| epoch != current);
        if is_other(self.epoch) {
            return false;
        }
        self.tick(defaults, now);
        !is_other(self.epoch)
    }

    pub(crate) fn report(
        &mut self,
        (defaults, now, nodes): (Settings, i64, usize),
        node: u64,
        epoch: u64,
        (opinion, numbers, ages, wait): ModelReport,
    ) -> bool {
        if !self.accepts_epoch((defaults, now), Some(epoch)) || matches!(self.mode, Mode::Open | Mode::Closed)
        {
            return false;
        }
        let set = self.own.unwrap_or(defaults);
        let ModelPhase::Closed { votes, decide, healthy } = &mut self.is else { return false };
        let retry_after_until = wait.map(|wait| now + wait);
        let before = votes.get(&node).copied();
        let accused = before.is_some_and(|vote| matches!(vote.opinion, Opinion::Bad { .. }));
        match opinion {
            Opinion::Bad { by_rate, since } => {
                if verdict(numbers, set) != Some(by_rate) || accused {
                    return false;
                }
                let opinion = Opinion::Bad { by_rate, since: now - since };
                votes.insert(node, Vote { at: now, opinion, numbers, retry_after_until });
                *decide = Some(match *decide {
                    None => now + 250,
                    // Half a second after the first failure report at the latest.
                    Some(before) => {
                        let gathered = votes.values().filter(|vote| {
                            matches!(vote.opinion, Opinion::Bad { .. }) && vote.at + 500 >= before
                        });
                        let first = gathered.map(|vote| vote.at).min().unwrap();
                        before.max((now + 250).min(first + 500))
                    }
                });
            }
            Opinion::Good(success) => {
                if accused {
                    votes.remove(&node);
                }
                let opinion = Opinion::Good(success.map(|age| now - age));
                let vote = Vote { at: now, opinion, numbers, retry_after_until };
                let objects = decide.is_some() && contradicts(&vote, votes, set);
                if objects && before.is_none_or(|before| before.opinion != opinion) {
                    votes.insert(node, vote);
                } else if !accused {
                    return false;
                }
            }
        }
        sync_timers(votes, decide, healthy, now);
        let bad = votes.values().filter(|vote| matches!(vote.opinion, Opinion::Bad { .. })).count();
        let later = |held: Option<i64>, age: Option<i64>| held.max(age.map(|age| now - age));
        self.seen = (later(self.seen.0, ages.0), later(self.seen.1, ages.1));
        let is_enough = if only_ambiguous(votes) { bad == nodes } else { 2 * bad > nodes };
        if is_enough {
            self.count_votes(set, now);
        }
        true
    }

    fn count_votes(&mut self, set: Settings, now: i64) {
        let ModelPhase::Closed { votes, decide, .. } = &mut self.is else { return };
        *decide = None;
        let bad: Vec<Vote> =
            votes.values().copied().filter(|vote| matches!(vote.opinion, Opinion::Bad { .. })).collect();
        let objections = votes.values().filter(|vote| contradicts(vote, votes, set)).count();
        if bad.len() <= objections || (objections > 0 && only_ambiguous(votes)) {
            return;
        }
        self.failures = bad.iter().map(|vote| vote.numbers.1.max(vote.numbers.2)).sum();
        if self.mode == Mode::Observe {
            let is = self.is.clone();
            self.transition_to(is);
            return;
        }
        self.trips += 1;
        self.successes = 0;
        let asked = bad.iter().filter_map(|vote| vote.retry_after_until).max();
        self.open(set, now, asked);
    }

    pub(crate) fn is_due(&self, now: i64) -> bool {
        let own = match &self.is {
            ModelPhase::Closed { decide, .. } => *decide,
            ModelPhase::Open { .. } => None,
            ModelPhase::Half { until, .. } => Some(*until),
        };
        own.is_some_and(|at| at <= now) || self.until.is_some_and(|at| at <= now)
    }

    pub(crate) fn advance(&mut self, defaults: Settings, now: i64, epoch: u64) -> bool {
        if epoch != self.epoch || !self.is_due(now) {
            return false;
        }
        self.tick(defaults, now);
        if matches!(self.is, ModelPhase::Closed { decide: Some(at), .. } if at <= now) {
            self.count_votes(self.own.unwrap_or(defaults), now);
        }
        true
    }

    pub(crate) fn request_probe(&mut self, defaults: Settings, now: i64, node: u64, epoch: u64) -> bool {
        if epoch != self.epoch {
            return false;
        }
        let grant_over = matches!(self.is, ModelPhase::Half { until, .. } if until <= now);
        self.tick(defaults, now);
        if !grant_over && epoch != self.epoch || self.mode != Mode::Auto {
            return false;
        }
        match self.is {
            ModelPhase::Open { opened, retry, .. } if retry.0 <= now => {
                self.transition_to(ModelPhase::Half {
                    opened,
                    node,
                    begin: now + 3_000,
                    until: now + 8_000 + TIMEOUT,
                });
                true
            }
            _ => false,
        }
    }

    pub(crate) fn complete_probe(
        &mut self,
        (defaults, now): (Settings, i64),
        node: u64,
        epoch: u64,
        well: bool,
        wait: Option<i64>,
    ) -> bool {
        if !self.accepts_epoch((defaults, now), Some(epoch)) {
            return false;
        }
        let set = self.own.unwrap_or(defaults);
        let ModelPhase::Half { opened, node: holder, .. } = self.is else { return false };
        if holder != node {
            return false;
        }
        if !well {
            self.seen.1 = self.seen.1.max(Some(now));
            (self.successes, self.failures) = (0, 1);
            self.trips += 1;
            self.open(set, now, wait.map(|wait| now + wait));
            return true;
        }
        self.seen.0 = self.seen.0.max(Some(now));
        self.successes += 1;
        if self.successes >= set.success {
            self.close(now);
        } else {
            self.epoch += 1;
            self.is = ModelPhase::Half { opened, node, begin: now + 3_000, until: now + 8_000 + TIMEOUT };
        }
        true
    }

    /// Nothing was sent under the grant: anybody may ask for the next one.
    pub(crate) fn return_grant(&mut self, (defaults, now): (Settings, i64), node: u64, epoch: u64) -> bool {
        if !self.accepts_epoch((defaults, now), Some(epoch)) {
            return false;
        }
        let ModelPhase::Half { opened, node: holder, .. } = self.is else { return false };
        if holder != node {
            return false;
        }
        self.transition_to(ModelPhase::Open { opened, retry: (now, now), retry_after_until: None });
        true
    }

    /// `None` instead of a mode is a reset.
    pub(crate) fn set_mode(
        &mut self,
        (defaults, now): (Settings, i64),
        epoch: Option<u64>,
        mode: Option<Mode>,
        lasts: Option<i64>,
    ) -> bool {
        if !self.accepts_epoch((defaults, now), epoch) {
            return false;
        }
        let Some(mode) = mode else {
            (self.mode, self.until, self.trips) = (Mode::Auto, None, 0);
            self.close(now);
            return true;
        };
        if lasts.is_some_and(|lasts| lasts <= 0 || mode == Mode::Auto) {
            return false;
        }
        if mode == Mode::Auto && self.mode == Mode::Auto {
            return true;
        }
        let held = self.mode == Mode::Open;
        let until = now + lasts.unwrap_or(3_600_000);
        (self.mode, self.until) = (mode, (mode != Mode::Auto).then_some(until));
        match mode {
            Mode::Closed | Mode::Observe if matches!(self.is, ModelPhase::Closed { .. }) => {
                let is = self.is.clone().without_votes(now);
                self.transition_to(is);
            }
            Mode::Closed | Mode::Observe => self.close(now),
            Mode::Open => {
                let retry_after_until = match self.is {
                    ModelPhase::Closed { .. } => None,
                    ModelPhase::Open { retry_after_until, .. } => retry_after_until,
                    ModelPhase::Half { until, .. } => Some(until),
                };
                let retry = until.max(retry_after_until.unwrap_or(until));
                self.transition_to(ModelPhase::Open {
                    opened: self.opened(now),
                    retry: (retry, retry),
                    retry_after_until,
                });
            }
            Mode::Auto => {
                let is = match self.is.clone().without_votes(now) {
                    ModelPhase::Open { opened, retry_after_until, .. } if held => {
                        let retry = now.max(retry_after_until.unwrap_or(now));
                        ModelPhase::Open { opened, retry: (retry, retry), retry_after_until }
                    }
                    other => other,
                };
                self.transition_to(is);
            }
        }
        true
    }

    pub(crate) fn configure(
        &mut self,
        (defaults, now): (Settings, i64),
        epoch: Option<u64>,
        own: Option<Settings>,
    ) -> bool {
        if !self.accepts_epoch((defaults, now), epoch) {
            return false;
        }
        if own != self.own {
            self.own = own;
            let is = self.is.clone().without_votes(now);
            self.transition_to(is);
        }
        true
    }

    /// The last transition was at `moved`: five seconds lie between two probes.
    pub(crate) fn expedite_probe(&mut self, now: i64, moved: i64) {
        if let ModelPhase::Open { retry, retry_after_until, .. } = &mut self.is
            && self.mode == Mode::Auto
            && retry.0 > now
        {
            let soonest = retry_after_until
                .map_or(now, |retry_after_until| retry_after_until.max(now))
                .max(moved + 5_000);
            *retry = (retry.0.min(soonest), retry.0.min(soonest));
        }
    }

    pub(crate) fn remove_vote(&mut self, node: u64, now: i64) {
        if let ModelPhase::Closed { votes, decide, healthy } = &mut self.is
            && votes.remove(&node).is_some()
        {
            sync_timers(votes, decide, healthy, now);
        }
    }
}

impl ModelPhase {
    fn without_votes(self, now: i64) -> Self {
        match self {
            Self::Closed { healthy, .. } => {
                Self::Closed { votes: BTreeMap::new(), decide: None, healthy: healthy.or(Some(now)) }
            }
            other => other,
        }
    }
}

/// Whether every failure report is of failures in a row, none of which counts towards the rate.
fn only_ambiguous(votes: &BTreeMap<u64, Vote>) -> bool {
    !votes
        .values()
        .any(|vote| matches!(vote.opinion, Opinion::Bad { by_rate, .. } if by_rate || vote.numbers.1 > 0))
}

/// Without failure reports there is nothing to decide, and the target is healthy.
fn sync_timers(votes: &BTreeMap<u64, Vote>, decide: &mut Option<i64>, healthy: &mut Option<i64>, now: i64) {
    if votes.values().any(|vote| matches!(vote.opinion, Opinion::Bad { .. })) {
        *healthy = None;
    } else {
        *decide = None;
        *healthy = healthy.or(Some(now));
    }
}

/// Whether the target is unhealthy, and if so, whether by rate.
pub(crate) fn verdict((calls, failures, row): Numbers, set: Settings) -> Option<bool> {
    if row >= set.threshold {
        Some(false)
    } else {
        (calls >= set.min_calls && 1_000 * failures >= set.permille * calls).then_some(true)
    }
}

/// Whether the vote objects to every failure report.
fn contradicts(vote: &Vote, votes: &BTreeMap<u64, Vote>, set: Settings) -> bool {
    let Opinion::Good(Some(success)) = vote.opinion else { return false };
    let mut accusations = 0;
    for other in votes.values() {
        let Opinion::Bad { by_rate, since } = other.opinion else { continue };
        accusations += 1;
        let (calls, failures, _) = vote.numbers;
        let speaks =
            !by_rate || calls > 0 && 3 * calls >= set.min_calls && 1_000 * failures < set.permille * calls;
        if vote.at - success > set.window
            || success < since
            || verdict(vote.numbers, set).is_some()
            || !speaks
        {
            return false;
        }
    }
    accusations > 0
}
