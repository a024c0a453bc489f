//! One node's own view: what it reports, when it stops by itself, and how it reacts to changes of the record.

use std::time::Duration;

use hub_core::breaker::{
    BreakerOverride, BreakerVote, CallContext, CallPermit, CallSample, CallTicket, Cause, Closed, Config,
    Context, Counts, Gate, LocalBreaker, Mode, NextReport, Phase, Probe, ProbeOutcome, Record, Refused,
    Report, TransitionReason, Vote,
};
use hub_core::delivery::Evidence;
use hub_core::id::{NodeId, ServiceName};
use hub_core::invariant;
use hub_core::time::{LeaderClock, Timestamp};

const ME: NodeId = NodeId(1);
const CONFIG: Config = Config {
    reset_timeout_s: 10,
    failure_threshold: 3,
    window_s: 30,
    min_calls: 20,
    failure_permille: 500,
    slow_ms: None,
    slow_permille: 800,
    success_threshold: 2,
    max_open_s: 900,
};

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(1_800_000_000_000 + millis)
}

fn service() -> ServiceName {
    "s0".parse().unwrap()
}

fn cx<'a>(service: &'a ServiceName, defaults: &'a Config, millis: i64) -> Context<'a> {
    let delivery_timeout = Duration::from_secs(2);
    Context { service, clock: at(millis), nodes: 5, delivery_timeout, defaults, discounts_ambiguous: true }
}

fn breaker_override() -> BreakerOverride {
    BreakerOverride { actor: "ops".into(), reason: Some("test".into()), if_epoch: None }
}

fn call(evidence: Evidence) -> CallSample {
    CallSample { evidence, took: Duration::ZERO, retry_after: None }
}

fn calls(local: &mut LocalBreaker, evidence: Evidence, count: usize, millis: i64) {
    for _ in 0..count {
        let started = local.begin(CallPermit::Normal, &CONFIG, at(millis));
        local.finish(started, &call(evidence), &CONFIG, at(millis));
    }
}

fn next_report(local: &LocalBreaker, record: &Record, millis: i64) -> NextReport {
    local.report(&service(), Some(record), ME, &CONFIG, at(millis))
}

fn gate(local: &LocalBreaker, record: &Record, quorum: bool, millis: i64) -> Gate {
    local.gate(Some(record), ME, quorum, &CONFIG, at(millis))
}

/// A closed record with failure reports. Each names its node, when it was made, and since when the node has
/// seen failures. `decide_at` is when the votes are counted.
fn with_failure_reports(votes: &[(u64, i64, i64)], decide_at: Option<i64>) -> Record {
    let counts = Counts { calls: 3, failures: 3, slow: 0, consecutive: 3 };
    let vote = |said: i64, since: i64| Vote {
        at: at(said),
        verdict: BreakerVote::Unhealthy { cause: Cause::Consecutive, since: at(since) },
        counts,
        retry_after_until: None,
    };
    let votes = votes.iter().map(|(node, said, since)| (NodeId(*node), vote(*said, *since))).collect();
    let closed = Closed { votes, decide_at: decide_at.map(at), healthy_since: None };
    Record { epoch: 9, phase: Phase::Closed(closed), ..Record::default() }
}

fn unhealthy() -> LocalBreaker {
    let mut local = LocalBreaker::default();
    calls(&mut local, Evidence::Failure, 3, 0);
    assert!(local.unhealthy().is_some());
    local
}

#[test]
fn a_verdict_of_older_settings_is_judged_by_the_new_ones() {
    let local = unhealthy();
    let lenient = Config { failure_threshold: 100, ..CONFIG };
    let record = Record { config: Some(lenient), ..Record::default() };
    // If it were reported, it would be refused for lack of evidence, once a second.
    assert_eq!(next_report(&local, &record, 1), NextReport::Nothing);
    assert_eq!(gate(&local, &record, true, 1), Gate::Allow(CallPermit::Normal));
}

