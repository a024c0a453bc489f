//! What one tenant's flood or failure does to the others, and what an outage does to the breaker.

mod service;
mod simulation;
mod store;

use std::collections::HashSet;
use std::time::Duration;

use service::{Handler, WORKERS};
use simulation::{Period, SECOND, Simulation};

const HEALTHY: Handler = Handler::Works(400);
/// The messages that the service handles in a second.
const CAPACITY: usize = WORKERS * 1_000 / 400;
const FAILURES: [Handler; 5] = [
    Handler::Answers(404),
    Handler::Answers(500),
    Handler::Answers(502),
    Handler::Answers(503),
    Handler::Hangs,
];
const PROMISED_WAIT: Duration = Duration::from_secs(3);

/// A service that has been at its capacity for a while, with the backlogs of `good-0`, `good-1` and so on.
fn busy(tenants: usize, seed: u64) -> Simulation {
    let mut simulation = Simulation::new(HEALTHY, seed);
    (0..tenants).for_each(|number| simulation.send(&format!("good-{number}"), 8_000 / tenants));
    simulation.run(10);
    simulation
}

fn flooded() -> Simulation {
    let mut simulation = Simulation::new(HEALTHY, 1);
    simulation.send("flood", 50_000);
    simulation.run(10);
    simulation
}

fn with_failing_tenant(mut simulation: Simulation, failure: Handler) -> Simulation {
    simulation.service.handlers.insert("bad", failure);
    simulation.send("bad", 2_000);

    let period = simulation.run_until(40, |simulation| simulation.paused() == ["bad"]);
    assert!(!period.unwrap_or_else(|| panic!("{failure:?}: no pause")).was_blocked, "{failure:?}");
    simulation
}

fn longest_wait(period: &Period, prefix: &str) -> Duration {
    period.of(prefix).map(|attempt| attempt.waited).max().unwrap()
}

fn most_leases(period: &Period, prefix: &str) -> usize {
    period.of(prefix).map(|attempt| attempt.leases).max().unwrap()
}

#[test]
fn a_new_message_passes_a_flood() {
    let mut simulation = flooded();

    simulation.send("small", 1);

    let period = simulation.run(4);
    assert!(longest_wait(&period, "small") < SECOND);
    assert!(period.delivered("flood") > 3 * CAPACITY);
}

#[test]
fn a_delayed_message_passes_a_flood() {
    let mut simulation = flooded();

    simulation.send_from("shop", "small", 1, Duration::from_millis(2_050));

    assert!(longest_wait(&simulation.run(6), "small") < PROMISED_WAIT);
}

#[test]
fn the_retries_of_a_message_pass_a_flood() {
    let mut simulation = flooded();
    simulation.service.handlers.insert("small", Handler::Answers(500));

    simulation.send("small", 1);

    let period = simulation.run(15);
    assert!(period.of("small").count() >= 4);
    assert!(longest_wait(&period, "small") < PROMISED_WAIT);
}

#[test]
fn behind_ten_thousand_tenants_a_message_waits_for_one_turn_of_each() {
    let mut simulation = Simulation::new(Handler::Works(10), 2);
    (0..10_000).for_each(|number| simulation.send(&format!("crowd-{number}"), 3));
    simulation.run(1);

    simulation.send("small", 1);

    let attempts = simulation.run(6).attempts;
    let position = attempts.iter().position(|attempt| &*attempt.tenant == "small").unwrap();
    let tenants: HashSet<_> = attempts[..position].iter().map(|attempt| &attempt.tenant).collect();
    assert_eq!(tenants.len(), position);
}

#[test]
fn a_slow_tenant_gets_only_its_share_of_the_places() {
    let mut simulation = busy(3, 3);
    simulation.max_concurrency = WORKERS as u16;
    simulation.service.handlers.insert("slow", Handler::Works(5_000));

    simulation.send("slow", 2_000);

    let period = simulation.run(30);
    assert_eq!(most_leases(&period, "slow"), WORKERS / 4);
    // The others have three quarters, less what the limiter's drains cost beside such long calls.
    assert!(period.delivered("good") > 30 * CAPACITY / 3, "{}", period.delivered("good"));
    assert_eq!(simulation.paused(), [""; 0]);
}

#[test]
fn a_tenant_uses_its_limit_across_senders_and_never_exceeds_it() {
    let mut simulation = Simulation::new(HEALTHY, 4);
    simulation.tenant_limit = Some(5);

    for sender in ["shop", "bank", "post"] {
        simulation.send_from(sender, "large", 500, Duration::ZERO);
        simulation.send_from(sender, "late", 500, 3 * SECOND);
    }

    let period = simulation.run(20);
    assert_eq!([most_leases(&period, "large"), most_leases(&period, "late")], [5, 5]);
    assert!(period.delivered("large") > 200);
}

