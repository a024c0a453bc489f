//! Nodes with their own windows and one shared record, in steps of a millisecond: how fast all nodes know of
//! an outage, how many log entries it costs, and that one node's bad network affects only that node.

use std::time::Duration;

use hub_core::breaker::{
    CallPermit, CallSample, CallTicket, Config, Context, Gate, LocalBreaker, NextReport, ProbeOutcome,
    Record, Report, State,
};
use hub_core::delivery::Evidence;
use hub_core::id::{NodeId, ServiceName};
use hub_core::invariant;
use hub_core::time::Timestamp;
use proptest::prelude::*;

const T: i64 = 1_800_000_000_000;
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
struct Setup {
    /// For each node: milliseconds between two calls (`None`: no traffic), milliseconds until a proposal of
    /// the node is applied, and how far its clock is off the leader's.
    nodes: Vec<(Option<i64>, i64, i64)>,
    /// How long a call takes.
    call: i64,
    /// How long it takes until a node sees what was applied.
    lag: i64,
}

#[derive(Clone, Debug)]
enum Proposal {
    Report(Report),
    Advance(u64),
    RequestProbe(u64),
    Done(u64, ProbeOutcome),
}

struct Node {
    id: NodeId,
    period: Option<i64>,
    latency: i64,
    offset: i64,
    local: LocalBreaker,
    seen: Record,
    next_call: i64,
    under_way: Vec<(i64, CallTicket)>,
    calls: u32,
}

struct World {
    setup: Setup,
    config: Config,
    service: ServiceName,
    record: Record,
    nodes: Vec<Node>,
    log: Vec<(i64, usize, Proposal)>,
    views: Vec<(i64, Record)>,
    now: i64,
    entries: usize,
    advanced: Option<(u64, i64)>,
    /// Nodes whose calls fail.
    broken: Vec<bool>,
    first_bad: Option<i64>,
    probes: u32,
    /// How late the leader's timer fires.
    oversleeps: i64,
}

impl World {
    fn new(setup: Setup) -> Self {
        let config = Config { reset_timeout_s: 2, max_open_s: 4, ..Config::default() };
        let node = |(number, (period, latency, offset)): (u64, &(Option<i64>, i64, i64))| Node {
            id: NodeId(number),
            period: *period,
            latency: *latency,
            offset: *offset,
            local: LocalBreaker::default(),
            seen: Record::default(),
            next_call: T + i64::try_from(number).unwrap(),
            under_way: Vec::new(),
            calls: 0,
        };
        let nodes: Vec<Node> = (1..).zip(&setup.nodes).map(node).collect();
        Self {
            config,
            service: "s0".parse().unwrap(),
            record: Record::default(),
            broken: vec![false; nodes.len()],
            nodes,
            log: Vec::new(),
            views: Vec::new(),
            now: T,
            entries: 0,
            advanced: None,
            first_bad: None,
            probes: 0,
            oversleeps: 0,
            setup,
        }
    }

    /// A node's own clock.
    fn clock(&self, node: usize) -> Timestamp {
        Timestamp::from_millis(self.now + self.nodes[node].offset)
    }

    fn step(&mut self) {
        self.now += 1;
        self.apply();
        while self.views.first().is_some_and(|(at, _)| *at <= self.now) {
            let (_, seen) = self.views.remove(0);
            for at in 0..self.nodes.len() {
                let clock = self.clock(at);
                let node = &mut self.nodes[at];
                node.local.sync(Some(&seen), clock);
                node.seen = seen.clone();
            }
        }
        for at in 0..self.nodes.len() {
            self.end_calls(at);
            self.begin_calls(at);
            self.report(at);
        }
        // The leader's timer, on the leader's own state: fires once for each due time.
        let due = self.record.due_at().map(|due| (self.record.epoch, due.as_millis()));
        if let Some((epoch, at)) = due
            && at + self.oversleeps <= self.now
            && self.advanced != due
        {
            self.advanced = due;
            self.log.push((self.now + self.nodes[0].latency, 0, Proposal::Advance(epoch)));
        }
    }

