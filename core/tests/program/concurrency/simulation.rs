//! A service and the nodes that deliver a backlog to it, in virtual time. Times are in microseconds.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use hub_core::concurrency::{Bottleneck, Bounds, Limiter, LoadSignal, Ticket};
use hub_core::time::Timestamp;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000 * MS;
/// How often the dispatcher reads the limit of a service that has no free slot.
const POLL_INTERVAL: u64 = 250 * MS;

/// How the times of a handler vary around their mean.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    /// By up to 2 %.
    Even,
    /// A Pareto distribution, cut off at ten times the mean.
    LongTail,
    /// One call in five takes a hundred times as long as the others.
    Mixed,
    /// One call in five takes fifty times as long: 5 s and 100 ms, with a mean of 1.08 s.
    TwoTypes,
    /// Uniformly over a factor of thirty, like calls to a language model: 2 to 60 s, with a mean of 31 s.
    Wide,
}

impl Shape {
    /// The time at this quantile, as a multiple of the mean.
    fn at(self, quantile: f64) -> f64 {
        match self {
            Self::Even => 0.98 + 0.04 * quantile,
            Self::LongTail => (0.513 / (1.0 - quantile).sqrt()).min(10.0),
            Self::Mixed if quantile < 0.8 => 0.048,
            Self::Mixed => 4.808,
            Self::TwoTypes if quantile < 0.8 => 0.1 / 1.08,
            Self::TwoTypes => 5.0 / 1.08,
            Self::Wide => (2.0 + 58.0 * quantile) / 31.0,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Service {
    /// The workers of all its instances.
    pub(super) workers: usize,
    /// How many instances work. They share one queue.
    pub(super) instances: u16,
    /// The mean time of its handler.
    pub(super) handler: u64,
    pub(super) shape: Shape,
    /// Its response to a call that finds no free worker. With `None`, the call waits, and is handled even
    /// after its timeout.
    pub(super) when_busy: Option<LoadSignal>,
    /// Its immediate response to one call in so many.
    pub(super) stray_error: Option<(LoadSignal, u32)>,
    /// With `None`, the default of ten seconds, or twice the handler's longest time for each node.
    pub(super) timeout: Option<u64>,
    pub(super) min_concurrency: u16,
    /// Whether calls that begin together arrive in any order.
    pub(super) reorders: bool,
}

impl Service {
    pub(super) fn new(workers: usize, handler: u64) -> Self {
        Self {
            workers,
            instances: 1,
            handler,
            shape: Shape::Even,
            when_busy: None,
            stray_error: None,
            timeout: None,
            min_concurrency: 1,
            reorders: false,
        }
    }
}

/// What happened in a period.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The part of the workers' time that went into calls which completed in time.
    pub(super) utilization: f64,
    pub(super) begun: u64,
    pub(super) completed: u64,
    pub(super) timeouts: u64,
    pub(super) rejected: u64,
    pub(super) mean_latency: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Claimed { node: usize, count: u16, load: u16 },
    PauseEnded { node: usize },
    Polled { node: usize },
    Arrived { call: usize },
    Handled { call: usize, work: u64 },
    Refused { call: usize, is_stray: bool },
    TimedOut { call: usize },
}

struct Node {
    limiter: Limiter,
    /// Slots for claims and calls.
    held: u16,
    is_claiming: bool,
    will_poll: bool,
    paused_until: u64,
    clock_offset: u64,
}

impl Node {
    fn clock(&self, now: u64) -> Timestamp {
        Timestamp::from_millis(((now + self.clock_offset) / MS) as i64)
    }
}

struct Call {
    node: usize,
    ticket: Ticket,
    started: u64,
}

pub(super) struct Simulation {
    /// A test may change it between two runs.
    pub(super) service: Service,
    /// The messages that wait for a claim.
    backlog: u64,
    frozen_until: u64,
    timeout: u64,
    cluster_size: u16,
    random: SmallRng,
    now: u64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    /// All calls have the same timeout, so these are in order without a heap.
    deadlines: VecDeque<(u64, usize)>,
    nodes: Vec<Node>,
    /// `None` once the call has ended for its node.
    calls: Vec<Option<Call>>,
    queue: VecDeque<usize>,
    busy: usize,
    outcome: Outcome,
    useful_work: u64,
    total_latency: u64,
}

impl Simulation {
    /// Begins with an endless backlog.
    pub(super) fn new(service: Service, nodes: u16, seed: u64) -> Self {
        let mut simulation = Self::idle(service, nodes, seed);
        simulation.accept(u64::MAX);
        simulation
    }

    /// Begins without messages.
    pub(super) fn idle(service: Service, nodes: u16, seed: u64) -> Self {
        let longest = (service.handler as f64 * service.shape.at(1.0)) as u64;
        let mut random = SmallRng::seed_from_u64(seed);
        let mut simulation = Self {
            service,
            backlog: 0,
            frozen_until: 0,
            timeout: service.timeout.unwrap_or_else(|| (2 * longest * u64::from(nodes)).max(10 * SECOND)),
            cluster_size: nodes,
            now: random.random_range(0..100_000 * SECOND),
            random,
            events: BinaryHeap::new(),
            deadlines: VecDeque::new(),
            nodes: Vec::new(),
            calls: Vec::new(),
            queue: VecDeque::new(),
            busy: 0,
            outcome: Outcome::default(),
            useful_work: 0,
            total_latency: 0,
        };
        for _ in 0..nodes {
            simulation.add_node();
        }
        simulation
    }

    /// Lets one more node deliver. Their clocks differ by up to 10 ms.
    pub(super) fn add_node(&mut self) {
        let limiter = Limiter::new(self.bounds());
        let clock_offset = self.random.random_range(0..10 * MS);
        self.nodes.push(Node {
            limiter,
            held: 0,
            is_claiming: false,
            will_poll: false,
            paused_until: 0,
            clock_offset,
        });
        self.claim(self.nodes.len() - 1);
    }

    /// Adds messages to the backlog.
    pub(super) fn accept(&mut self, count: u64) {
        self.backlog = self.backlog.saturating_add(count);
        (0..self.nodes.len()).for_each(|node| self.claim(node));
    }

    /// Stops all handlers for a while, like a long pause of the service's process.
    pub(super) fn freeze(&mut self, duration: u64) {
        self.frozen_until = self.now + duration;
    }

    /// Kills all instances but `survivors`. The calls that the others held fail at once.
    pub(super) fn kill_instances(&mut self, survivors: u16) {
        let instances = usize::from(std::mem::replace(&mut self.service.instances, survivors));
        self.service.workers = self.service.workers * usize::from(survivors) / instances;

        let is_lost = |call: usize| call % instances >= usize::from(survivors);
        self.queue.retain(|call| !is_lost(*call));
        self.events
            .retain(|Reverse((_, event))| !matches!(event, Event::Handled { call, .. } if is_lost(*call)));
        self.busy =
            self.events.iter().filter(|Reverse((_, event))| matches!(event, Event::Handled { .. })).count();

        // The node ejects an instance after its first few failures, so these say nothing about the load.
        (0..self.calls.len())
            .filter(|call| is_lost(*call))
            .for_each(|call| self.finish(call, LoadSignal::Unknown));
        self.start_handlers();
    }

    /// Why the first node's limit is what it is.
    pub(super) fn bottleneck(&self) -> Bottleneck {
        self.nodes[0].limiter.bottleneck()
    }

    /// The sum of the nodes' limits.
    pub(super) fn limit(&self) -> u16 {
        self.nodes.iter().map(|node| node.limiter.limit()).sum()
    }

    pub(super) fn run(&mut self, duration: u64) -> Outcome {
        let end = self.now + duration;
        while let Some((at, event)) = self.next_event(end) {
            self.now = at;
            self.handle(event);
        }
        self.now = end;

        let outcome = std::mem::take(&mut self.outcome);
        Outcome {
            utilization: std::mem::take(&mut self.useful_work) as f64
                / (duration * self.service.workers as u64) as f64,
            mean_latency: std::mem::take(&mut self.total_latency) / outcome.completed.max(1),
            ..outcome
        }
    }

    fn bounds(&self) -> Bounds {
        Bounds {
            floor: self.service.min_concurrency,
            ceiling: 10_000,
            timeout: Duration::from_micros(self.timeout),
            nodes: self.cluster_size,
            instances: self.service.instances,
        }
    }

    fn next_event(&mut self, end: u64) -> Option<(u64, Event)> {
        let next = self.events.peek().map_or(u64::MAX, |Reverse((at, _))| *at);
        if self.deadlines.front().is_some_and(|(at, _)| *at < next.min(end)) {
            return self.deadlines.pop_front().map(|(at, call)| (at, Event::TimedOut { call }));
        }
        if next < end { self.events.pop().map(|Reverse(event)| event) } else { None }
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.events.push(Reverse((self.now + delay, event)));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Claimed { node, count, load } => {
                (0..count).for_each(|_| self.send(node, load));
                self.nodes[node].is_claiming = false;
                self.claim(node);
            }
            Event::PauseEnded { node } => self.claim(node),
            Event::Polled { node } => {
                self.nodes[node].will_poll = false;
                self.claim(node);
            }
            Event::Arrived { call } => self.receive(call),
            Event::Handled { .. } if self.now < self.frozen_until => {
                self.schedule(self.frozen_until - self.now, event);
            }
            Event::Handled { call, work } => {
                self.busy -= 1;
                self.start_handlers();
                if let Some(Call { started, .. }) = self.calls[call] {
                    self.useful_work += work;
                    self.total_latency += self.now - started;
                    self.finish(call, LoadSignal::Completed(Duration::from_micros(self.now - started)));
                }
            }
            Event::Refused { call, is_stray: true } => self.finish(call, self.service.stray_error.unwrap().0),
            Event::Refused { call, is_stray: false } => self.finish(call, self.service.when_busy.unwrap()),
            Event::TimedOut { call } => self.finish(call, LoadSignal::TimedOut),
        }
    }

    /// Like the dispatcher, a node makes one claim at a time, for all its free slots.
    fn claim(&mut self, index: usize) {
        let bounds = self.bounds();
        let node = &mut self.nodes[index];
        if node.is_claiming || node.paused_until > self.now {
            return;
        }

        node.limiter.sync(bounds, node.clock(self.now));
        let count = self.backlog.min(node.limiter.limit().saturating_sub(node.held).into()) as u16;
        if count > 0 {
            self.backlog -= u64::from(count);
            node.held += count;
            node.is_claiming = true;
            let load = node.held;
            let delay = self.random.random_range(MS..2 * MS);
            self.schedule(delay, Event::Claimed { node: index, count, load });
        } else if self.backlog > 0 && !std::mem::replace(&mut node.will_poll, true) {
            self.schedule(POLL_INTERVAL, Event::Polled { node: index });
        }
    }

    fn send(&mut self, index: usize, load: u16) {
        let node = &mut self.nodes[index];
        let ticket = node.limiter.begin(load, node.clock(self.now));
        let call = self.calls.len();
        self.calls.push(Some(Call { node: index, ticket, started: self.now }));
        self.deadlines.push_back((self.now + self.timeout, call));
        self.outcome.begun += 1;

        if self.service.reorders {
            let delay = self.random.random_range(0..MS);
            self.schedule(delay, Event::Arrived { call });
        } else {
            self.receive(call);
        }
    }

    fn receive(&mut self, call: usize) {
        let is_stray =
            self.service.stray_error.is_some_and(|(_, one_in)| self.random.random_ratio(1, one_in));
        if is_stray || (self.service.when_busy.is_some() && self.busy >= self.service.workers) {
            self.schedule(MS / 2, Event::Refused { call, is_stray });
        } else {
            self.queue.push_back(call);
            self.start_handlers();
        }
    }

    fn start_handlers(&mut self) {
        while self.busy < self.service.workers
            && let Some(call) = self.queue.pop_front()
        {
            self.busy += 1;
            let work = (self.service.handler as f64 * self.service.shape.at(self.random.random())) as u64;
            self.schedule(work, Event::Handled { call, work });
        }
    }

    fn finish(&mut self, call: usize, signal: LoadSignal) {
        let Some(Call { node: index, ticket, .. }) = self.calls[call].take() else { return };
        match signal {
            LoadSignal::Completed(_) => self.outcome.completed += 1,
            LoadSignal::TimedOut => self.outcome.timeouts += 1,
            LoadSignal::Rejected | LoadSignal::Throttled => self.outcome.rejected += 1,
            LoadSignal::Failed | LoadSignal::Unknown => {}
        }

        let node = &mut self.nodes[index];
        node.held -= 1;
        node.limiter.finish(ticket, signal, node.clock(self.now));
        if signal == LoadSignal::Throttled {
            node.paused_until = self.now + SECOND;
            self.schedule(SECOND, Event::PauseEnded { node: index });
        }
        self.claim(index);
    }
}