#[test]
fn the_others_keep_nine_tenths_of_their_rate_beside_a_paused_tenant() {
    for max_concurrency in [WORKERS as u16, 10_000] {
        for failure in FAILURES {
            let mut simulation = busy(3, 5);
            simulation.max_concurrency = max_concurrency;
            let before = simulation.run(20).delivered("good");

            let mut simulation = with_failing_tenant(simulation, failure);

            let period = simulation.run(40);
            let case = format!("{failure:?}, at most {max_concurrency} calls");
            let after = period.delivered("good") / 2;
            assert!(after * 10 >= before * 9, "{case}: from {before} to {after}");
            assert!(!period.was_blocked, "{case}");
        }
    }
}

#[test]
fn a_failing_tenant_that_is_alone_gets_only_trials_and_leaves_the_breaker_closed() {
    for failure in FAILURES {
        let mut simulation = with_failing_tenant(Simulation::new(HEALTHY, 6), failure);

        let period = simulation.run(300);

        assert!(!period.was_blocked, "{failure:?}");
        assert!((6..=10).contains(&period.attempts.len()), "{failure:?}: {}", period.attempts.len());
        assert_eq!((simulation.paused(), period.dead_letters), (vec!["bad".to_owned()], 0), "{failure:?}");
    }
}

#[test]
fn an_occasional_message_does_not_wait_for_the_trials_of_a_paused_tenant() {
    for failure in FAILURES {
        let mut simulation = with_failing_tenant(Simulation::new(HEALTHY, 7), failure);
        simulation.run(12);

        for _ in 0..10 {
            simulation.send("small", 1);
            assert_eq!(simulation.run(3).delivered("small"), 1, "{failure:?}");
        }
    }
}

#[test]
fn a_backlog_gets_all_workers_although_a_failing_tenant_has_lowered_the_limit() {
    for failure in FAILURES {
        let mut simulation = with_failing_tenant(Simulation::new(HEALTHY, 8), failure);

        simulation.send("good", 5_000);
        simulation.run(20);

        let delivered = simulation.run(20).delivered("good");
        assert!(delivered > 20 * CAPACITY * 8 / 10, "{failure:?}: {delivered}");
    }
}

#[test]
fn a_paused_tenant_resumes_by_itself() {
    for failure in FAILURES {
        let mut simulation = with_failing_tenant(Simulation::new(HEALTHY, 9), failure);
        simulation.run(200);

        simulation.service.handlers.clear();

        let resumed = simulation.run_until(72, |simulation| simulation.paused().is_empty());
        assert!(resumed.is_some(), "{failure:?}");
        assert!(simulation.run(20).delivered("bad") > 5 * CAPACITY, "{failure:?}");
    }
}

#[test]
fn an_outage_opens_the_breaker_and_all_tenants_recover_from_it() {
    let outages = [
        (Handler::RefusesConnection, 1),
        (Handler::RefusesConnection, 8),
        (Handler::Answers(500), 5),
        (Handler::Answers(500), 100),
        (Handler::Answers(503), 5),
        (Handler::Answers(502), 2),
        (Handler::Answers(504), 2),
        (Handler::Hangs, 8),
    ];

    for (outage, tenants) in outages {
        let case = format!("{outage:?}, {tenants} tenants");
        let mut simulation = busy(tenants, 10);

        simulation.service.handler = outage;
        let seconds = if outage == Handler::Hangs { 40 } else { 10 };
        assert!(simulation.run_until(seconds, Simulation::is_open).is_some(), "{case}");
        assert!(simulation.run(100).attempts.len() <= 2, "{case}");

        simulation.service.handler = HEALTHY;
        assert!(simulation.run_until(150, |simulation| !simulation.is_open()).is_some(), "{case}");
        let period = simulation.run(15);
        assert!(period.delivered("good") > 5 * CAPACITY, "{case}");
        assert_eq!(simulation.paused(), [""; 0], "{case}");
    }
}

#[test]
fn many_paused_tenants_do_not_open_the_breaker_of_a_quiet_service() {
    let mut simulation = busy(1, 12);
    for tenant in ["bad-1", "bad-2", "bad-3", "bad-4", "bad-5", "bad-6"] {
        simulation.service.handlers.insert(tenant, Handler::Answers(502));
        simulation.send(tenant, 100);
        assert!(!simulation.run(2).was_blocked);
    }

    let (busy, quiet) = (simulation.run(100), simulation.run(200));

    assert!(!busy.was_blocked && !quiet.was_blocked);
    assert_eq!((quiet.delivered("good"), simulation.paused().len()), (0, 6));
}

#[test]
fn a_failing_tenant_does_not_keep_the_breaker_open_after_an_outage() {
    let mut simulation = with_failing_tenant(busy(1, 11), Handler::Answers(503));
    simulation.service.handler = Handler::RefusesConnection;
    simulation.run_until(5, Simulation::is_open).unwrap();

    simulation.service.handler = HEALTHY;

    assert!(simulation.run_until(80, |simulation| !simulation.is_open()).is_some());
    assert!(!simulation.run(10).was_blocked);
    assert_eq!(simulation.paused(), ["bad"]);
}
