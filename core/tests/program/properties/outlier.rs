//! What one node knows about a service's instances, compared with a reference model that forgets nothing.

use std::time::Duration;

use hub_core::breaker::{CallSample, Config};
use hub_core::delivery::Evidence;
use hub_core::id::InstanceId;
use hub_core::outlier::{
    Availability, Cooldown, CooldownCause, InstanceCall, InstanceLoad, OutlierDetector, PickOptions,
};
use hub_core::registry::{Health, Instance, Service};
use hub_core::time::Timestamp;
use proptest::prelude::*;
use proptest::test_runner::{Config as Cases, RngAlgorithm, TestRng, TestRunner};

use super::service_of;

const COUNT: usize = 4;
const BEGIN: i64 = 1_800_000_000_000;
/// Rates have no influence here: only failures in a row count.
const CONFIG: Config = Config {
    reset_timeout_s: 60,
    failure_threshold: 3,
    window_s: 30,
    min_calls: 10_000,
    failure_permille: 1_000,
    slow_ms: None,
    slow_permille: 1_000,
    success_threshold: 2,
    max_open_s: 900,
};

#[derive(Clone, Debug)]
enum Step {
    /// A call to an instance begins.
    Begin(usize),
    /// One of the calls under way ends.
    End(usize, Evidence),
    /// One of the calls did not take place.
    GiveBack(usize),
    Wait(i64),
    /// An instance gets no calls for this long.
    Cooldown(usize, i64),
    /// Its health check begins to pass or to fail.
    ToggleHealth(usize),
    /// It moves to another address.
    Move(usize),
    /// The breaker has closed after an outage.
    Close,
}

/// One instance in plain numbers.
#[derive(Clone, Debug, Default)]
struct ModelInstance {
    /// Failures in a row.
    failures: Vec<i64>,
    /// The newest failure or throttle.
    bad: Option<i64>,
    /// Since when and until when it is ejected.
    out: Option<(i64, i64)>,
    /// How long it was out the last time, in seconds.
    length: i64,
    back: Option<i64>,
    trying: bool,
    rests: i64,
}

impl ModelInstance {
    fn availability(&self, instance: &Instance, suspect: bool, now: i64) -> Availability {
        let turned = instance.health_since.as_millis();
        if self.trying || self.rests > now {
            return Availability::Ejected;
        }
        if let Some((_, until)) = self.out {
            let green = instance.health != Health::Critical && self.bad.is_some_and(|bad| turned > bad);
            return if until <= now || green { Availability::TrialDue } else { Availability::Ejected };
        }
        if suspect && self.back.is_none_or(|back| back < turned) {
            return Availability::TrialDue;
        }
        let warm = self.back.map_or(10_000, |back| (now - back).min(10_000));
        let failures = u32::try_from(self.failures.len()).unwrap();
        Availability::Healthy { share: u32::try_from(100 + 900 * warm / 10_000).unwrap(), failures }
    }

    fn finish(&mut self, (began, trial): (i64, bool), suspect: bool, evidence: Evidence, now: i64) {
        if trial {
            self.trying = false;
        }
        if self.back.is_some_and(|back| began < back) || evidence == Evidence::NotCounted {
            return;
        }
        if evidence == Evidence::Success {
            let fell = self.out.map(|(since, _)| since).or_else(|| self.failures.first().copied());
            if fell.is_some_and(|fell| began < fell) {
                return;
            }
            if trial || self.out.is_some() {
                (self.out, self.back) = (None, Some(now));
            }
            self.failures.clear();
            return;
        }
        self.bad = Some(now);
        if evidence == Evidence::Throttle {
            return;
        }
        self.failures.push(now);
        if trial || (self.out.is_none() && (suspect || self.failures.len() >= 3)) {
            let held = self.back.is_some_and(|back| now - back >= 1_000 * self.length.max(10));
            self.length = if held || self.length == 0 { 5 } else { (self.length * 2).min(300) };
            (self.out, self.back) = (Some((now, now + self.length * 1_000)), None);
        }
    }
}

