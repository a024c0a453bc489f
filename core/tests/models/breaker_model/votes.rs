//! Votes of three nodes: one has a bad network and sees failures, one sees successes, and one has no traffic.
//! Reports of the first node and the leader's timer may be late or lost, the leader may change, and an
//! operator may reset the breaker, so that reports from an older epoch arrive. Reports of the second node are
//! not lost: the contract relies on proposals being made within the window.

use hub_core::breaker::{BreakerVote, Cause, Counts, Phase, Record, Report, State};
use hub_core::id::NodeId;
use hub_core::invariant;
use stateright::{Model, Property};

use super::machine::{Bug, Command, Entry, Replica, at};

pub(crate) const ONE_BAD_NETWORK: &str = "one node's bad network does not open the breaker for the others";
pub(crate) const OLD_IS_NO_OBJECTION: &str = "a success that is older than the failures is no objection";
pub(crate) const STALE_IS_NOTHING: &str = "a stale epoch changes nothing";
const SOUND: &str = "every record is sound, and all replicas agree";

const NODES: usize = 3;
const BAD: usize = 0;
const HEALTHY: usize = 1;
/// The limits of the exploration; a tick is an eighth of a second.
const LAST_TICK: i64 = 6;
const TICK: i64 = 125;
const MAX_ENTRIES: usize = 7;
const MAX_IN_FLIGHT: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    tick: i64,
    leader: usize,
    log: Vec<Entry>,
    replicas: Vec<Replica>,
    flight: Vec<Command>,
    was_reset: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Tick,
    Elect(usize),
    Commit(usize),
    Lose(usize),
    Apply(usize),
    ReportFailure,
    TakeBack,
    Object,
    Timer,
    Reset,
}

pub(crate) struct Votes {
    mistake: Bug,
    /// Whether the target fails for all nodes: the second node's successes are then older than the failures.
    outage: bool,
}

impl Votes {
    pub(crate) const fn new(bug: Bug) -> Self {
        Self { mistake: bug, outage: false }
    }

    pub(crate) const fn in_outage(bug: Bug) -> Self {
        Self { mistake: bug, outage: true }
    }

    fn must_object(&self, world: &World, node: usize) -> bool {
        !self.outage && must_object(world, node)
    }

    fn append(&self, world: &mut World, command: Command) {
        world.log.push(Entry { now: world.tick * TICK, command });
        self.catch_up(world, world.leader);
    }

    fn catch_up(&self, world: &mut World, node: usize) {
        while let Some(entry) = world.log.get(world.replicas[node].applied) {
            world.replicas[node].apply(entry, NODES, self.mistake, None);
        }
    }