    fn apply(&mut self) {
        let (due, later): (Vec<_>, Vec<_>) = self.log.drain(..).partition(|(at, ..)| *at <= self.now);
        self.log = later;
        for (_, from, proposal) in due {
            let cx = Context {
                service: &self.service,
                clock: Timestamp::from_millis(self.now),
                nodes: self.nodes.len(),
                delivery_timeout: TIMEOUT,
                defaults: &self.config,
                discounts_ambiguous: true,
            };
            let node = self.nodes[from].id;
            let before = self.record.clone();
            self.entries += 1;
            match proposal {
                Proposal::Report(report) => drop(self.record.report(&cx, node, &report)),
                Proposal::Advance(epoch) => drop(self.record.advance(&cx, epoch)),
                Proposal::RequestProbe(epoch) => {
                    if let Err(refused) = self.record.request_probe(&cx, node, epoch) {
                        self.nodes[from].local.on_probe_rejected(&refused);
                    }
                }
                Proposal::Done(epoch, outcome) => drop(self.record.complete_probe(&cx, node, epoch, outcome)),
            }
            invariant::breaker_step(&before, &self.record, cx.clock).unwrap();
            invariant::breaker(&self.record, cx.clock).unwrap();
            self.views.push((self.now + self.setup.lag, self.record.clone()));
        }
    }

    fn end_calls(&mut self, at: usize) {
        let now = self.now;
        let clock = self.clock(at);
        let broken = self.broken[at];
        let node = &mut self.nodes[at];
        let (ended, going): (Vec<_>, Vec<_>) = node.under_way.drain(..).partition(|(end, _)| *end <= now);
        node.under_way = going;
        for (_, started) in ended {
            let evidence = if broken { Evidence::Failure } else { Evidence::Success };
            let call = CallSample { evidence, took: Duration::from_millis(1), retry_after: None };
            if broken {
                self.first_bad = self.first_bad.or(Some(now));
            }
            let finished = node.local.finish(started, &call, &self.config, clock);
            if let Some((epoch, outcome)) = finished.probe_outcome {
                self.log.push((now + node.latency, at, Proposal::Done(epoch, outcome)));
            }
        }
    }

    fn begin_calls(&mut self, at: usize) {
        let clock = self.clock(at);
        let node = &mut self.nodes[at];
        let Some(period) = node.period.filter(|_| node.next_call <= self.now) else { return };
        match node.local.gate(Some(&node.seen), node.id, true, &self.config, clock) {
            Gate::Allow(pass) => {
                let started = node.local.begin(pass, &self.config, clock);
                node.under_way.push((self.now + self.setup.call, started));
                node.calls += 1;
                self.probes += u32::from(matches!(pass, CallPermit::Probe { .. }));
                node.next_call = self.now + period;
            }
            Gate::RequestProbe { epoch } => {
                node.local.on_probe_requested(epoch, clock);
                self.log.push((self.now + node.latency, at, Proposal::RequestProbe(epoch)));
            }
            Gate::BlockedUntil(_) => node.next_call = self.now + period,
        }
    }

    fn report(&mut self, at: usize) {
        let clock = self.clock(at);
        let node = &mut self.nodes[at];
        let said = node.local.report(&self.service, Some(&node.seen), node.id, &self.config, clock);
        if let NextReport::Due(report) = said {
            node.local.on_reported(clock);
            self.log.push((self.now + node.latency, at, Proposal::Report(report)));
        }
    }

    fn run(&mut self, millis: i64) {
        for _ in 0..millis {
            self.step();
            let probing = self.nodes.iter().flat_map(|node| &node.under_way);
            let probing =
                probing.filter(|(_, started)| matches!(started.permit, CallPermit::Probe { .. })).count();
            assert!(probing <= 1, "{probing} probes at a time");
        }
    }

    /// Runs until every node sees this state. Returns how long it took.
    fn run_until(&mut self, state: State, most: i64) -> Option<i64> {
        let began = self.now;
        while self.now - began <= most {
            if self.nodes.iter().all(|node| node.seen.state() == state) {
                return Some(self.now - began);
            }
            self.run(1);
        }
        None
    }
}

fn setup() -> impl Strategy<Value = Setup> {
    let node = (prop::option::weighted(0.8, 2_i64..20), 1_i64..25, -2_000_i64..2_000);
    (prop::collection::vec(node, 1..6), 1_i64..15, 1_i64..10)
        .prop_map(|(nodes, call, lag)| Setup { nodes, call, lag })
        .prop_filter("a node has traffic", |setup| setup.nodes.iter().any(|(period, ..)| period.is_some()))
}

/// From the first bad call until every node knows, it may take 300 ms, plus the time for objections.
fn known_in_time(world: &mut World) -> Result<(), String> {
    if world.run_until(State::Open, 2_000).is_none() {
        return Err("never opened".into());
    }
    let took = world.now - world.first_bad.unwrap();
    if took <= 300 + 250 { Ok(()) } else { Err(format!("known after {took} ms")) }
}

