//! Probes: two nodes that both hold due messages, on a breaker that is open. Proposals may be late, lost or
//! repeated, the leader may change to one whose clock is two seconds ahead, and an operator may force the
//! breaker open and release it.

use std::time::Duration;

use hub_core::breaker::{
    CallPermit, CallSample, CallTicket, Gate, LocalBreaker, Phase, Probe, ProbeOutcome, Record, State,
};
use hub_core::delivery::Evidence;
use hub_core::id::NodeId;
use hub_core::invariant;
use hub_core::time::Timestamp;
use stateright::{Model, Property};

use super::machine::{Bug, Command, Entry, Replica, at, config};

pub(crate) const ONE_PROBE: &str = "at most one probe at a time";
pub(crate) const SOUND: &str = "an open breaker has a time to retry, and a grant has an end";
pub(crate) const FORCED_STANDS: &str = "traffic never changes a forced mode";
pub(crate) const CLOSED_BY_DELIVERIES: &str = "it closes only after enough successful deliveries";
pub(crate) const REPLICAS_AGREE: &str = "replicas have the same state at the same index";
pub(crate) const STALE_IS_NOTHING: &str = "a stale epoch changes nothing";

const NODES: usize = 2;
/// The limits of the exploration.
const LAST_SECOND: i64 = 11;
const MAX_ENTRIES: usize = 6;
const MAX_IN_FLIGHT: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    second: i64,
    /// As leader, node 0 has the right time, and node 1 is two seconds ahead.
    leader: usize,
    /// Entries that not every replica has applied, and how many there have been in all.
    log: Vec<Entry>,
    entries: usize,
    replicas: [Replica; NODES],
    locals: [LocalBreaker; NODES],
    /// Proposals that are not in the log yet, and whether each was already repeated.
    flight: Vec<(Command, bool)>,
    /// Deliveries under way: the node, its grant, and when the delivery ends at the latest.
    under_way: Vec<(usize, CallTicket, i64)>,
    /// Probes that the target answered successfully.
    answered: u32,
    holds: u8,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Tick(i64),
    Elect(usize),
    Commit(usize),
    CommitAndRepeat(usize),
    Apply(usize),
    Try(usize),
    Return(usize),
    End(usize, bool),
    Timer,
    Hold,
    Release,
}

pub(crate) struct Probes {
    mistake: Bug,
}

impl Probes {
    pub(crate) const fn new(bug: Bug) -> Self {
        Self { mistake: bug }
    }

    fn gate(&self, world: &World, node: usize) -> Gate {
        let record = &world.replicas[node].record;
        world.locals[node].gate(Some(record), id(node), true, &config(), clock(world, node))
    }

    fn append(&self, world: &mut World, command: Command) {
        let ahead = if world.leader == 1 { 2_000 } else { 0 };
        let before = world.replicas[world.leader].record.epoch;
        let asks =
            (0..NODES).find(|node| matches!(command, Command::RequestProbe(from, _) if from == id(*node)));
        world.log.push(Entry { now: world.second * 1_000 + ahead, command });
        world.entries += 1;
        self.catch_up(world, world.leader);
        let record = &world.replicas[world.leader].record;
        if let Some(node) = asks.filter(|node| record.epoch > before && holds(record, *node)) {
            world.locals[node].granted(record.epoch);
        }
    }

    /// The epoch of the grant that the node gives back now, and what it knows after that.
    fn returned_grant(&self, world: &World, node: usize) -> Option<(u64, LocalBreaker)> {
        let record = &world.replicas[node].record;
        let mut local = world.locals[node].clone();
        let now = clock(world, node);
        let is_due = match self.mistake {
            Bug::ReturnsUsed => holds(record, node),
            _ => local.return_grant(record, id(node), now).is_some_and(|at| at <= now),
        };
        is_due.then_some((record.epoch, local))
    }

    /// Entries that all replicas have applied are dropped from the log, so that worlds that differ only in
    /// them count as one.
    fn catch_up(&self, world: &mut World, node: usize) {
        let own_time = world.second * 1_000 + i64::try_from(node).unwrap() * 7;
        while let Some(entry) = world.log.get(world.replicas[node].applied) {
            world.replicas[node].apply(entry, NODES, self.mistake, Some(own_time));
        }
        let now = clock(world, node);
        world.locals[node].sync(Some(&world.replicas[node].record), now);
        let everywhere = world.replicas.iter().map(|replica| replica.applied).min().unwrap();
        world.log.drain(..everywhere);
        world.replicas.iter_mut().for_each(|replica| replica.applied -= everywhere);
    }
}

