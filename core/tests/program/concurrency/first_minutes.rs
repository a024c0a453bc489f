//! The first minutes after a start, a burst or a fault. Few calls decide them, so a case scores many seeds.

use hub_core::concurrency::{Bottleneck, LoadSignal};

use super::simulation::{MS, SECOND, Service, Shape, Simulation};

const UNLIMITED: usize = 100_000;
const SEEDS: u64 = 21;
const MINUTE: u64 = 60 * SECOND;

/// The scores of all seeds, in order.
#[derive(Debug)]
struct Scores(Vec<f64>);

impl Scores {
    fn of(score: impl Fn(u64) -> f64) -> Self {
        let mut scores: Vec<_> = (0..SEEDS).map(score).collect();
        scores.sort_by(f64::total_cmp);
        Self(scores)
    }

    fn percentile(&self, percent: usize) -> f64 {
        self.0[(self.0.len() - 1) * percent / 100]
    }
}

/// A service with the default timeout, whose calls arrive in any order.
fn service(workers: usize, handler: u64, shape: Shape) -> Service {
    Service { shape, timeout: Some(10 * SECOND), reorders: true, ..Service::new(workers, handler) }
}

/// Calls of 2 to 60 s, with a timeout of 120 s.
fn language_model(workers: usize) -> Service {
    Service { timeout: Some(2 * MINUTE), ..service(workers, 31 * SECOND, Shape::Wide) }
}

/// Types of 5 s and 100 ms, on eight workers.
fn two_types() -> Service {
    service(8, 1_080 * MS, Shape::TwoTypes)
}

/// Accepts 500 messages, and returns after how many seconds half of them have begun.
fn median_wait_of_burst(simulation: &mut Simulation) -> f64 {
    simulation.accept(500);

    let mut begun = 0;
    let seconds = (1..).find(|_| {
        begun += simulation.run(SECOND).begun;
        begun >= 250
    });
    f64::from(seconds.unwrap())
}

#[test]
fn half_of_500_calls_of_2_to_60_seconds_typically_begin_within_a_minute() {
    for nodes in [1, 3] {
        let waits = Scores::of(|seed| {
            median_wait_of_burst(&mut Simulation::idle(language_model(UNLIMITED), nodes, seed))
        });
        assert!(waits.percentile(50) <= 60.0 && waits.percentile(90) <= 90.0, "{nodes} nodes: {waits:?}");
    }
}

#[test]
fn a_second_burst_of_long_calls_begins_within_five_seconds() {
    for pause in [4 * MINUTE, 15 * MINUTE] {
        let waits = Scores::of(|seed| {
            let mut simulation = Simulation::idle(language_model(UNLIMITED), 1, seed);
            median_wait_of_burst(&mut simulation);
            simulation.run(pause);
            median_wait_of_burst(&mut simulation)
        });
        assert!(waits.percentile(100) <= 5.0, "after {pause} µs: {waits:?}");
    }
}

#[test]
fn the_limit_of_long_calls_is_forgotten_after_a_night() {
    let mut simulation = Simulation::idle(language_model(UNLIMITED), 1, 0);
    median_wait_of_burst(&mut simulation);
    simulation.run(8 * 60 * MINUTE);
    assert!(simulation.limit() > 250);

    simulation.accept(1);
    assert_eq!(simulation.limit(), 4);
}

#[test]
fn few_long_calls_time_out_while_slow_start_finds_a_fixed_number_of_workers() {
    for workers in [16, 64, 256] {
        let outcome = |seed| Simulation::new(language_model(workers), 1, seed).run(10 * MINUTE);
        let timed_out = Scores::of(|seed| {
            let outcome = outcome(seed);
            outcome.timeouts as f64 / outcome.begun as f64
        });
        let utilization = Scores::of(|seed| outcome(seed).utilization);

        assert!(timed_out.percentile(90) < 0.05, "{workers} workers: {timed_out:?}");
        assert!(utilization.percentile(10) > 0.66, "{workers} workers: {utilization:?}");
    }
}

#[test]
fn a_minimum_concurrency_applies_from_the_first_call_and_after_timeouts() {
    let mut simulation =
        Simulation::idle(Service { min_concurrency: 500, ..language_model(UNLIMITED) }, 1, 0);
    simulation.accept(500);
    assert_eq!(simulation.run(10 * MS).begun, 500);

    simulation.freeze(3 * MINUTE);
    assert_eq!(simulation.run(3 * MINUTE).timeouts, 500);
    assert_eq!(simulation.limit(), 500);
}