#[test]
fn a_target_that_fails_too_often_among_successes_is_unhealthy_by_rate() {
    let mut local = LocalBreaker::default();
    // There are never three failures in a row, which would be enough for a verdict.
    for number in 0..20 {
        assert_eq!(local.unhealthy(), None, "after {number} calls");
        let evidence = if number % 3 == 2 { Evidence::Success } else { Evidence::Failure };
        calls(&mut local, evidence, 1, number);
    }
    let cause = |local: &LocalBreaker| local.unhealthy().map(|latch| latch.cause);
    assert_eq!(cause(&local), Some(Cause::FailureRate));
    let mut record = Record::default();
    assert!(matches!(gate(&local, &record, true, 20), Gate::BlockedUntil(_)));
    let NextReport::Due(report) = next_report(&local, &record, 20) else { panic!("it reports nothing") };
    assert_eq!(record.report(&cx(&service(), &CONFIG, 20), ME, &report), Ok(true));
    // One of many deliveries under way.
    calls(&mut local, Evidence::Success, 1, 21);
    assert_eq!(cause(&local), Some(Cause::FailureRate), "one success does not correct a rate");
    let started = local.begin(CallPermit::Trial, &CONFIG, at(11_000));
    let finished = local.finish(started, &call(Evidence::Success), &CONFIG, at(11_001));
    assert_eq!((finished.verdict_change, cause(&local)), (Some(false), None));
}

#[test]
fn a_target_that_is_too_slow_is_unhealthy_until_it_is_quick() {
    let config = Config { slow_ms: Some(100), ..CONFIG };
    let mut local = LocalBreaker::default();
    let mut succeeds = |pass, took, millis| {
        let call = CallSample { took: Duration::from_millis(took), ..call(Evidence::Success) };
        let started = local.begin(pass, &config, at(millis));
        let turned = local.finish(started, &call, &config, at(millis)).verdict_change;
        (turned, local.unhealthy().map(|latch| latch.cause))
    };
    for number in 0..19 {
        assert_eq!(succeeds(CallPermit::Normal, 101, number), (None, None));
    }
    let slow = Some(Cause::SlowRate);
    assert_eq!(succeeds(CallPermit::Normal, 101, 19), (Some(true), slow));
    // The window is empty by then, and would not support a verdict.
    assert_eq!(succeeds(CallPermit::Trial, 101, 60_000), (None, slow), "a slow success does not help");
    assert_eq!(succeeds(CallPermit::Trial, 100, 70_000), (Some(false), None));
}

#[test]
fn a_name_that_is_taken_again_starts_with_nothing_known() {
    let closed = |closed_epoch| Record { epoch: closed_epoch, closed_epoch, ..Record::default() };
    let mut local = LocalBreaker::default();
    local.sync(Some(&closed(700)), at(0));
    calls(&mut local, Evidence::Failure, 3, 0);
    assert!(local.unhealthy().is_some());
    for next in [None, Some(&closed(900))] {
        let mut local = local.clone();
        let blank = Record::default();
        let record = next.unwrap_or(&blank);
        // This holds even before the node has followed the record.
        assert_eq!(gate(&local, record, true, 1), Gate::Allow(CallPermit::Normal));
        assert_eq!(next_report(&local, record, 1), NextReport::Nothing);
        local.sync(next, at(1));
        assert_eq!((local.unhealthy(), local.limit()), (None, Some(1)));
    }
}

/// Others objected, and have had no traffic since, so their successes lapse just like the failure report.
#[test]
fn a_lapsed_report_is_repeated_only_after_new_failures() {
    let mut local = LocalBreaker::default();
    calls(&mut local, Evidence::Failure, 3, 0);
    let record = Record::default();
    assert!(matches!(next_report(&local, &record, 1), NextReport::Due(_)));
    local.on_reported(at(1));
    assert_eq!(next_report(&local, &record, 40_000), NextReport::Nothing);
    assert!(matches!(gate(&local, &record, true, 9_000), Gate::BlockedUntil(_)), "it still stops by itself");
    calls(&mut local, Evidence::Failure, 1, 41_000);
    assert!(matches!(next_report(&local, &record, 41_001), NextReport::Due(_)));
}

