//! Compares the breakers of the control machine with the reference model, command by command.

use hub_core::breaker::{
    BreakerOverride, BreakerVote, Cause, Config, Counts, Mode, Phase, ProbeOutcome, Record, Report,
    State as BreakerState,
};
use hub_core::control::{BreakerChange, BreakerCommand, Command, HealthChange, Machine, Reply};
use hub_core::id::{NodeId, RequestId, ServiceName};
use hub_core::invariant;
use hub_core::port::{Entry, MemoryMachine, Submitted};
use hub_core::registry::{CheckKind, Health, HealthCheck, Registration};
use hub_core::time::Timestamp;
use proptest::prelude::*;
use uuid::Uuid;

use super::super::registration;
use super::model::{Mode as PlainMode, Model, ModelPhase, Numbers, Opinion, Settings, Vote, verdict};

const T: i64 = 1_800_000_000_000;

/// How an epoch is chosen: the current one, one behind, or one ahead.
#[derive(Clone, Copy, Debug)]
enum Epoch {
    Now,
    Old,
    New,
}

#[derive(Clone, Debug)]
enum Step {
    Wait(i64),
    /// Waits until something is due.
    WaitDue,
    Report {
        node: u64,
        epoch: Epoch,
        opinion: Opinion,
        fit: bool,
        numbers: Numbers,
        failure: Option<i64>,
        wait: Option<i64>,
    },
    Advance(Epoch),
    RequestProbe(u64, Epoch),
    Done {
        node: u64,
        holder: bool,
        epoch: Epoch,
        succeeded: bool,
        throttled: bool,
        wait: Option<i64>,
    },
    /// A node gives its grant back.
    Unused(u64, Epoch),
    /// Changes the cluster's defaults.
    Defaults(u8),
    /// Removes the service and registers it again.
    Again,
    Override {
        epoch: Option<Epoch>,
        mode: Option<PlainMode>,
        lasts: Option<i64>,
    },
    Configure(Option<Epoch>, Option<u8>),
    Green,
    Remove(u64),
    Snapshot,
}

fn service() -> ServiceName {
    "s0".parse().unwrap()
}

fn settings(kind: u8) -> Settings {
    let reset = 10_000 * (i64::from(kind) + 1);
    Settings {
        reset,
        threshold: 3,
        window: 30_000,
        min_calls: 6,
        permille: 500,
        success: 2,
        max_open: 45_000,
    }
}