fn id(number: usize) -> InstanceId {
    format!("i{number}").parse().unwrap()
}

fn service() -> Service {
    let instance = |number: usize| Instance {
        id: id(number),
        url: format!("http://10.0.0.{number}").into(),
        weight: 100,
        health: Health::Passing,
        maintenance: false,
        health_since: Timestamp::from_millis(BEGIN),
        registered_at: Timestamp::EPOCH,
    };
    service_of((0..COUNT).map(instance))
}

/// A call under way: its instance, the instance's address at that time, when the call began, and whether it
/// is a trial.
struct OpenCall {
    which: usize,
    moves: usize,
    began: i64,
    trial: bool,
    visit: InstanceCall,
}

struct Harness {
    now: i64,
    service: Service,
    real: OutlierDetector,
    plain: Vec<ModelInstance>,
    moves: [usize; COUNT],
    open: Vec<OpenCall>,
    /// A planted mistake: calls that did not take place are not given back.
    keeps: bool,
}

impl Harness {
    fn new(keeps: bool) -> Self {
        let plain = vec![ModelInstance::default(); COUNT];
        let service = service();
        let real = OutlierDetector::default();
        Self { now: BEGIN, service, real, plain, moves: [0; COUNT], open: Vec::new(), keeps }
    }

    fn clock(&self) -> Timestamp {
        Timestamp::from_millis(self.now)
    }

    fn instance(&self, which: usize) -> &Instance {
        &self.service.instances[&id(which)]
    }

    fn passes(&self, which: usize) -> bool {
        self.instance(which).health != Health::Critical
    }

    fn is_suspect(&self, which: usize) -> bool {
        !self.passes(which) && (0..COUNT).any(|other| self.passes(other))
    }

    fn expected(&self, which: usize) -> Availability {
        self.plain[which].availability(self.instance(which), self.is_suspect(which), self.now)
    }

    fn change(&mut self, which: usize, change: impl FnOnce(&mut Instance)) {
        change(self.service.instances.get_mut(&id(which)).unwrap());
        self.service.revision += 1;
        self.real.sync(&self.service);
    }

