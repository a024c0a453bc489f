//! The limiter against simulated services. Each case is seeded.

mod first_minutes;
mod limiter;
mod simulation;

use hub_core::concurrency::LoadSignal;

use self::simulation::{MS, Outcome, SECOND, Service, Shape, Simulation};

const NODES: [u16; 3] = [1, 3, 5];
const HANDLERS: [u64; 3] = [100 * MS, SECOND, 30 * SECOND];

/// Every combination of a number of workers, a handler's time and a number of nodes.
fn cases(workers: &[usize], handlers: &[u64], nodes: &[u16]) -> Vec<(Service, u16)> {
    let services =
        workers.iter().flat_map(|workers| handlers.iter().map(|handler| Service::new(*workers, *handler)));
    services.flat_map(|service| nodes.iter().map(move |nodes| (service, *nodes))).collect()
}

fn start(service: Service, nodes: u16) -> Simulation {
    Simulation::new(service, nodes, service.workers as u64 + service.handler + u64::from(nodes))
}

/// Lets the limits settle, and returns what happens then. Few workers need longer for a mean that is not
/// chance.
fn settle(simulation: &mut Simulation) -> Outcome {
    let Service { workers, handler, .. } = simulation.service;
    let period = if workers > 100 { 100 * handler } else { (600 * handler).max(10 * SECOND) };
    simulation.run(period);
    simulation.run(2 * period)
}

#[track_caller]
fn assert_reaches_capacity(simulation: &mut Simulation, nodes: u16) -> Outcome {
    let outcome = settle(simulation);
    let service = simulation.service;
    assert!(outcome.utilization >= 0.9 && outcome.timeouts == 0, "{service:?}, {nodes} nodes: {outcome:?}");
    outcome
}

#[test]
fn services_with_one_to_64_workers_reach_their_capacity_without_timeouts() {
    for (service, nodes) in [cases(&[1, 4, 64], &HANDLERS, &NODES), cases(&[1, 4], &[MS], &NODES)].concat() {
        assert_reaches_capacity(&mut start(service, nodes), nodes);
    }
}

#[test]
fn services_with_5000_workers_reach_their_capacity_without_timeouts() {
    for (handler, nodes) in [(200 * MS, 1), (2 * SECOND, 5), (30 * SECOND, 1)] {
        assert_reaches_capacity(&mut start(Service::new(5_000, handler), nodes), nodes);
    }
}

#[test]
fn the_queue_at_a_service_stays_short_for_hours_also_after_a_node_has_joined() {
    for (service, nodes) in cases(&[16], &[SECOND], &[2, 4]) {
        let mut simulation = start(service, nodes);
        settle(&mut simulation);
        simulation.add_node();

        for _ in 0..6 {
            let outcome = assert_reaches_capacity(&mut simulation, nodes);
            assert!(outcome.mean_latency < 2 * service.handler, "{nodes} nodes: {outcome:?}");
        }
    }
}

#[test]
fn services_with_long_tails_reach_their_capacity_without_timeouts() {
    for (service, nodes) in cases(&[1, 4, 64], &HANDLERS, &NODES) {
        assert_reaches_capacity(&mut start(Service { shape: Shape::LongTail, ..service }, nodes), nodes);
    }
}

#[test]
fn services_with_quick_and_slow_types_reach_their_capacity_without_timeouts() {
    for (service, nodes) in [cases(&[1, 4], &[100 * MS], &NODES), cases(&[64], &HANDLERS, &NODES)].concat() {
        assert_reaches_capacity(&mut start(Service { shape: Shape::Mixed, ..service }, nodes), nodes);
    }
}

/// These miss the goal of the others: a few slow calls in a row fill the timeout, and samples of a dozen
/// calls say little.
#[test]
fn few_workers_whose_slow_type_takes_half_the_timeout_reach_two_thirds_of_their_capacity() {
    for (service, nodes) in cases(&[1, 4, 16], &[SECOND, 30 * SECOND], &NODES) {
        let outcome = settle(&mut start(Service { shape: Shape::Mixed, ..service }, nodes));
        assert!(outcome.utilization >= 0.66, "{service:?}, {nodes} nodes: {outcome:?}");
        assert!(outcome.timeouts < outcome.completed / 25, "{service:?}, {nodes} nodes: {outcome:?}");
    }
}

#[test]
fn stray_500s_and_503s_cost_no_capacity() {
    for error in [LoadSignal::Failed, LoadSignal::Rejected] {
        for (service, nodes) in cases(&[4, 500], &[100 * MS, 2 * SECOND], &[1, 3]) {
            assert_reaches_capacity(
                &mut start(Service { stray_error: Some((error, 20)), ..service }, nodes),
                nodes,
            );
        }
    }
}

/// Without a queue, a worker is idle during each claim. So much quicker handlers cannot reach their capacity.
#[test]
fn services_that_respond_with_429_or_503_above_their_capacity_reach_it_with_few_rejections() {
    let handlers = [200 * MS, SECOND, 30 * SECOND];
    for response in [LoadSignal::Throttled, LoadSignal::Rejected] {
        for (service, nodes) in [cases(&[1, 4], &handlers, &[1]), cases(&[32], &handlers, &NODES)].concat() {
            let outcome = assert_reaches_capacity(
                &mut start(Service { when_busy: Some(response), ..service }, nodes),
                nodes,
            );
            assert!(
                (1..outcome.completed / 8).contains(&outcome.rejected),
                "{service:?}, {nodes} nodes: {outcome:?}"
            );
        }
    }
}

#[test]
fn the_limit_follows_a_capacity_that_falls_to_a_tenth_and_comes_back() {
    for (service, nodes) in cases(&[10, 60], &HANDLERS, &NODES) {
        let mut simulation = start(service, nodes);
        simulation.run(100 * service.handler);

        for workers in [service.workers / 10, service.workers] {
            simulation.service.workers = workers;
            assert_reaches_capacity(&mut simulation, nodes);
        }
    }
}

#[test]
fn handlers_that_become_slower_are_not_taken_for_a_queue() {
    for (service, nodes) in cases(&[32], &[100 * MS], &NODES) {
        let mut simulation = start(service, nodes);
        for handler in [100 * MS, 200 * MS, SECOND] {
            simulation.service.handler = handler;
            assert_reaches_capacity(&mut simulation, nodes);
        }
    }
}

#[test]
fn slow_start_doubles_the_limit_with_each_latency() {
    let mut simulation = start(Service::new(20_000, 2 * SECOND), 1);
    simulation.run(26 * SECOND);
    assert_eq!(simulation.limit(), 10_000);
}

#[test]
fn the_first_burst_for_four_workers_has_no_timeout() {
    for nodes in NODES {
        let outcome = start(Service::new(4, SECOND), nodes).run(40 * SECOND);
        assert!(outcome.utilization >= 0.9 && outcome.timeouts == 0, "{nodes} nodes: {outcome:?}");
    }
}

#[test]
fn one_slow_worker_has_timeouts_only_at_the_start() {
    for handler in [3 * SECOND, 4 * SECOND] {
        let mut simulation = start(Service::new(1, handler), 1);
        assert!(simulation.run(40 * SECOND).timeouts > 0);

        let outcome = simulation.run(600 * SECOND);
        assert!(outcome.utilization >= 0.9 && outcome.timeouts == 0, "{handler} µs: {outcome:?}");
    }
}