fn config(set: Settings) -> Config {
    Config {
        reset_timeout_s: u32::try_from(set.reset / 1_000).unwrap(),
        failure_threshold: set.threshold,
        window_s: u32::try_from(set.window / 1_000).unwrap(),
        min_calls: set.min_calls,
        failure_permille: u16::try_from(set.permille).unwrap(),
        slow_ms: None,
        slow_permille: 800,
        success_threshold: set.success,
        max_open_s: u32::try_from(set.max_open / 1_000).unwrap(),
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let epoch = || prop_oneof![12 => Just(Epoch::Now), 1 => Just(Epoch::Old), 1 => Just(Epoch::New)];
    let wait = || prop_oneof![4 => Just(None), 1 => (0_i64..100_000).prop_map(Some)];
    let age = || prop_oneof![0_i64..400, 0_i64..40_000];
    let opinion = prop_oneof![
        3 => (any::<bool>(), age()).prop_map(|(by_rate, since)| Opinion::Bad { by_rate, since }),
        2 => prop::option::weighted(0.8, age()).prop_map(Opinion::Good),
    ];
    let numbers =
        (0_u32..12, 0_u32..12, 0_u32..5).prop_map(|(calls, failures, row)| (calls, failures.min(calls), row));
    let mode = prop_oneof![
        Just(PlainMode::Auto),
        Just(PlainMode::Open),
        Just(PlainMode::Closed),
        Just(PlainMode::Observe),
    ];
    let report =
        (1_u64..5, epoch(), opinion, prop::bool::weighted(0.8), numbers, prop::option::of(age()), wait());
    let ordered =
        (prop::option::of(epoch()), prop::option::weighted(0.8, mode), prop::option::of(-5_i64..60_000));
    let step = prop_oneof![
        4 => prop_oneof![0_i64..300, 0_i64..20_000, 0_i64..200_000].prop_map(Step::Wait),
        3 => Just(Step::WaitDue),
        12 => report.prop_map(|(node, epoch, opinion, fit, numbers, failure, wait)| {
            Step::Report { node, epoch, opinion, fit, numbers, failure, wait }
        }),
        4 => epoch().prop_map(Step::Advance),
        5 => (1_u64..5, epoch()).prop_map(|(node, epoch)| Step::RequestProbe(node, epoch)),
        6 => (1_u64..4, prop::bool::weighted(0.8), epoch(), prop::bool::weighted(0.7), any::<bool>(), wait()).prop_map(
            |(node, holder, epoch, succeeded, throttled, wait)| Step::Done { node, holder, epoch, succeeded, throttled, wait }
        ),
        2 => (1_u64..4, epoch()).prop_map(|(node, epoch)| Step::Unused(node, epoch)),
        1 => (0_u8..3).prop_map(Step::Defaults),
        1 => Just(Step::Again),
        2 => ordered.prop_map(|(epoch, mode, lasts)| Step::Override { epoch, mode, lasts }),
        1 => (prop::option::of(epoch()), prop::option::of(0_u8..3)).prop_map(|(epoch, kind)| Step::Configure(epoch, kind)),
        1 => Just(Step::Green),
        1 => Just(Step::Snapshot),
        1 => (1_u64..9).prop_map(Step::Remove),
    ];
    prop::collection::vec(step, 1..100)
}

/// The machine and the model side by side. Index and time are those of the entry.
struct Harness {
    machine: Machine,
    plain: Model,
    members: Vec<u64>,
    index: u64,
    /// The epoch at which the record began: the model begins at 0.
    base: Option<u64>,
    /// When the last transition was.
    moved: i64,
    now: i64,
    defaults: Settings,
    tamper: fn(&mut BreakerCommand, &Record),
}

impl Harness {
    fn new(tamper: fn(&mut BreakerCommand, &Record)) -> Self {
        let mut harness = Self {
            machine: Machine::default(),
            plain: Model::new(),
            members: vec![1, 2, 3],
            index: 0,
            base: None,
            moved: T,
            now: T,
            defaults: settings(0),
            tamper,
        };
        for number in 1..4 {
            harness.apply(Command::Admit {
                node: None,
                incarnation: number,
                raft_addr: "n:1".into(),
                rest_url: "http://n:8200".into(),
                version: "1".into(),
            });
        }
        harness.register();
        harness.apply(Command::Breaker(BreakerCommand::Defaults(config(settings(0)))));
        harness
    }

    fn register(&mut self) {
        self.apply(Command::Register(Box::new(Registration {
            instances: vec![("i0".parse().unwrap(), "http://10.0.0.1:9000".into(), 1)],
            health_check: HealthCheck { kind: CheckKind::Http, ..HealthCheck::default() },
            ..registration(service())
        })));
    }

    fn apply(&mut self, mut command: Command) -> Reply {
        if let Command::Breaker(breaker) = &mut command {
            (self.tamper)(breaker, &self.record());
        }
        self.index += 1;
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let now = Timestamp::from_millis(self.now);
        let replies = self.machine.apply(&Entry { index: self.index, term: 1, now, commands });
        if self.base.is_none() && self.machine.state().breakers.contains_key(&service()) {
            self.base = Some(self.index);
        }
        replies.into_iter().next().unwrap()
    }

    fn breaker(&mut self, command: BreakerCommand) -> Reply {
        self.apply(Command::Breaker(command))
    }

    fn record(&self) -> Record {
        self.machine.state().breakers.get(&service()).map(|record| (**record).clone()).unwrap_or_default()
    }

    /// The machine's epoch and the model's. Before the record has changed, 0 is valid too: the asking node
    /// may not know the record.
    fn epoch(&self, epoch: Epoch) -> (u64, u64) {
        let now = self.plain.epoch;
        let plain = match epoch {
            Epoch::Now => now,
            Epoch::Old => now.saturating_sub(1),
            Epoch::New => now + 1,
        };
        let unmoved = matches!(epoch, Epoch::Old) && now == 0;
        (if unmoved { 0 } else { self.base.unwrap_or_default() + plain }, plain)
    }

    fn due(&self) -> Option<i64> {
        let own = match &self.plain.is {
            ModelPhase::Closed { decide, .. } => *decide,
            ModelPhase::Open { retry, .. } => Some(retry.0),
            ModelPhase::Half { until, .. } => Some(*until),
        };
        own.into_iter().chain(self.plain.until).filter(|due| *due > self.now).min()
    }

    /// `(what the machine did, what the model did)`.
    fn step(&mut self, step: &Step) -> (bool, bool) {
        let defaults = self.defaults;
        let now = self.now;
        match step.clone() {
            Step::Wait(millis) => self.now += millis,
            Step::WaitDue => self.now = self.due().unwrap_or(self.now),
            Step::Snapshot => self.machine = Machine::decode(self.machine.encode().into()).unwrap(),
            Step::Report { node, epoch, opinion, fit, numbers, failure, wait } => {
                return self.report(node, epoch, opinion, fit, numbers, failure, wait);
            }
            Step::Advance(epoch) => {
                let (epoch, plain) = self.epoch(epoch);
                let reply = self.breaker(BreakerCommand::Advance(vec![(service(), epoch)]));
                return (reply == Reply::Changed(1), self.plain.advance(defaults, now, plain));
            }
            Step::RequestProbe(node, epoch) => {
                let (epoch, plain) = self.epoch(epoch);
                let ask = BreakerCommand::RequestProbe { service: service(), node: NodeId(node), epoch };
                let granted = matches!(self.breaker(ask), Reply::Breaker(_));
                let member = self.members.contains(&node);
                return (granted, member && self.plain.request_probe(defaults, now, node, plain));
            }
            Step::Done { node, holder, epoch, succeeded, throttled, wait } => {
                return self.complete_probe(node, holder, epoch, (succeeded, throttled), wait);
            }
            Step::Unused(node, epoch) => {
                let (epoch, plain) = self.epoch(epoch);
                let service = service();
                let outcome = ProbeOutcome::Unused;
                let done = BreakerCommand::ProbeDone { service, node: NodeId(node), epoch, outcome };
                let took = matches!(self.breaker(done), Reply::Breaker(_));
                return (took, self.plain.return_grant((defaults, now), node, plain));
            }
            Step::Override { epoch, mode, lasts } => {
                let (epoch, plain) = epoch.map(|epoch| self.epoch(epoch)).unzip();
                let until = lasts.map(|lasts| Timestamp::from_millis(now + lasts));
                let change = mode.map_or(BreakerChange::Reset, |mode| BreakerChange::Mode {
                    mode: real_mode(mode),
                    until,
                });
                return (
                    self.apply_override(epoch, change),
                    self.plain.set_mode((defaults, now), plain, mode, lasts),
                );
            }
            Step::Configure(epoch, kind) => {
                let (epoch, plain) = epoch.map(|epoch| self.epoch(epoch)).unzip();
                let own = kind.map(settings);
                let took = self.apply_override(epoch, BreakerChange::Configure(own.map(config)));
                return (took, self.plain.configure((defaults, now), plain, own));
            }
            Step::Defaults(kind) => {
                self.defaults = settings(kind);
                self.breaker(BreakerCommand::Defaults(config(self.defaults)));
            }
            Step::Again => {
                self.apply(Command::Deregister { service: service(), force: false });
                (self.plain, self.base) = (Model::new(), None);
                self.register();
            }
            Step::Green => self.mark_healthy(),
            Step::Remove(node) => self.remove(node),
        }
        (true, true)
    }

    fn complete_probe(
        &mut self,
        node: u64,
        holder: bool,
        epoch: Epoch,
        (well, throttled): (bool, bool),
        wait: Option<i64>,
    ) -> (bool, bool) {
        let node = match self.plain.is {
            ModelPhase::Half { node, .. } if holder => node,
            _ => node,
        };
        let (epoch, plain) = self.epoch(epoch);
        let retry_after_ms = wait.map(|wait| u64::try_from(wait).unwrap());
        let outcome = match (well, throttled) {
            (true, _) => ProbeOutcome::Succeeded,
            (false, true) => ProbeOutcome::Throttled { retry_after_ms },
            (false, false) => ProbeOutcome::Failed { retry_after_ms },
        };
        let done = BreakerCommand::ProbeDone { service: service(), node: NodeId(node), epoch, outcome };
        let took = matches!(self.breaker(done), Reply::Breaker(_));
        (took, self.plain.complete_probe((self.defaults, self.now), node, plain, well, wait))
    }

    fn mark_healthy(&mut self) {
        for health in [Health::Critical, Health::Passing] {
            let service = service();
            let instance = "i0".parse().unwrap();
            let url = "http://10.0.0.1:9000".into();
            self.apply(Command::SetHealth(vec![HealthChange { service, instance, url, health }]));
        }
        self.plain.expedite_probe(self.now, self.moved);
    }

    fn remove(&mut self, node: u64) {
        if self.members.len() > 2 && self.members.contains(&node) {
            self.members.retain(|member| *member != node);
            self.apply(Command::Remove { node: NodeId(node) });
            self.plain.remove_vote(node, self.now);
        }
    }

    fn apply_override(&mut self, if_epoch: Option<u64>, change: BreakerChange) -> bool {
        let request = BreakerOverride { actor: "ops".into(), reason: Some("test".into()), if_epoch };
        matches!(
            self.breaker(BreakerCommand::Override { service: service(), request, change }),
            Reply::Breaker(_)
        )
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one step")]
    fn report(
        &mut self,
        node: u64,
        epoch: Epoch,
        say: Opinion,
        fit: bool,
        numbers: Numbers,
        failure: Option<i64>,
        wait: Option<i64>,
    ) -> (bool, bool) {
        let defaults = self.defaults;
        let now = self.now;
        let set = self.plain.own.unwrap_or(defaults);
        let say = match (say, verdict(numbers, set)) {
            (Opinion::Bad { since, .. }, Some(by_rate)) if fit => Opinion::Bad { by_rate, since },
            (say, _) => say,
        };
        let age = |age: i64| u64::try_from(age).unwrap();
        let (stand, success) = match say {
            Opinion::Bad { by_rate, since } => {
                let cause = if by_rate { Cause::FailureRate } else { Cause::Consecutive };
                (BreakerVote::Unhealthy { cause, since: age(since) }, None)
            }
            Opinion::Good(success) => (BreakerVote::Healthy { success: success.map(age) }, success),
        };
        let (calls, failures, consecutive) = numbers;
        let (epoch, plain) = self.epoch(epoch);
        let report = Report {
            service: service(),
            epoch,
            verdict: stand,
            counts: Counts { calls, failures, slow: 0, consecutive },
            success_age_ms: success.map(age),
            failure_age_ms: failure.map(age),
            retry_after_ms: wait.map(age),
        };
        let reply = self.breaker(BreakerCommand::Reports { node: NodeId(node), reports: vec![report] });
        let heard = (say, numbers, (success, failure), wait);
        let nodes = self.members.len();
        let expected =
            self.members.contains(&node) && self.plain.report((defaults, now, nodes), node, plain, heard);
        (reply == Reply::Changed(1), expected)
    }

    /// Adopts the machine's choice of `retry_at` if it is within bounds, and compares everything.
    fn compare(&mut self) -> Result<(), String> {
        let record = self.record();
        if let (ModelPhase::Open { retry, .. }, Phase::Open { retry_at, .. }) =
            (&mut self.plain.is, &record.phase)
        {
            let chosen = retry_at.as_millis();
            if !(retry.0..=retry.1).contains(&chosen) {
                return Err(format!("retry at {chosen}, expected {retry:?}"));
            }
            *retry = (chosen, chosen);
        }
        let seen = plain(&record, self.base.unwrap_or_default());
        if seen != self.plain {
            return Err(format!("is {seen:?}, expected {:?}", self.plain));
        }
        if record.due_at().is_some_and(|due| due.as_millis() <= self.now) != self.plain.is_due(self.now) {
            return Err(format!("due at {:?}", record.due_at()));
        }
        invariant::control(&self.machine)
    }
}

fn real_mode(mode: PlainMode) -> Mode {
    match mode {
        PlainMode::Auto => Mode::Auto,
        PlainMode::Open => Mode::ForcedOpen,
        PlainMode::Closed => Mode::ForcedClosed,
        PlainMode::Observe => Mode::Observe,
    }
}

fn plain(record: &Record, base: u64) -> Model {
    let millis = |moment: Option<Timestamp>| moment.map(Timestamp::as_millis);
    let mode = match record.mode {
        Mode::Auto => PlainMode::Auto,
        Mode::ForcedOpen => PlainMode::Open,
        Mode::ForcedClosed => PlainMode::Closed,
        Mode::Observe => PlainMode::Observe,
    };
    let say = |stand: BreakerVote<Timestamp>| match stand {
        BreakerVote::Unhealthy { cause, since } => {
            Opinion::Bad { by_rate: cause == Cause::FailureRate, since: since.as_millis() }
        }
        BreakerVote::Healthy { success } => Opinion::Good(millis(success)),
    };
    let is = match &record.phase {
        Phase::Closed(closed) => ModelPhase::Closed {
            votes: closed
                .votes
                .iter()
                .map(|(node, vote)| {
                    let numbers = (vote.counts.calls, vote.counts.failures, vote.counts.consecutive);
                    let at = vote.at.as_millis();
                    let retry_after_until = millis(vote.retry_after_until);
                    (node.0, Vote { at, opinion: say(vote.verdict), numbers, retry_after_until })
                })
                .collect(),
            decide: millis(closed.decide_at),
            healthy: millis(closed.healthy_since),
        },
        Phase::Open { opened_at, retry_at, retry_after_until: asked_until } => {
            let retry = retry_at.as_millis();
            ModelPhase::Open {
                opened: opened_at.as_millis(),
                retry: (retry, retry),
                retry_after_until: millis(*asked_until),
            }
        }
        Phase::HalfOpen { opened_at, probe } => ModelPhase::Half {
            opened: opened_at.as_millis(),
            node: probe.node.0,
            begin: probe.begin_before.as_millis(),
            until: probe.lease_until.as_millis(),
        },
    };
    let own = record.config.map(|config| Settings {
        reset: i64::from(config.reset_timeout_s) * 1_000,
        threshold: config.failure_threshold,
        window: i64::from(config.window_s) * 1_000,
        min_calls: config.min_calls,
        permille: config.failure_permille.into(),
        success: config.success_threshold,
        max_open: i64::from(config.max_open_s) * 1_000,
    });
    Model {
        epoch: record.epoch - base,
        is,
        mode,
        until: millis(record.mode_until),
        own,
        trips: record.trip_count,
        successes: record.successes,
        failures: record.failure_count,
        seen: (millis(record.last_success), millis(record.last_failure)),
        closed_epoch: record.closed_epoch.saturating_sub(base),
        log: record.transitions.iter().map(|transition| transition.epoch - base).collect(),
    }
}

fn run(steps: &[Step], tamper: fn(&mut BreakerCommand, &Record)) -> Result<(), String> {
    let mut harness = Harness::new(tamper);
    for step in steps {
        let before = harness.record();
        let logged = harness.plain.log.last().copied();
        let (did, expected) = harness.step(step);
        if harness.plain.log.last().copied() != logged {
            harness.moved = harness.now;
        }
        let fail = |problem: String| format!("{step:?} on {before:?}: {problem}");
        if did != expected {
            return Err(fail(format!("took effect: {did}, expected {expected}")));
        }
        harness.compare().map_err(fail)?;
        if !matches!(step, Step::Again) {
            invariant::breaker_step(&before, &harness.record(), Timestamp::from_millis(harness.now))
                .map_err(fail)?;
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn does_what_the_model_does(steps in steps()) {
        run(&steps, |_, _| {}).map_err(TestCaseError::fail)?;
    }
}

fn fails(node: u64) -> Step {
    let opinion = Opinion::Bad { by_rate: false, since: 100 };
    let numbers = (3, 3, 3);
    Step::Report { node, epoch: Epoch::Now, opinion, fit: true, numbers, failure: Some(0), wait: None }
}

#[test]
fn an_outage_runs_through_every_state() {
    let done = |succeeded| Step::Done {
        node: 1,
        holder: true,
        epoch: Epoch::Now,
        succeeded,
        throttled: false,
        wait: None,
    };
    let mut harness = Harness::new(|_, _| {});
    let mut states = Vec::new();
    let half = || [Step::WaitDue, Step::RequestProbe(2, Epoch::Now)];
    let steps = [fails(1), Step::WaitDue, Step::Advance(Epoch::Now)]
        .into_iter()
        .chain(half())
        .chain([done(false)])
        .chain(half())
        .chain([done(true), done(true)]);
    for step in steps {
        assert_eq!(harness.step(&step), (true, true), "{step:?}");
        harness.compare().unwrap();
        states.push(harness.record().state());
    }
    states.dedup();
    use BreakerState::{Closed, HalfOpen, Open};
    assert_eq!(states, [Closed, Open, HalfOpen, Open, HalfOpen, Closed]);
    assert_eq!(
        harness.record().trips_at(&config(settings(0)), Timestamp::from_millis(harness.now + 10_000)),
        1
    );
}

#[test]
fn the_model_catches_a_machine_that_ignores_epochs() {
    let stale = Step::Report {
        node: 1,
        epoch: Epoch::Old,
        opinion: Opinion::Bad { by_rate: false, since: 100 },
        fit: true,
        numbers: (3, 3, 3),
        failure: None,
        wait: None,
    };
    let steps = [Step::Configure(None, Some(1)), stale];
    assert_eq!(run(&steps, |_, _| {}), Ok(()));
    let ignores = |command: &mut BreakerCommand, record: &Record| {
        if let BreakerCommand::Reports { reports, .. } = command {
            reports.iter_mut().for_each(|report| report.epoch = record.epoch);
        }
    };
    assert!(run(&steps, ignores).is_err());
}

#[test]
fn the_model_catches_a_machine_that_trusts_any_reporter_of_a_probe() {
    let stranger = Step::Done {
        node: 3,
        holder: false,
        epoch: Epoch::Now,
        succeeded: true,
        throttled: false,
        wait: None,
    };
    let steps = [fails(1), fails(2), Step::WaitDue, Step::RequestProbe(1, Epoch::Now), stranger];
    assert_eq!(run(&steps, |_, _| {}), Ok(()));
    let trusts = |command: &mut BreakerCommand, record: &Record| {
        if let (BreakerCommand::ProbeDone { node, .. }, Phase::HalfOpen { probe, .. }) =
            (command, &record.phase)
        {
            *node = probe.node;
        }
    };
    assert!(run(&steps, trusts).is_err());
}