    fn report(world: &World, node: usize, verdict: BreakerVote<u64>, counts: Counts) -> Command {
        let epoch = world.replicas[node].record.epoch;
        let report = Report {
            service: "s0".parse().unwrap(),
            epoch,
            verdict,
            counts,
            success_age_ms: None,
            failure_age_ms: None,
            retry_after_ms: None,
        };
        Command::Report(id(node), report)
    }
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

const fn is_objection(command: &Command) -> bool {
    matches!(command, Command::Report(_, Report { verdict: BreakerVote::Healthy { success: Some(_) }, .. }))
}

/// Whether the votes are being gathered, and whether this node has answered the newest failure report.
fn gathering(record: &Record, node: usize) -> (bool, bool) {
    let Phase::Closed(closed) = &record.phase else { return (false, false) };
    let newest = closed.votes.values().filter_map(|vote| match vote.verdict {
        BreakerVote::Unhealthy { since, .. } => Some(since),
        BreakerVote::Healthy { .. } => None,
    });
    let newest = newest.max();
    let said = closed.votes.get(&id(node)).is_some_and(|vote| match vote.verdict {
        BreakerVote::Unhealthy { .. } => true,
        BreakerVote::Healthy { success } => success >= newest,
    });
    (closed.decide_at.is_some(), said)
}

/// Whether the votes were counted and the breaker stayed closed.
fn dismissed(replica: &Replica) -> bool {
    let (gathers, said) = gathering(&replica.record, BAD);
    said && !gathers
}

/// Whether this is a healthy node that sees a failure report, has not answered it, and has no answer on its
/// way.
fn must_object(world: &World, node: usize) -> bool {
    let record = &world.replicas[node].record;
    let (gathers, said) = gathering(record, node);
    let on_its_way = world.flight.iter().any(
        |command| matches!(command, Command::Report(from, report) if *from == id(node) && report.epoch == record.epoch),
    );
    node == HEALTHY && gathers && !said && !on_its_way
}

impl Model for Votes {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let replicas = vec![Replica::new(Record::default()); NODES];
        vec![World { tick: 0, leader: 1, log: Vec::new(), replicas, flight: Vec::new(), was_reset: false }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        // Time does not pass while something has to be answered within the window: it is answered before the
        // window ends.
        let current = |node: &Replica| node.applied == world.log.len();
        let pending = !self.outage && world.flight.iter().any(is_objection)
            || self.must_object(world, HEALTHY)
            || !self.outage
                && gathering(&world.replicas[world.leader].record, BAD).0
                && !current(&world.replicas[HEALTHY]);
        if world.tick < LAST_TICK && !pending {
            steps.push(Step::Tick);
        }
        for node in 0..NODES {
            if node != world.leader {
                steps.push(Step::Elect(node));
            }
            if !current(&world.replicas[node]) {
                steps.push(Step::Apply(node));
            }
        }
        let room = world.log.len() < MAX_ENTRIES;
        for (at, proposal) in world.flight.iter().enumerate() {
            if !is_objection(proposal) {
                steps.push(Step::Lose(at));
            }
            if room {
                steps.push(Step::Commit(at));
            }
        }
        if world.flight.len() < MAX_IN_FLIGHT {
            if world.replicas[BAD].record.state() == State::Closed {
                steps.push(Step::ReportFailure);
                steps.extend((!self.outage).then_some(Step::TakeBack));
            }
            let old = self.outage && !world.flight.iter().any(is_objection);
            steps.extend((old || self.must_object(world, HEALTHY)).then_some(Step::Object));
        }
        let due = world.replicas[world.leader].record.due_at();
        if room && due.is_some_and(|due| due <= at(world.tick * TICK)) {
            steps.push(Step::Timer);
        }
        steps.extend((room && !world.was_reset && !self.outage).then_some(Step::Reset));
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = before.clone();
        match step {
            Step::Tick => world.tick += 1,
            Step::Elect(node) => {
                world.leader = node;
                self.catch_up(&mut world, node);
            }
            Step::Commit(at) => {
                let command = world.flight.remove(at);
                self.append(&mut world, command);
            }
            Step::Lose(at) => drop(world.flight.remove(at)),
            Step::Apply(node) => self.catch_up(&mut world, node),
            Step::ReportFailure => {
                let counts = Counts { calls: 3, failures: 3, slow: 0, consecutive: 3 };
                let stand = BreakerVote::Unhealthy { cause: Cause::Consecutive, since: 50 };
                let command = Self::report(&world, BAD, stand, counts);
                if !world.flight.contains(&command) {
                    world.flight.push(command);
                }
            }
            Step::TakeBack => {
                let said = gathering(&world.replicas[BAD].record, BAD).1;
                let stand = BreakerVote::Healthy { success: None };
                let command = Self::report(&world, BAD, stand, Counts::default());
                if said && !world.flight.contains(&command) {
                    world.flight.push(command);
                }
            }
            Step::Object => {
                let counts = Counts { calls: 9, ..Counts::default() };
                let stand = BreakerVote::Healthy { success: Some(if self.outage { 10_000 } else { 0 }) };
                world.flight.push(Self::report(&world, HEALTHY, stand, counts));
            }
            Step::Timer => {
                let epoch = world.replicas[world.leader].record.epoch;
                self.append(&mut world, Command::Advance(epoch));
            }
            Step::Reset => {
                world.was_reset = true;
                self.append(&mut world, Command::Reset);
            }
        }
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_BAD_NETWORK, |model: &Self, world: &World| {
                model.outage || world.replicas.iter().all(|replica| replica.record.trip_count == 0)
            }),
            Property::always(OLD_IS_NO_OBJECTION, |model: &Self, world: &World| {
                !model.outage || !world.replicas.iter().any(dismissed)
            }),
            Property::always(STALE_IS_NOTHING, |_, world: &World| {
                world.replicas.iter().all(|replica| !replica.seen.stale_moved)
            }),
            Property::always(SOUND, |_, world: &World| {
                let sound =
                    |replica: &Replica| invariant::breaker(&replica.record, at(replica.clock)).is_ok();
                let same = |one: &Replica| {
                    let equal = |other: &Replica| one.applied != other.applied || one.record == other.record;
                    world.replicas.iter().all(equal)
                };
                world.replicas.iter().all(|replica| sound(replica) && same(replica))
            }),
            Property::sometimes(
                "the accusation is dismissed, or in an outage opens",
                |model: &Self, world: &World| {
                    let opened = |replica: &Replica| replica.record.state() == State::Open;
                    world
                        .replicas
                        .iter()
                        .any(|replica| if model.outage { opened(replica) } else { dismissed(replica) })
                },
            ),
        ]
    }
}
