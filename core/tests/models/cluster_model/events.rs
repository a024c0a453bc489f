//! What happens to the machines, chosen from a seed, and what must hold afterwards.

use std::collections::BTreeSet;

use super::model::World;
use super::raft::{Entry, Folder};

/// A rule that is broken on purpose, to check that this is noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// All rules hold.
    None,
    /// A node with an older copy of its folder votes at once.
    OldCopiesVote,
    /// Only a leader answers a node that has started, and only with what the node has acknowledged in its
    /// term.
    OnlyThisTermCounts,
    /// Only a leader answers a node that has started.
    OnlyLeadersAnswer,
    /// Nodes answer with their commit index, although it lags behind what the last leader has committed.
    OnlyTheCommitIndexCounts,
    /// A newcomer always becomes an additional voter, even if it replaces a dead one.
    NewcomersAdd,
    /// Members do not tell a node that they miss it.
    NobodyInvites,
}

/// What can happen to a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Its node runs, and its link works.
    Start,
    Stop,
    Cut,
    Stall,
    Lag,
    Empty,
    Copy,
    Restore,
    Move,
    Swap,
    SetClock,
}

/// The events that a sequence is made of. One that is named twice is twice as likely.
pub(crate) type EventMix = &'static [Event];

/// All events.
pub(crate) const EVERYTHING: EventMix = {
    use Event::{Copy, Cut, Empty, Lag, Move, Restore, SetClock, Stall, Start, Stop, Swap};
    &[Start, Start, Stop, Cut, Stall, Lag, Empty, Copy, Restore, Restore, Move, Swap, SetClock]
};

/// Elections, lagging nodes and old copies. Among all events, they rarely come together.
pub(crate) const ELECTIONS: EventMix = {
    use Event::{Copy, Lag, Restore, Stall, Start, Stop};
    &[Start, Start, Stop, Stall, Lag, Copy, Restore, Restore]
};

/// Events in one sequence.
const EVENTS: usize = 24;
/// Ticks allowed until everything works again.
const RECOVERY_TICKS: usize = 160;

/// How far a wrong clock can be off, in milliseconds.
const CLOCK_OFFSETS: [i64; 4] = [3_600_000, 86_400_000, 30 * 86_400_000, -86_400_000];

/// Repeatable randomness (xorshift).
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33).unwrap_or(0) % bound
    }
}

/// Plays one sequence. `Err` tells which promise was broken.
pub(crate) fn play(nodes: usize, mix: EventMix, seed: u64, bug: Bug) -> Result<(), String> {
    let mut rng = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    // The founder's clock may run ahead until all nodes are there.
    let mut world = bootstrap(nodes, [0, CLOCK_OFFSETS[1], CLOCK_OFFSETS[2]][rng.below(3)], bug)?;
    let mut story = Vec::new();
    for _ in 0..EVENTS {
        // A clock does not stay wrong for long, so that it hides no other problems.
        if rng.below(2) == 0 {
            world.machines.iter_mut().for_each(|machine| machine.off = 0);
        }
        let event = mix[rng.below(mix.len())];
        let at = rng.below(nodes);
        let other = rng.below(nodes);
        if apply_event(&mut world, event, at, other) {
            story.push(format!("tick {}: {event:?} {at} ({other})", world.tick));
        }
        // Often, the next event comes before a node has caught up.
        let ticks = if rng.below(3) == 0 { rng.below(2) } else { rng.below(12) };
        wait(&mut world, ticks).map_err(|wrong| format!("{wrong}, after {story:?}"))?;
    }
    recover(&mut world).map_err(|wrong| format!("{wrong}, after {story:?}"))
}

/// A cluster that writes. `off` is how far the founder's clock is off while the cluster forms.
pub(crate) fn bootstrap(nodes: usize, off: i64, bug: Bug) -> Result<World, String> {
    let mut world = World::new(nodes, bug);
    for at in 0..nodes {
        world.wipe(at);
        world.start(at);
    }
    world.machines[0].off = off;
    world.restart(0);
    check_healthy(&mut world, nodes, "forming")?;
    world.machines[0].off = 0;
    Ok(world)
}

pub(crate) fn wait(world: &mut World, ticks: usize) -> Result<(), String> {
    (0..ticks).try_for_each(|_| world.tick())
}

/// Ends all faults, and checks that nothing is lost.
pub(crate) fn recover(world: &mut World) -> Result<(), String> {
    let nodes = world.machines.len();
    for at in 0..nodes {
        world.machines[at].off = 0;
        apply_event(world, Event::Start, at, at);
    }
    check_healthy(world, nodes, "recovery")
}

/// Whether a machine's node does its part: it votes in the cluster that has the leader, and has all committed
/// entries.
fn is_healthy(world: &World, at: usize) -> bool {
    let Some(leader) = world.leader().and_then(|leader| world.machines[leader].folder.as_ref()) else {
        return false;
    };
    let machine = &world.machines[at];
    let whole = machine.folder.as_ref().is_some_and(|folder| {
        let (_, voters, _, committed) = leader.group();
        let votes = committed && voters.contains(&folder.id);
        folder.cluster == leader.cluster
            && votes
            && !folder.holds_its_vote()
            && folder.log.len() >= leader.committed
    });
    whole && !machine.lags && world.is_reachable(at)
}

