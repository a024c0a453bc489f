//! Decides for which services retries are made due, and when. A service that keeps going down and coming back
//! has to wait longer each time.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use hub_core::backoff::Backoff;
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::port::RetryScope;
use hub_core::time::Timestamp;

/// The time between two rounds of a service.
const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));
/// A service that had no round for this long starts with the initial backoff again.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(900);
/// The round for a consumer's start is repeated after each of these delays in turn. In a rolling deploy, the
/// broken consumer still runs at first, and takes most of the messages. A pull service that recovers counts
/// as a start, and its consumers may not all recover at once either.
const REPEAT_DELAYS: [Duration; 3] =
    [Duration::from_secs(10), Duration::from_secs(20), Duration::from_secs(60)];

/// A service whose retries become due now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) service: ServiceName,
    pub(super) retries: RetryScope,
    triggers: Triggers,
}

/// The newest reasons for a round: three revisions, and the epoch of an operator's override of the breaker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Triggers {
    consumer_start: u64,
    recovery: u64,
    retry_now: u64,
    override_epoch: u64,
}

impl Triggers {
    /// The retries that the reasons after `handled` bring forward.
    const fn scope_since(self, handled: Self) -> Option<RetryScope> {
        if self.retry_now > handled.retry_now || self.override_epoch > handled.override_epoch {
            Some(RetryScope::All)
        } else if self.recovery > handled.recovery {
            Some(RetryScope::Planned)
        } else if self.consumer_start > handled.consumer_start {
            Some(RetryScope::Nacked)
        } else {
            None
        }
    }
}

/// The progress of a service.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    triggers: Triggers,
    /// How many messages the current round has made due so far.
    expedited: u64,
    /// The last round that made messages due, and the backoff after it.
    last: Option<(Timestamp, Backoff)>,
    /// When the round for a consumer's start is repeated next, and the delays of the repeats after that.
    repeat: Option<(Timestamp, &'static [Duration])>,
}

impl Progress {
    /// The next round and its time. A repeat has the triggers that were handled already.
    fn next_round(
        &self,
        service: &ServiceName,
        triggers: Triggers,
        now: Timestamp,
    ) -> Option<(Timestamp, Round)> {
        let round = |retries, triggers| Round { service: service.clone(), retries, triggers };
        let damped = self.last.map_or(now, |(last, backoff)| last.plus(backoff.current()));

        // What a person asks for is not damped.
        let time_of = |retries| if retries == RetryScope::All { now } else { damped };
        let new =
            triggers.scope_since(self.triggers).map(|retries| (time_of(retries), round(retries, triggers)));
        let repeat = self.repeat.map(|(at, _)| (at, round(RetryScope::Nacked, self.triggers)));

        new.into_iter().chain(repeat).min_by_key(|(at, _)| now.max(*at))
    }

    fn plan_repeat(&mut self, delays: &'static [Duration], now: Timestamp) {
        self.repeat = delays.split_first().map(|(delay, rest)| (now.plus(*delay), rest));
    }
}

/// The progress of all services.
#[derive(Debug)]
pub(super) struct Plan {
    since: Timestamp,
    progress: HashMap<ServiceName, Progress>,
    /// The recoveries and breakers at the last check.
    seen: State,
    /// The services that may have a round.
    open: BTreeSet<ServiceName>,
}

impl Plan {
    /// Creates a plan that ignores what happened before `since`.
    pub(super) fn since(since: Timestamp) -> Self {
        Self { since, progress: HashMap::new(), seen: State::default(), open: BTreeSet::new() }
    }