/// A node's own clock. Node 0's clock is three seconds behind, so that it differs as much as is allowed from
/// the time that node 1 stamps.
fn clock(world: &World, node: usize) -> Timestamp {
    at((world.second - if node == 0 { 3 } else { 0 }) * 1_000)
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

fn holds(record: &Record, node: usize) -> bool {
    matches!(&record.phase, Phase::HalfOpen { probe, .. } if probe.node == id(node))
}

fn open() -> Record {
    Record {
        epoch: 3,
        phase: Phase::Open { opened_at: at(-2_000), retry_at: at(0), retry_after_until: None },
        trip_count: 1,
        ..Record::default()
    }
}

impl Model for Probes {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let after = |answered: u32| {
            let record = Record { successes: answered, ..open() };
            World {
                second: 0,
                leader: 0,
                log: Vec::new(),
                entries: 0,
                replicas: [Replica::new(record.clone()), Replica::new(record)],
                locals: Default::default(),
                flight: Vec::new(),
                under_way: Vec::new(),
                answered,
                holds: 0,
            }
        };
        let mut granted = after(0);
        for replica in &mut granted.replicas {
            let probe =
                Probe { node: id(0), granted_at: at(0), begin_before: at(3_000), lease_until: at(10_000) };
            replica.record.epoch = 4;
            replica.record.phase = Phase::HalfOpen { opened_at: at(-2_000), probe };
        }
        // The same, but the holder got its grant in this process, and did not begin in time.
        let mut unused = granted.clone();
        unused.second = 6;
        unused.locals[0].granted(4);
        // A probe is under way. From the other states, the search would end before a second one can begin.
        let step = |world: World, step: Step| self.next_state(&world, step).unwrap();
        let probing = step(granted.clone(), Step::Try(0));
        let just_granted =
            [Step::Tick(6), Step::Try(0), Step::Commit(0), Step::Try(0)].into_iter().fold(after(1), step);
        vec![after(0), after(1), granted, unused, probing, just_granted]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        let next_end = world.under_way.iter().map(|(_, _, end)| *end).min();
        for seconds in [1, 6] {
            let free = next_end.is_none_or(|end| world.second + seconds < end);
            if free && world.second + seconds <= LAST_SECOND {
                steps.push(Step::Tick(seconds));
            }
        }
        steps.push(Step::Elect(1 - world.leader));
        let room = world.entries < MAX_ENTRIES;
        for (at, (_, is_repeat)) in world.flight.iter().enumerate() {
            if room {
                steps.push(Step::Commit(at));
                if !is_repeat {
                    steps.push(Step::CommitAndRepeat(at));
                }
            }
        }
        for node in 0..NODES {
            if world.replicas[node].applied < world.log.len() {
                steps.push(Step::Apply(node));
            }
            let free = world.flight.len() < MAX_IN_FLIGHT;
            let goes = match self.gate(world, node) {
                Gate::Allow(CallPermit::Probe { .. }) => true,
                Gate::RequestProbe { .. } => free,
                _ => false,
            };
            if goes {
                steps.push(Step::Try(node));
            }
            if free && self.returned_grant(world, node).is_some() {
                steps.push(Step::Return(node));
            }
        }
        for at in 0..world.under_way.len() {
            steps.extend([Step::End(at, true), Step::End(at, false)]);
        }
        if room {
            let due = world.replicas[world.leader].record.due_at();
            if due.is_some_and(|due| due <= at(world.second * 1_000)) {
                steps.push(Step::Timer);
            }
            steps.extend((world.holds == 0).then_some(Step::Hold));
            steps.extend((world.holds == 1).then_some(Step::Release));
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = before.clone();
        match step {
            Step::Tick(seconds) => world.second += seconds,
            Step::Elect(node) => {
                world.leader = node;
                self.catch_up(&mut world, node);
            }
            Step::Commit(at) => {
                let (command, _) = world.flight.remove(at);
                self.append(&mut world, command);
            }
            Step::CommitAndRepeat(at) => {
                world.flight[at].1 = true;
                let command = world.flight[at].0.clone();
                self.append(&mut world, command);
            }
            Step::Apply(node) => self.catch_up(&mut world, node),
            Step::Try(node) => self.start_probe(&mut world, node),
            Step::Return(node) => {
                let (epoch, local) = self.returned_grant(&world, node)?;
                world.locals[node] = local;
                world.flight.push((Command::Done(id(node), epoch, ProbeOutcome::Unused), false));
            }
            Step::End(at, well) => finish_probe(&mut world, at, well),
            Step::Timer => {
                let epoch = world.replicas[world.leader].record.epoch;
                self.append(&mut world, Command::Advance(epoch));
            }
            Step::Hold => {
                world.holds = 1;
                let until = (world.second + 4) * 1_000;
                self.append(&mut world, Command::Hold(Some(until)));
            }
            Step::Release => {
                world.holds = 2;
                self.append(&mut world, Command::Hold(None));
            }
        }
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_PROBE, |_, world: &World| world.under_way.len() <= 1),
            Property::always(SOUND, |_, world: &World| {
                world
                    .replicas
                    .iter()
                    .all(|replica| invariant::breaker(&replica.record, at(replica.clock)).is_ok())
            }),
            Property::always(FORCED_STANDS, |_, world: &World| {
                world.replicas.iter().all(|replica| !replica.seen.forced_moved)
            }),
            Property::always(CLOSED_BY_DELIVERIES, |_, world: &World| {
                let closed = |replica: &Replica| replica.record.state() == State::Closed;
                !world.replicas.iter().any(closed) || world.answered >= config().success_threshold
            }),
            Property::always(REPLICAS_AGREE, |_, world: &World| {
                let [one, other] = &world.replicas;
                one.applied != other.applied || one.record == other.record
            }),
            Property::always(STALE_IS_NOTHING, |_, world: &World| {
                world.replicas.iter().all(|replica| !replica.seen.stale_moved)
            }),
            Property::sometimes("it closes", |_, world: &World| {
                world.replicas.iter().any(|replica| replica.record.state() == State::Closed)
            }),
            Property::sometimes(
                "the other node gets the grant of one that never reported",
                |_, world: &World| world.replicas.iter().any(has_second_grant),
            ),
            Property::sometimes(
                "the other node gets a grant that was given back before it ended",
                |_, world: &World| {
                    let early = |replica: &Replica| replica.clock < 10_000 && has_second_grant(replica);
                    world.holds == 0 && world.replicas.iter().any(early)
                },
            ),
        ]
    }
}