#[test]
fn a_delivery_that_began_before_the_breaker_closed_says_nothing_after() {
    let mut local = LocalBreaker::default();
    let old: Vec<CallTicket> = (0..3).map(|_| local.begin(CallPermit::Normal, &CONFIG, at(0))).collect();
    local.sync(Some(&Record { epoch: 5, closed_epoch: 5, ..Record::default() }), at(1));
    for started in old {
        let finished = local.finish(started, &call(Evidence::Failure), &CONFIG, at(2));
        assert_eq!(finished.verdict_change, None);
    }
    assert_eq!(local.unhealthy(), None);
    assert_eq!(local.window().snapshot(&CONFIG, at(2)).counts, Counts::default());
}

#[test]
fn an_objection_answers_each_accusation_and_is_not_spaced() {
    let mut local = LocalBreaker::default();
    calls(&mut local, Evidence::Success, 3, 90);
    let record = with_failure_reports(&[(2, 100, 50)], Some(350));
    local.sync(Some(&record), at(100));
    assert!(matches!(next_report(&local, &record, 230), NextReport::Due(_)));
    local.on_reported(at(230));
    // The objection is on its way, so it is not repeated.
    assert!(matches!(next_report(&local, &record, 240), NextReport::At(_)));
    let record = with_failure_reports(&[(2, 100, 50), (3, 300, 240)], Some(550));
    local.sync(Some(&record), at(300));
    calls(&mut local, Evidence::Success, 1, 310);
    assert!(matches!(next_report(&local, &record, 430), NextReport::Due(_)));
}

#[test]
fn an_objection_rests_on_a_success_of_the_window() {
    let mut local = LocalBreaker::default();
    calls(&mut local, Evidence::Success, 3, 0);
    // A streak that began long ago, on a target with little traffic.
    let record = with_failure_reports(&[(2, 40_000, -60_000)], Some(40_250));
    local.sync(Some(&record), at(40_000));
    assert_eq!(next_report(&local, &record, 40_200), NextReport::Nothing);
    let mut record = record;
    let (service, report) = (
        service(),
        Report {
            service: service(),
            epoch: 9,
            verdict: BreakerVote::Healthy { success: Some(40_100) },
            counts: Counts { calls: 3, ..Counts::default() },
            success_age_ms: Some(40_100),
            failure_age_ms: None,
            retry_after_ms: None,
        },
    );
    assert_eq!(record.report(&cx(&service, &CONFIG, 40_100), ME, &report), Ok(false));
}

#[test]
fn a_clock_that_is_off_does_not_silence_an_objection() {
    for offset in [-4_000, 4_000] {
        let mut local = LocalBreaker::default();
        let here = |millis: i64| millis + offset;
        let record = with_failure_reports(&[(2, 100, 50)], Some(350));
        // Its success came 20 ms after the failures began.
        calls(&mut local, Evidence::Success, 3, here(70));
        local.sync(Some(&record), at(here(105)));
        assert!(matches!(next_report(&local, &record, here(235)), NextReport::Due(_)), "{offset}");
        // One that came before does not count.
        let mut local = LocalBreaker::default();
        calls(&mut local, Evidence::Success, 3, here(40));
        local.sync(Some(&record), at(here(105)));
        assert_eq!(next_report(&local, &record, here(235)), NextReport::Nothing, "{offset}");
    }
}

#[test]
fn a_probe_ends_before_a_clock_that_is_ahead_can_end_its_grant() {
    let service = service();
    let phase = Phase::Open { opened_at: at(-1), retry_at: at(0), retry_after_until: None };
    let mut record = Record { epoch: 4, phase, ..Record::default() };
    record.request_probe(&cx(&service, &CONFIG, 0), ME, 4).unwrap();
    let Phase::HalfOpen { probe: Probe { begin_before, lease_until, .. }, .. } = record.phase else {
        panic!("not half-open")
    };
    let Gate::Allow(CallPermit::Probe { deadline, .. }) = gate(&LocalBreaker::default(), &record, true, 0)
    else {
        panic!("no probe")
    };
    assert_eq!(lease_until, deadline.plus(LeaderClock::TOLERANCE));
    assert!(begin_before.plus(Duration::from_secs(2)) <= deadline);
}