    /// The services whose round is due, and when the next one's will be.
    pub(super) fn due_rounds(&mut self, state: &State, now: Timestamp) -> (Vec<Round>, Option<Timestamp>) {
        // Thousands of services may register again every few seconds.
        self.open.extend(state.recovery_changes_since(&self.seen).cloned());
        self.seen = State {
            recoveries: state.recoveries.clone(),
            breakers: state.breakers.clone(),
            ..State::default()
        };
        let mut rounds = Vec::new();
        let mut next = None::<Timestamp>;
        for service in std::mem::take(&mut self.open) {
            if !state.services.contains_key(&service) {
                self.progress.remove(&service);
                continue;
            }
            let progress = self.progress.get(&service).copied().unwrap_or_default();
            let triggers = self.triggers(state, &service);
            let Some((at, round)) = progress.next_round(&service, triggers, now) else { continue };

            if at <= now {
                rounds.push(round);
            } else {
                next = Some(next.map_or(at, |first| first.min(at)));
            }
            self.open.insert(service);
        }
        (rounds, next)
    }

    fn triggers(&self, state: &State, service: &ServiceName) -> Triggers {
        let revision = |retries| {
            let recovery = state.recoveries.in_scope(service, retries);
            recovery.filter(|recovery| recovery.at >= self.since).map_or(0, |recovery| recovery.revision)
        };
        let manual_close = state.breakers.get(service).and_then(|record| record.manual_close());
        Triggers {
            consumer_start: revision(RetryScope::Nacked),
            recovery: revision(RetryScope::Planned),
            retry_now: revision(RetryScope::All),
            override_epoch: manual_close
                .filter(|manual_close| manual_close.at >= self.since)
                .map_or(0, |manual_close| manual_close.epoch),
        }
    }

    /// Records that a round has made this many messages due, and is not over.
    pub(super) fn record_progress(&mut self, round: &Round, count: u32) {
        self.progress.entry(round.service.clone()).or_default().expedited += u64::from(count);
    }