#[test]
fn the_check_catches_a_timer_that_oversleeps() {
    for (oversleeps, fine) in [(0, true), (300, false)] {
        let nodes = vec![(Some(5), 10, 0), (None, 10, 0), (None, 10, 0)];
        let mut world = World::new(Setup { nodes, call: 5, lag: 5 });
        world.oversleeps = oversleeps;
        world.run(100);
        world.broken.fill(true);
        assert_eq!(known_in_time(&mut world).is_ok(), fine);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// An outage is known everywhere in time, and costs few entries. It ends with probes, and deliveries flow
    /// again.
    #[test]
    fn an_outage_is_known_fast_and_cheaply_and_ends(setup in setup(), before in 1_i64..400) {
        let mut world = World::new(setup);
        world.run(before);
        prop_assert_eq!(world.entries, 0, "healthy targets cost nothing");
        world.broken.fill(true);
        prop_assert_eq!(known_in_time(&mut world), Ok(()));
        // Reports that were on their way when it opened count as well.
        world.run(100);
        prop_assert!(world.entries <= world.nodes.len() + 1, "{} entries", world.entries);
        // A long outage: probes fail, one at a time, and nothing else goes out.
        let calls = |world: &World| world.nodes.iter().map(|node| node.calls).sum::<u32>();
        let sent = calls(&world);
        let probes = world.probes;
        world.run(8_000);
        prop_assert_eq!(calls(&world) - sent, world.probes - probes, "only probes go out");
        prop_assert!((1..=4).contains(&(world.probes - probes)), "{} probes", world.probes - probes);
        while world.nodes.iter().any(|node| !node.under_way.is_empty()) {
            world.run(1);
        }
        world.broken.fill(false);
        let probes = world.probes;
        prop_assert!(world.run_until(State::Closed, 8_000).is_some(), "never closed");
        prop_assert_eq!(world.probes - probes, 2, "it closes after enough successful deliveries");
        // Whatever was on its way when it closed has no effect.
        world.run(100);
        let entries = world.entries;
        world.run(3_000);
        prop_assert_eq!(world.entries, entries, "healthy targets cost nothing");
        for node in world.nodes.iter().filter(|node| node.period.is_some()) {
            prop_assert!(node.local.limit().is_none_or(|limit| limit > 100), "the slow start goes on");
        }
    }

    /// One node's network is cut: the node stops by itself, the breaker stays closed, and the others carry
    /// the load.
    #[test]
    fn one_node_with_a_broken_network_does_not_open_the_breaker(setup in setup(), which in any::<prop::sample::Index>(), before in 1_i64..400) {
        let traffic = setup.nodes.iter().filter(|(period, ..)| period.is_some()).count();
        prop_assume!(traffic >= 2);
        let bad = which.index(setup.nodes.len());
        prop_assume!(setup.nodes[bad].0.is_some());
        let mut world = World::new(setup);
        world.run(before);
        world.broken[bad] = true;
        let calls: Vec<u32> = world.nodes.iter().map(|node| node.calls).collect();
        for _ in 0..7_000 {
            world.run(1);
            prop_assert_eq!(world.record.state(), State::Closed);
        }
        prop_assert!(world.nodes[bad].local.unhealthy().is_some());
        for (node, before) in world.nodes.iter().zip(&calls) {
            let sent = node.calls - before;
            match node.period {
                _ if node.id == world.nodes[bad].id => prop_assert!(sent < 30, "{sent} calls that got lost"),
                Some(period) => prop_assert!(i64::from(sent) >= 6_000 / period, "{sent} calls"),
                None => prop_assert_eq!(sent, 0),
            }
        }
        // It recovers by itself, and withdraws its failure report.
        world.broken[bad] = false;
        world.run(3_500);
        prop_assert!(world.nodes[bad].local.unhealthy().is_none());
        prop_assert!(world.nodes[bad].seen.due_at().is_none());
        prop_assert!(!world.record.has_vote_of(world.nodes[bad].id));
    }

    /// Two of five networks fail, one after the other: the three nodes that see successes outvote the two
    /// that do not.
    #[test]
    fn two_of_five_nodes_with_broken_networks_do_not_open_the_breaker(
        nodes in prop::collection::vec((2_i64..20, 1_i64..25, -2_000_i64..2_000), 5),
        pause in 0_i64..600,
        (call, lag) in (1_i64..15, 1_i64..10),
    ) {
        let nodes = nodes.into_iter().map(|(period, latency, offset)| (Some(period), latency, offset)).collect();
        let mut world = World::new(Setup { nodes, call, lag });
        world.run(200);
        world.broken[1] = true;
        world.run(pause);
        world.broken[3] = true;
        for _ in 0..3_000 {
            world.run(1);
            prop_assert_eq!(world.record.state(), State::Closed);
        }
        prop_assert!(world.entries <= 16, "{} entries", world.entries);
    }
}