#[test]
fn a_probe_that_was_given_back_goes_to_another_message_and_its_outcome_is_kept() {
    let mut record = granted(4);
    let mut local = LocalBreaker::default();
    let Gate::Allow(pass) = gate(&local, &record, true, 1) else { panic!("no probe") };
    let started = local.begin(pass, &CONFIG, at(1));
    assert!(matches!(gate(&local, &record, true, 1), Gate::BlockedUntil(_)));
    local.cancel(started);
    assert_eq!(gate(&local, &record, true, 2), Gate::Allow(pass));
    let started = local.begin(pass, &CONFIG, at(2));
    local.finish(started, &call(Evidence::Success), &CONFIG, at(3));
    assert_eq!(local.unreported_outcome(Some(&record)), Some((4, ProbeOutcome::Succeeded)));
    record.epoch = 5;
    assert_eq!(local.unreported_outcome(Some(&record)), None);
}

/// A record under a grant of this node that a delivery must use within 3 s.
fn granted(epoch: u64) -> Record {
    let probe = Probe { node: ME, granted_at: at(0), begin_before: at(3_000), lease_until: at(10_000) };
    Record { epoch, phase: Phase::HalfOpen { opened_at: at(0), probe }, ..Record::default() }
}

#[test]
fn a_grant_that_nobody_uses_goes_to_the_next_who_asks() {
    let service = service();
    let mut record = granted(4);
    let mut local = LocalBreaker::default();
    local.granted(4);
    assert_eq!(local.return_grant(&record, ME, at(2_999)), Some(at(3_000)), "there is still time");
    assert_eq!(local.unreported_outcome(Some(&record)), None);
    assert_eq!(local.return_grant(&record, ME, at(3_000)), Some(at(3_000)));
    assert_eq!(local.unreported_outcome(Some(&record)), Some((4, ProbeOutcome::Unused)));
    assert_eq!(local.return_grant(&record, ME, at(3_001)), None, "each grant is given back once");
    assert_eq!(
        gate(&local, &record, true, 2_000),
        Gate::BlockedUntil(at(10_000)),
        "also if the clock is set back"
    );
    let refused = record.complete_probe(&cx(&service, &CONFIG, 3_010), NodeId(2), 4, ProbeOutcome::Unused);
    assert_eq!(refused, Err(Refused::NotHolder));
    record.complete_probe(&cx(&service, &CONFIG, 3_010), ME, 4, ProbeOutcome::Unused).unwrap();
    assert_eq!((record.epoch, record.trip_count, record.retry_at()), (5, 0, Some(at(3_010))));
    // Another node may ask for the next grant at once; this one lets the others ask first.
    assert_eq!(gate(&LocalBreaker::default(), &record, true, 3_010), Gate::RequestProbe { epoch: 5 });
    assert_eq!(gate(&local, &record, true, 3_010), Gate::BlockedUntil(at(4_000)));
    assert_eq!(gate(&local, &record, true, 4_000), Gate::RequestProbe { epoch: 5 });
    record.request_probe(&cx(&service, &CONFIG, 3_020), NodeId(2), 5).unwrap();
    assert_eq!(local.return_grant(&record, ME, at(9_000)), None, "it is another node's");
}