    /// Records that a round is over, and has made this many more messages due.
    pub(super) fn finish(&mut self, round: Round, count: u32, now: Timestamp) {
        let Round { service, triggers, .. } = round;
        let progress = self.progress.entry(service.clone()).or_default();
        let handled = std::mem::replace(&mut progress.triggers, triggers);
        let messages = std::mem::take(&mut progress.expedited) + u64::from(count);

        // A repeat must not lengthen the wait of the next consumer, which may be the one with the fix.
        if triggers == handled
            && let Some((_, delays)) = progress.repeat
        {
            return progress.plan_repeat(delays, now);
        }
        if triggers.consumer_start > handled.consumer_start {
            progress.plan_repeat(&REPEAT_DELAYS, now);
        }

        if messages > 0 {
            tracing::info!(%service, messages, "the service is back: its retries are due now");
            match &mut progress.last {
                Some((last, backoff)) if now.since(*last) < BACKOFF_RESET_AFTER => {
                    *last = now;
                    backoff.advance();
                }
                _ => progress.last = Some((now, ROUND_BACKOFF)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hub_core::control::Command;
    use hub_core::registry::HealthCheck;

    use super::*;
    use crate::clock::HubClock;
    use crate::testing::fake_control::{FakeControl, control_group};

    fn after(start: Timestamp, seconds: u64) -> Timestamp {
        start.plus(Duration::from_secs(seconds))
    }

    struct Harness {
        control: Arc<FakeControl>,
        plan: Plan,
        start: Timestamp,
    }

    impl Harness {
        fn new() -> Self {
            let clock = Arc::new(HubClock::default());
            let control = control_group(hub_core::id::NodeId(1), &clock);
            let start = hub_core::port::Clock::now(&*clock);
            Self { control, plan: Plan::since(start.minus(Duration::from_secs(60))), start }
        }

        fn register(&self) {
            self.control.register("a", "http://127.0.0.1:1", HealthCheck::default());
        }

        /// Takes the turns that are due after this many seconds; each makes `count` messages due.
        fn run_due_rounds(&mut self, seconds: u64, count: u32) -> (usize, Option<u64>) {
            let now = after(self.start, seconds);
            let (rounds, next) = self.plan.due_rounds(&self.control.state.borrow(), now);
            let number = rounds.len();
            rounds.into_iter().for_each(|round| self.plan.finish(round, count, now));
            (number, next.map(|at| at.since(self.start).as_secs()))
        }
    }

    #[test]
    fn a_service_that_keeps_coming_back_is_left_more_and_more_time() {
        let mut harness = Harness::new();
        harness.register();
        assert_eq!(harness.run_due_rounds(10, 1), (1, None));
        assert_eq!(harness.run_due_rounds(11, 1), (0, None), "nothing new");
        harness.register();
        assert_eq!(harness.run_due_rounds(11, 1), (0, Some(15)));
        assert_eq!(harness.run_due_rounds(15, 1), (1, None), "it is not forgotten");
        harness.register();
        assert_eq!(harness.run_due_rounds(16, 1), (0, Some(25)));
        assert_eq!(harness.run_due_rounds(1_000, 1), (1, None));
        harness.register();
        assert_eq!(harness.run_due_rounds(1_001, 1), (0, Some(1_005)), "after a quiet time it starts anew");
    }

    #[test]
    fn the_start_of_a_consumer_is_damped_but_the_request_of_a_person_is_not() {
        for (retries, due_after) in [(RetryScope::Nacked, 5), (RetryScope::All, 1)] {
            let mut harness = Harness::new();
            harness.register();
            harness.run_due_rounds(0, 1);

            harness.control.apply(Command::ExpediteRetries { service: "a".parse().unwrap(), retries });

            let state = harness.control.state.borrow();
            let first_round = (1..10).find_map(|second| {
                let (rounds, _) = harness.plan.due_rounds(&state, after(harness.start, second));
                Some((rounds.first()?.retries, second))
            });
            assert_eq!(first_round, Some((retries, due_after)));
        }
    }

    #[test]
    fn the_round_for_the_start_of_a_consumer_is_repeated_three_times() {
        let mut harness = Harness::new();
        harness.register();
        harness
            .control
            .apply(Command::ExpediteRetries { service: "a".parse().unwrap(), retries: RetryScope::Nacked });

        let seconds: Vec<_> = (0..600).filter(|second| harness.run_due_rounds(*second, 1).0 > 0).collect();

        assert_eq!(seconds, [0, 10, 30, 90]);
    }

    #[test]
    fn turns_without_messages_do_not_count() {
        let mut harness = Harness::new();
        for second in 0..100 {
            harness.register();
            assert_eq!(harness.run_due_rounds(second, 0), (1, None));
        }
    }

    #[test]
    fn a_new_leader_does_what_was_left_undone_a_moment_ago_and_nothing_older() {
        let mut harness = Harness::new();
        harness.register();
        harness.plan = Plan::since(after(harness.start, 1_000));
        assert_eq!(harness.run_due_rounds(1_060, 1), (0, None));
        harness.plan = Plan::since(harness.start.minus(Duration::from_secs(30)));
        assert_eq!(harness.run_due_rounds(30, 1), (1, None));
    }

    #[test]
    fn only_services_with_news_are_looked_at() {
        let mut harness = Harness::new();
        harness.control.register("b", "http://127.0.0.1:2", HealthCheck::default());
        harness.register();
        assert_eq!(harness.run_due_rounds(1, 0), (2, None));
        assert_eq!(harness.run_due_rounds(1, 0), (0, None));
        assert!(harness.plan.open.is_empty());
        harness.register();
        assert_eq!(harness.run_due_rounds(1, 0), (1, None));
        assert_eq!(harness.plan.open.len(), 1);
    }

    #[test]
    fn a_service_that_is_gone_has_no_turn() {
        let mut harness = Harness::new();
        harness.register();
        harness.control.apply(Command::Deregister { service: "a".parse().unwrap(), force: false });
        assert_eq!(harness.run_due_rounds(1, 1), (0, None));
    }
}