    fn step(&mut self, step: &Step) {
        let clock = self.clock();
        match step {
            Step::Begin(which) => {
                let trial = self.expected(*which) == Availability::TrialDue;
                let visit = self.real.begin(&self.service, &self.service.instances[&id(*which)], clock);
                self.plain[*which].trying |= trial;
                let (which, moves, began) = (*which, self.moves[*which], self.now);
                self.open.push(OpenCall { which, moves, began, trial, visit });
            }
            Step::End(which, evidence) if !self.open.is_empty() => {
                let open = self.open.swap_remove(which % self.open.len());
                let call = CallSample { evidence: *evidence, took: Duration::ZERO, retry_after: None };
                self.real.finish(&self.service, &open.visit, &call, &CONFIG, clock);
                if open.moves == self.moves[open.which] {
                    let suspect = self.is_suspect(open.which);
                    self.plain[open.which].finish((open.began, open.trial), suspect, *evidence, self.now);
                }
            }
            Step::GiveBack(which) if !self.open.is_empty() => {
                let open = self.open.swap_remove(which % self.open.len());
                if !self.keeps {
                    self.real.cancel(&open.visit);
                }
                if open.trial && open.moves == self.moves[open.which] {
                    self.plain[open.which].trying = false;
                }
            }
            Step::End(..) | Step::GiveBack(_) => {}
            Step::Wait(millis) => self.now += millis,
            Step::Cooldown(which, millis) => {
                let until = self.now + millis;
                let instance = self.instance(*which).clone();
                let cooldown =
                    Cooldown { until: Timestamp::from_millis(until), cause: CooldownCause::Throttled };
                self.real.cool_down(&instance, cooldown);
                self.plain[*which].rests = self.plain[*which].rests.max(until);
            }
            Step::ToggleHealth(which) => self.change(*which, |instance| {
                let passes = instance.health != Health::Critical;
                instance.health = if passes { Health::Critical } else { Health::Passing };
                instance.health_since = clock;
            }),
            Step::Move(which) => {
                self.moves[*which] += 1;
                self.plain[*which] = ModelInstance::default();
                let url = format!("http://10.0.{}.{which}", self.moves[*which]);
                self.change(*which, |instance| instance.url = url.into());
            }
            Step::Close => {
                self.real.expedite_trials(clock);
                for plain in &mut self.plain {
                    plain.out = plain.out.map(|(since, until)| (since, until.min(self.now)));
                }
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        let expected: Vec<Availability> = (0..COUNT).map(|which| self.expected(which)).collect();
        let standing = |which| self.real.availability(&self.service, self.instance(which), self.clock());
        let found: Vec<Availability> = (0..COUNT).map(standing).collect();
        if found != expected {
            return Err(format!("{found:?} instead of {expected:?}"));
        }
        // Fewer than 30 % of four is none or one.
        let passing = (0..COUNT).filter(|which| self.passes(*which)).count();
        let used: Vec<usize> = (0..COUNT).filter(|which| passing < 2 || self.passes(*which)).collect();
        let left: Vec<usize> =
            used.iter().copied().filter(|which| self.plain[*which].out.is_none()).collect();
        let each = if left.len() < 2 {
            3
        } else if left.len() == 2 {
            2
        } else {
            1
        };
        let works = left.iter().any(|which| self.plain[*which].failures.len() < each);
        if self.real.any_healthy(&self.service, &CONFIG) != works {
            return Err(format!("any works: {}", !works));
        }
        let seek =
            PickOptions { failed: &[], allow_trial: false, prefer_fewest_failures: false, now: self.clock() };
        let chosen =
            self.real.choose(&self.service, &seek, |_| InstanceLoad::default(), |bound| bound / 2).unwrap();
        let is_well = |which: &usize| matches!(expected[*which], Availability::Healthy { .. });
        let got = used.iter().find(|which| id(**which) == chosen.id).ok_or("one that is not used")?;
        if used.iter().any(is_well) && !is_well(got) {
            return Err(format!("{} is chosen though another works", chosen.id));
        }
        Ok(())
    }

    /// Once all work again and time has passed, nothing is remembered.
    fn recover(mut self) -> Result<(), String> {
        while !self.open.is_empty() {
            self.step(&Step::GiveBack(0));
        }
        for which in 0..COUNT {
            if !self.passes(which) {
                self.step(&Step::ToggleHealth(which));
            }
        }
        for _ in 0..2 {
            self.step(&Step::Wait(1_000_000));
            for which in 0..COUNT {
                self.step(&Step::Begin(which));
                self.step(&Step::End(0, Evidence::Success));
            }
            self.check()?;
        }
        if self.real.is_empty() { Ok(()) } else { Err(format!("{} are remembered", self.real.len())) }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let which = || 0..COUNT;
    let evidence = prop_oneof![
        4 => Just(Evidence::Failure),
        2 => Just(Evidence::Success),
        1 => Just(Evidence::Throttle),
        1 => Just(Evidence::NotCounted),
    ];
    let wait = prop_oneof![4 => 0_i64..10, 2 => 0_i64..6_000, 1 => 0_i64..400_000];
    let step = prop_oneof![
        12 => which().prop_map(Step::Begin),
        12 => (0_usize..60, evidence).prop_map(|(which, evidence)| Step::End(which, evidence)),
        1 => (0_usize..60).prop_map(Step::GiveBack),
        6 => wait.prop_map(Step::Wait),
        1 => (which(), 0_i64..20_000).prop_map(|(which, millis)| Step::Cooldown(which, millis)),
        2 => which().prop_map(Step::ToggleHealth),
        1 => which().prop_map(Step::Move),
        1 => Just(Step::Close),
    ];
    prop::collection::vec(step, 1..120)
}

fn run(keeps: bool) -> Result<(), String> {
    let cases = Cases { cases: 600, failure_persistence: None, ..Cases::default() };
    let mut runner = TestRunner::new_with_rng(cases, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&steps(), |steps| {
        let mut harness = Harness::new(keeps);
        for (number, step) in steps.iter().enumerate() {
            harness.step(step);
            harness.check().map_err(|problem| TestCaseError::fail(format!("step {number}: {problem}")))?;
        }
        harness.recover().map_err(TestCaseError::fail)
    });
    result.map_err(|error| error.to_string())
}

#[test]
fn instances_stand_as_the_model_says() {
    run(false).unwrap();
}

#[test]
fn a_trial_that_is_never_given_back_is_found() {
    assert!(run(true).is_err(), "the planted mistake was not found");
}

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(BEGIN + millis)
}

/// Calls an instance; each ends before the next begins.
fn calls(
    real: &mut OutlierDetector,
    service: &Service,
    which: usize,
    evidence: Evidence,
    count: usize,
    millis: i64,
) {
    for _ in 0..count {
        let visit = real.begin(service, &service.instances[&id(which)], at(millis));
        let call = CallSample { evidence, took: Duration::ZERO, retry_after: None };
        real.finish(service, &visit, &call, &CONFIG, at(millis));
    }
}

const fn load(in_flight: u32) -> InstanceLoad {
    InstanceLoad { in_flight, stalled: false }
}

/// How often each is chosen, over all draws.
fn shares(
    real: &OutlierDetector,
    service: &Service,
    in_flight: [u32; COUNT],
    prefer_fewest_failures: bool,
) -> [usize; COUNT] {
    let seek = PickOptions { failed: &[], allow_trial: false, prefer_fewest_failures, now: at(0) };
    let mut shares = [0; COUNT];
    for first in 0..12 {
        for second in 0..12 {
            let draws = std::cell::Cell::new([second, first]);
            let below = |bound: u64| {
                let [next, now] = draws.get();
                draws.set([next, next]);
                bound * now / 12
            };
            let busy = |instance: &InstanceId| (0..COUNT).find(|which| id(*which) == *instance).unwrap();
            let chosen = real.choose(service, &seek, |id| load(in_flight[busy(id)]), below).unwrap();
            shares[busy(&chosen.id)] += 1;
        }
    }
    shares
}

#[test]
fn an_instance_that_fails_fast_gets_no_more_calls_for_being_idle() {
    let service = service();
    let mut real = OutlierDetector::default();
    let busy = [0, 9, 9, 9];
    assert_eq!(shares(&real, &service, busy, false)[0], 36 + 36, "if idle, it wins each draw that it is in");
    calls(&mut real, &service, 0, Evidence::Failure, 1, 0);
    assert_eq!(shares(&real, &service, busy, false)[0], 36, "only the share of its weight, even if idle");
    assert_eq!(shares(&real, &service, busy, true)[0], 0, "no calls while the service is in trouble");
    calls(&mut real, &service, 0, Evidence::Failure, 2, 0);
    assert_eq!(shares(&real, &service, busy, false)[0], 0);
}

#[test]
fn an_instance_whose_checks_fail_gets_what_the_others_cannot_take() {
    let mut service = service();
    let mut real = OutlierDetector::default();
    service.delivery.max_concurrency = 40;
    for which in 1..COUNT {
        service.instances.get_mut(&id(which)).unwrap().health = Health::Critical;
    }
    assert_eq!(shares(&real, &service, [39, 0, 0, 0], false), [144, 0, 0, 0], "no other has proved itself");
    calls(&mut real, &service, 1, Evidence::Success, 1, 0);
    calls(&mut real, &service, 2, Evidence::Failure, 1, 0);
    assert_eq!(shares(&real, &service, [9, 0, 0, 0], false), [144, 0, 0, 0], "there is room for one more");
    assert_eq!(shares(&real, &service, [10, 0, 0, 0], false), [0, 144, 0, 0]);
}

fn cool_down(real: &mut OutlierDetector, service: &Service, which: usize, millis: i64) {
    let cooldown = Cooldown { until: at(millis), cause: CooldownCause::Throttled };
    real.cool_down(&service.instances[&id(which)], cooldown);
}

#[test]
fn a_service_rests_only_when_all_its_instances_do() {
    let service = service();
    let mut real = OutlierDetector::default();
    for (which, millis) in [(0, 3_000), (1, 2_000), (2, 5_000)] {
        cool_down(&mut real, &service, which, millis);
        assert_eq!(real.cooldown(&service, at(0)), None);
    }
    cool_down(&mut real, &service, 3, 4_000);
    let first = Cooldown { until: at(2_000), cause: CooldownCause::Throttled };
    assert_eq!(real.cooldown(&service, at(0)), Some(first), "until the first may be called");
    assert_eq!(real.cooldown(&service, at(2_000)), None);
    assert_eq!(real.cooldowns(at(3_000)).count(), 2);
    real.end_cooldowns();
    assert_eq!(real.cooldown(&service, at(0)), None);
}

#[test]
fn the_only_instance_rests_until_it_listens_elsewhere() {
    let mut service = service();
    let mut real = OutlierDetector::default();
    for which in 1..COUNT {
        service.instances.remove(&id(which));
    }
    service.revision = 1;
    real.sync(&service);
    cool_down(&mut real, &service, 0, 5_000);
    // Its health changed, or it registered again with another weight: no reason to call it earlier.
    (service.revision, service.updated_at) = (2, at(1));
    service.instances.get_mut(&id(0)).unwrap().weight = 7;
    real.sync(&service);
    assert!(real.cooldown(&service, at(0)).is_some());
    service.revision = 3;
    service.instances.get_mut(&id(0)).unwrap().url = "http://10.0.0.99".into();
    real.sync(&service);
    assert_eq!(real.cooldown(&service, at(0)), None);
    assert!(real.is_empty());
}

#[test]
fn an_unresponsive_instance_is_ejected_unless_it_is_the_only_one() {
    let mut service = service();
    let mut real = OutlierDetector::default();
    let instance = service.instances[&id(0)].clone();
    assert!(real.eject(&service, &instance, at(0)) && !real.eject(&service, &instance, at(1)));
    assert_eq!(real.availability(&service, &instance, at(4_999)), Availability::Ejected);
    assert_eq!(real.availability(&service, &instance, at(5_000)), Availability::TrialDue);
    for which in 1..COUNT {
        service.instances.remove(&id(which));
    }
    assert!(!OutlierDetector::default().eject(&service, &instance, at(0)));
}

#[test]
fn failing_instances_take_turns_and_a_newly_healthy_one_goes_first() {
    let mut service = service();
    let mut real = OutlierDetector::default();
    for which in 0..COUNT {
        calls(&mut real, &service, which, Evidence::Failure, 3, i64::try_from(which).unwrap());
    }
    assert!(!real.any_healthy(&service, &CONFIG));
    let mut turns = Vec::new();
    for turn in 0..6 {
        if turn == 4 {
            service.instances.get_mut(&id(3)).unwrap().health_since = at(104);
        }
        let now = at(100 + turn);
        let seek = PickOptions { failed: &[], allow_trial: false, prefer_fewest_failures: true, now };
        let chosen = real.choose(&service, &seek, |_| InstanceLoad::default(), |_| 0).unwrap().clone();
        let which = (0..COUNT).find(|which| id(*which) == chosen.id).unwrap();
        calls(&mut real, &service, which, Evidence::Failure, 1, 100 + turn);
        turns.push(which);
    }
    assert_eq!(turns, [0, 1, 2, 3, 3, 0]);
}