#[test]
fn a_grant_runs_out_by_itself_if_the_target_may_be_busy_with_its_probe() {
    let record = granted(4);
    let late = at(3_000);
    let mut restarted = LocalBreaker::default();
    assert_eq!(restarted.return_grant(&record, ME, late), None, "an earlier process may have used it");
    let begin = || {
        let mut local = LocalBreaker::default();
        local.on_probe_requested(3, at(0));
        local.granted(4);
        let Gate::Allow(pass) = gate(&local, &record, true, 1) else { panic!("no probe") };
        let started = local.begin(pass, &CONFIG, at(1));
        (local, started)
    };
    let (mut local, started) = begin();
    assert_eq!(local.return_grant(&record, ME, late), None, "it is under way");
    local.finish(started, &call(Evidence::NotCounted), &CONFIG, late);
    assert_eq!(local.return_grant(&record, ME, late), Some(late), "it has ended without evidence");
    let (mut local, started) = begin();
    local.cancel(started);
    local.granted(4);
    assert_eq!(local.return_grant(&record, ME, late), None, "it was cut off");
    local.on_probe_requested(5, at(10_000));
    assert_eq!(local.return_grant(&granted(6), ME, late), Some(late), "the next grant can be returned");
}

#[test]
fn a_node_that_was_refused_the_probe_waits_before_it_asks_again() {
    let phase = Phase::Open { opened_at: at(0), retry_at: at(1_000), retry_after_until: None };
    let record = Record { epoch: 4, phase, ..Record::default() };
    let mut local = LocalBreaker::default();
    assert_eq!(gate(&local, &record, true, 1_000), Gate::RequestProbe { epoch: 4 });
    local.on_probe_requested(4, at(1_000));
    local.on_probe_rejected(&Refused::NotDue { retry_at: at(3_000) });
    assert_eq!(gate(&local, &record, true, 2_500), Gate::BlockedUntil(at(3_000)));
    let held = Refused::ProbeTaken { node: NodeId(2), until: at(9_000) };
    local.on_probe_rejected(&held);
    assert_eq!(gate(&local, &record, true, 4_000), Gate::BlockedUntil(at(9_000)));
    // The other node's probe has failed in the meantime: its refusal says nothing about the next probe.
    let record = Record { epoch: 6, ..record };
    assert_eq!(gate(&local, &record, true, 4_000), Gate::RequestProbe { epoch: 6 });
}

#[test]
fn without_quorum_a_trial_that_went_well_does_not_open_the_way() {
    let phase = Phase::Open { opened_at: at(0), retry_at: at(0), retry_after_until: None };
    let record = Record { epoch: 4, phase, ..Record::default() };
    let mut local = unhealthy();
    assert_eq!(gate(&local, &record, false, 10_000), Gate::Allow(CallPermit::Trial));
    let started = local.begin(CallPermit::Trial, &CONFIG, at(10_000));
    let finished = local.finish(started, &call(Evidence::Success), &CONFIG, at(10_010));
    assert_eq!(finished.verdict_change, Some(false));
    assert_eq!(gate(&local, &record, false, 10_020), Gate::BlockedUntil(at(20_000)));
    // A trial that was given back is available at once.
    let started = local.begin(CallPermit::Trial, &CONFIG, at(20_000));
    local.cancel(started);
    assert_eq!(gate(&local, &record, false, 20_001), Gate::Allow(CallPermit::Trial));
}

#[test]
fn trips_are_forgotten_with_time_whatever_lapses_or_ends() {
    let service = service();
    // A failure report that lapsed at 30 s, checked 20 s later.
    let record = Record { trip_count: 5, ..with_failure_reports(&[(2, 0, 0)], None) };
    assert_eq!(record.trips_at(&CONFIG, at(50_000)), 3);
    // A mode that ends after two of the trips were forgotten.
    let closed = Closed { healthy_since: Some(at(0)), ..Closed::default() };
    let mut record = Record {
        trip_count: 5,
        phase: Phase::Closed(closed),
        mode: Mode::Observe,
        mode_until: Some(at(25_000)),
        ..Record::default()
    };
    assert!(record.advance(&cx(&service, &CONFIG, 25_000), 0));
    assert_eq!(record.trip_count, 3);
    assert_eq!(record.trips_at(&CONFIG, at(30_000)), 2);
    // New settings while it was accused.
    let mut record = Record { trip_count: 5, ..with_failure_reports(&[(2, 0, 0)], None) };
    record.configure(&cx(&service, &CONFIG, 1_000), &breaker_override(), Some(CONFIG)).unwrap();
    assert_eq!(record.trips_at(&CONFIG, at(21_000)), 3);
}