/// Decides which events may happen to a machine now.
struct FaultBudget {
    /// Whether more than half of the nodes are well without it.
    few: bool,
    /// Whether all nodes have a folder with which they vote, and the right time: it is then safe to stop any
    /// of them.
    whole: bool,
    /// Whether a majority of the nodes answers without it, and one of them has all committed entries.
    /// Otherwise, nobody could tell it that its copy is old.
    witnessed: bool,
    /// Whether another node waits for an entry that only this one has. If it is lost, nobody can tell whether
    /// it was acknowledged, so the cluster rightly stops.
    awaited: bool,
    /// Whether all nodes are well.
    all_healthy: bool,
    /// Whether the cluster knows the node at its present address: an empty folder elsewhere rightly founds a
    /// new cluster.
    known: bool,
    /// Whether it has a folder.
    full: bool,
}

impl FaultBudget {
    fn new(world: &World, at: usize, nodes: usize) -> Self {
        let mut unwell: BTreeSet<usize> =
            (0..nodes).filter(|at| !is_healthy(world, *at) || world.machines[*at].off != 0).collect();
        let all_healthy = unwell.is_empty();
        unwell.insert(at);
        let votes = |at: usize| {
            let folder = world.machines[at].folder.as_ref();
            let right = world.machines[at].off == 0;
            right && folder.is_some_and(|folder| folder.group().1.contains(&folder.id))
        };
        let known = world.is_known(at) && !world.machines[at].cut;
        let full = world.machines[at].folder.is_some();
        let others: Vec<usize> =
            (0..nodes).filter(|other| *other != at && world.is_reachable(*other)).collect();
        let witnessed = !world.machines[at].cut
            && others.len() * 2 > nodes
            && others.iter().any(|other| world.is_complete(*other));
        let folders = || (0..nodes).filter(|other| *other != at).filter_map(|other| world.folder(other));
        let awaited = folders().map(|folder| folder.hold).max() > Some(folders().map(Folder::end).max());
        Self {
            few: unwell.len() * 2 < nodes,
            whole: (0..nodes).all(votes),
            witnessed,
            awaited,
            all_healthy,
            known,
            full,
        }
    }
}

/// Lets an event happen to the machine `at`. Returns `false` if it is not allowed now.
pub(crate) fn apply_event(world: &mut World, event: Event, at: usize, other: usize) -> bool {
    let FaultBudget { few, whole, witnessed, awaited, all_healthy, known, full } =
        FaultBudget::new(world, at, world.machines.len());
    let machine = &mut world.machines[at];
    match event {
        Event::Start => {
            machine.cut = false;
            machine.lags = false;
            machine.process.iter_mut().for_each(|process| process.stalled = false);
            world.start(at);
        }
        Event::Stop if few || whole => machine.process = None,
        Event::Cut if full && (few || whole) => machine.cut = true,
        Event::Stall if full && (few || whole) => {
            machine.process.iter_mut().for_each(|process| process.stalled = true);
        }
        Event::Lag if full && (few || whole) => machine.lags = true,
        Event::Empty if few && known => {
            world.wipe(at);
            world.restart(at);
        }
        Event::Copy => machine.copy = machine.folder.clone(),
        Event::Restore if (few || whole) && witnessed && !awaited && machine.copy.is_some() => {
            machine.folder = machine.copy.clone();
            world.restart(at);
        }
        Event::Move if full && (few || whole) => {
            world.machines[at].address = format!("a{}:1", world.next_id());
            world.restart(at);
        }
        Event::Swap if at != other && all_healthy => {
            let address = std::mem::take(&mut world.machines[other].address);
            world.machines[other].address = std::mem::replace(&mut world.machines[at].address, address);
            world.restart(other);
            world.restart(at);
        }
        Event::SetClock if few => {
            machine.off = if machine.off == 0 { CLOCK_OFFSETS[other % CLOCK_OFFSETS.len()] } else { 0 }
        }
        _ => return false,
    }
    true
}

/// Checks that there is one cluster that keeps every promise and can write.
fn check_healthy(world: &mut World, nodes: usize, during: &str) -> Result<(), String> {
    let mut before = world.promised.len();
    for tick in 0..RECOVERY_TICKS {
        world.tick()?;
        let well = (0..nodes).all(|at| is_healthy(world, at));
        if !well || tick == 0 {
            before = world.promised.len();
        } else if world.promised.len() > before {
            return check_no_loss(world);
        }
    }
    let unwell: Vec<usize> = (0..nodes).filter(|at| !is_healthy(world, *at)).collect();
    Err(format!(
        "{during}: machines {unwell:?} are not part of one cluster that writes: {}",
        world.describe()
    ))
}

fn check_no_loss(world: &World) -> Result<(), String> {
    let leader = world
        .leader()
        .and_then(|leader| world.machines[leader].folder.as_ref())
        .ok_or("there is no leader")?;
    let kept: BTreeSet<u64> = leader.log.iter().filter_map(Entry::number).collect();
    match world.promised.iter().find(|number| !kept.contains(number)) {
        Some(number) => Err(format!("write {number} was acknowledged and is lost")),
        None => Ok(()),
    }
}