#[test]
fn a_burst_for_four_workers_has_no_timeout_also_if_one_is_left_after_an_idle_time() {
    for handler in [200 * MS, SECOND, 2 * SECOND] {
        for seed in 0..SEEDS {
            let mut simulation = Simulation::idle(service(4, handler, Shape::Even), 1, seed);
            simulation.accept(100);
            let first = simulation.run(25 * handler + 2 * MINUTE);

            simulation.service.workers = 1;
            simulation.accept(100);
            let second = simulation.run(120 * handler);
            assert_eq!((first.completed, second.completed), (100, 100), "{handler} µs, seed {seed}");
        }
    }
}

#[test]
fn uneven_handlers_reach_most_of_their_capacity_in_the_first_minute() {
    for service in [two_types(), service(16, 2 * SECOND, Shape::Wide), service(64, 200 * MS, Shape::Mixed)] {
        let utilization = Scores::of(|seed| Simulation::new(service, 1, seed).run(MINUTE).utilization);
        assert!(utilization.percentile(0) > 0.6, "{service:?}: {utilization:?}");
        assert!(utilization.percentile(50) > 0.8, "{service:?}: {utilization:?}");
    }
}

#[test]
fn a_service_gets_most_of_its_capacity_in_the_half_minute_after_a_freeze() {
    for service in [two_types(), service(64, 2 * SECOND, Shape::Even), service(500, 2 * SECOND, Shape::Wide)]
    {
        let utilization = Scores::of(|seed| {
            let mut simulation = Simulation::new(service, 1, seed);
            simulation.run(2 * MINUTE);
            simulation.freeze(12 * SECOND);
            assert!(simulation.run(12 * SECOND).timeouts > 0);
            simulation.run(30 * SECOND).utilization
        });
        assert!(utilization.percentile(10) > 0.4, "{service:?}: {utilization:?}");
        assert!(utilization.percentile(50) > 0.6, "{service:?}: {utilization:?}");
    }
}

#[test]
fn a_429_for_one_call_in_a_hundred_does_not_hold_the_limit_down() {
    for response in [LoadSignal::Rejected, LoadSignal::Throttled] {
        let service = Service { stray_error: Some((response, 100)), ..Service::new(500, 2 * SECOND) };
        let utilization = Scores::of(|seed| {
            let mut simulation = Simulation::new(service, 1, seed);
            assert!(simulation.run(2 * MINUTE).rejected > 0);
            simulation.run(MINUTE).utilization
        });
        assert!(utilization.percentile(20) > 0.9, "{response:?}: {utilization:?}");
    }
}

#[test]
fn the_survivor_of_five_instances_works_on_without_timeouts() {
    for (handler, nodes) in [(2 * SECOND, 1), (3 * SECOND, 1), (2 * SECOND, 3)] {
        let mut simulation =
            Simulation::new(Service { instances: 5, ..service(80, handler, Shape::Even) }, nodes, 0);
        simulation.run(MINUTE);

        simulation.kill_instances(1);
        let outcome = simulation.run(MINUTE);
        assert!(
            outcome.timeouts == 0 && outcome.utilization > 0.9,
            "{handler} µs, {nodes} nodes: {outcome:?}"
        );
    }
}

#[test]
fn the_bottleneck_names_what_has_lowered_the_limit() {
    let busy = |response| Service { when_busy: Some(response), ..Service::new(16, SECOND) };
    for (service, bottleneck) in [
        (Service::new(UNLIMITED, 9 * SECOND), Bottleneck::SlowStart),
        (Service::new(16, SECOND), Bottleneck::Capacity),
        (busy(LoadSignal::Rejected), Bottleneck::Rejections),
        (busy(LoadSignal::Throttled), Bottleneck::Rejections),
        (service(UNLIMITED, 11 * SECOND, Shape::Even), Bottleneck::Timeouts),
    ] {
        let mut simulation = Simulation::new(service, 1, 0);
        simulation.run(30 * SECOND);
        assert_eq!(simulation.bottleneck(), bottleneck, "{service:?}");
    }
}