#[test]
fn watching_a_closed_breaker_does_not_slow_its_target_down() {
    let service = service();
    let mut record = Record { epoch: 7, closed_epoch: 3, ..Record::default() };
    let cx = cx(&service, &CONFIG, 0);
    record.set_mode(&cx, &breaker_override(), Mode::Observe, None).unwrap();
    record.set_mode(&cx, &breaker_override(), Mode::ForcedClosed, None).unwrap();
    assert_eq!((record.epoch, record.closed_epoch), (9, 3));
    record.set_mode(&cx, &breaker_override(), Mode::Auto, None).unwrap();
    let before = record.clone();
    record.set_mode(&cx, &breaker_override(), Mode::Auto, None).unwrap();
    assert_eq!(record, before, "setting auto in auto changes nothing");
}

#[test]
fn words_of_operators_have_no_control_characters() {
    let bad = |actor: &str, reason: &str| {
        let order = BreakerOverride { actor: actor.into(), reason: Some(reason.into()), if_epoch: None };
        order.check_mode(Mode::Observe, None, at(0)).map(|error| error.pointer)
    };
    assert_eq!(bad("ops", "because"), None);
    assert_eq!(bad("o\nps", "because").as_deref(), Some("/actor"));
    assert_eq!(bad("ops", "be\u{1b}[2Jcause").as_deref(), Some("/reason"));
}

#[test]
fn the_checks_catch_a_stolen_probe_a_closing_without_deliveries_and_a_breaker_that_stays_open() {
    let service = service();
    let cx = cx(&service, &CONFIG, 0);
    let phase = Phase::Open { opened_at: at(-1), retry_at: at(0), retry_after_until: None };
    let open = Record { epoch: 4, phase, ..Record::default() };
    let mut granted = open.clone();
    granted.request_probe(&cx, ME, 4).unwrap();
    assert_eq!(invariant::breaker_step(&open, &granted, at(0)), Ok(()));
    let Phase::HalfOpen { opened_at, probe } = granted.phase else { panic!("not half-open") };
    let stolen = Phase::HalfOpen { opened_at, probe: Probe { node: NodeId(2), ..probe } };
    let stolen = Record { phase: stolen, epoch: granted.epoch + 1, ..granted.clone() };
    assert!(invariant::breaker_step(&granted, &stolen, at(1)).is_err());
    let mut closed = granted.clone();
    closed.complete_probe(&cx, ME, granted.epoch, ProbeOutcome::Succeeded).unwrap();
    closed.complete_probe(&cx, ME, granted.epoch + 1, ProbeOutcome::Succeeded).unwrap();
    assert_eq!(invariant::breaker_step(&granted, &closed, at(1)), Ok(()));
    if let Some(last) = closed.transitions.back_mut() {
        last.reason = TransitionReason::LeaseEnded;
    }
    assert!(invariant::breaker_step(&granted, &closed, at(1)).is_err());
    let retry_at = at(0).plus(Duration::from_secs(2 * 86_400));
    let phase = Phase::Open { opened_at: at(0), retry_at, retry_after_until: None };
    assert!(invariant::breaker(&Record { phase, ..open }, at(0)).is_err());
}

#[test]
fn failures_make_no_verdict_while_another_instance_works() {
    let mut local = LocalBreaker::default();
    let mut fails = |any_works, millis| {
        let started = local.begin(CallPermit::Normal, &CONFIG, at(millis));
        let context = CallContext { has_healthy_instance: any_works, ..CallContext::default() };
        local.finish_with(started, &call(Evidence::Failure), &CONFIG, at(millis), context).verdict_change
    };
    for number in 0..50 {
        assert_eq!(fails(true, number), None);
    }
    assert_eq!(fails(false, 50), Some(true));
}