/// Whether node 1 has a grant after another one that ended without a result.
fn has_second_grant(replica: &Replica) -> bool {
    let record = &replica.record;
    holds(record, 1) && record.trip_count == 1 && record.epoch >= 6
}

impl Probes {
    fn start_probe(&self, world: &mut World, node: usize) {
        let now = clock(world, node);
        match self.gate(world, node) {
            Gate::Allow(pass @ CallPermit::Probe { .. }) => {
                let started = world.locals[node].begin(pass, &config(), now);
                // The delivery is limited to two seconds, and by the end of its grant on the node's own
                // clock.
                let CallPermit::Probe { deadline, .. } = pass else { return };
                let left = i64::try_from(deadline.since(now).as_secs()).unwrap().min(2);
                world.under_way.push((node, started, world.second + left));
            }
            Gate::RequestProbe { epoch } => {
                world.locals[node].on_probe_requested(epoch, now);
                world.flight.push((Command::RequestProbe(id(node), epoch), false));
            }
            _ => {}
        }
    }
}

fn finish_probe(world: &mut World, which: usize, well: bool) {
    let (node, started, _) = world.under_way.remove(which);
    let evidence = if well { Evidence::Success } else { Evidence::Failure };
    let call = CallSample { evidence, took: Duration::ZERO, retry_after: None };
    let now = clock(world, node);
    let finished = world.locals[node].finish(started, &call, &config(), now);
    world.answered += u32::from(well);
    if let Some((epoch, outcome)) = finished.probe_outcome
        && world.flight.len() < MAX_IN_FLIGHT
    {
        world.flight.push((Command::Done(id(node), epoch, outcome), false));
    }
}
