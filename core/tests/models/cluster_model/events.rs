//! What happens to the machines, chosen from a seed, and what must hold afterwards.

use std::collections::BTreeSet;

use super::model::World;

/// A rule that is broken on purpose, to check that this is noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    /// All rules hold.
    None,
    /// A node with an older copy of its folder votes at once.
    OldCopiesVote,
    /// A newcomer always becomes an additional voter, even if it replaces a dead one.
    NewcomersAdd,
    /// Members do not tell a node that they miss it.
    NobodyInvites,
}

/// Events in one sequence.
const EVENTS: usize = 24;
/// Ticks allowed until everything works again.
const RECOVERY: usize = 160;

/// How far a wrong clock can be off, in milliseconds.
const OFF: [i64; 4] = [3_600_000, 86_400_000, 30 * 86_400_000, -86_400_000];

/// Repeatable randomness (xorshift).
struct Chance(u64);

impl Chance {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33).unwrap_or(0) % bound
    }
}

/// Plays one sequence. `Err` tells which promise was broken.
pub(crate) fn play(nodes: usize, seed: u64, mistake: Mistake) -> Result<(), String> {
    let mut chance = Chance(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    let mut world = World::new(nodes, mistake);
    for at in 0..nodes {
        world.empty(at);
        world.start(at);
    }
    // The founder's clock may run ahead until all nodes are there.
    world.machines[0].off = [0, OFF[1], OFF[2]][chance.below(3)];
    world.restart(0);
    all_well(&mut world, nodes, "forming")?;
    world.machines[0].off = 0;
    let mut story = Vec::new();
    for _ in 0..EVENTS {
        let event =
            happen(&mut world, &mut chance, nodes).map_err(|wrong| format!("{wrong}, after {story:?}"))?;
        story.extend(event);
        for _ in 0..chance.below(12) {
            world.pass().map_err(|wrong| format!("{wrong}, after {story:?}"))?;
        }
    }
    for at in 0..nodes {
        (world.machines[at].cut, world.machines[at].off) = (false, 0);
        world.start(at);
    }
    all_well(&mut world, nodes, "recovery").map_err(|wrong| format!("{wrong}, after {story:?}"))
}

/// Whether a machine's node does its part: it votes in the cluster that has the leader, and has all committed entries.
fn is_well(world: &World, at: usize) -> bool {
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
    whole && !machine.cut && machine.process.is_some()
}

/// Decides which events may happen to a machine now.
struct Room {
    /// Whether more than half of the nodes are well without it.
    few: bool,
    /// Whether all nodes have a folder with which they vote, and the right time: it is then safe to stop any of them.
    whole: bool,
    /// Whether the others can elect a leader, which goes on and remembers what this node had.
    led: bool,
    /// Whether all nodes are well.
    well: bool,
    /// Whether the cluster knows the node at its present address: an empty folder elsewhere rightly founds a new cluster.
    known: bool,
    /// Whether it has a folder.
    full: bool,
}

impl Room {
    fn of(world: &World, at: usize, nodes: usize) -> Self {
        let mut unwell: BTreeSet<usize> =
            (0..nodes).filter(|at| !is_well(world, *at) || world.machines[*at].off != 0).collect();
        let well = unwell.is_empty();
        unwell.insert(at);
        let votes = |at: usize| {
            let folder = world.machines[at].folder.as_ref();
            let right = world.machines[at].off == 0;
            right && folder.is_some_and(|folder| folder.group().1.contains(&folder.id))
        };
        let known = world.is_known(at) && !world.machines[at].cut;
        let full = world.machines[at].folder.is_some();
        let others = world.machines.iter().enumerate().filter(|(other, _)| *other != at);
        let led = others.filter(|(_, other)| !other.cut && other.process.is_some()).count() * 2 > nodes;
        Self { few: unwell.len() * 2 < nodes, whole: (0..nodes).all(votes), led, well, known, full }
    }
}

/// One event, if it is allowed now.
fn happen(world: &mut World, chance: &mut Chance, nodes: usize) -> Result<Option<String>, String> {
    let (kind, at, other) = (chance.below(10), chance.below(nodes), chance.below(nodes));
    // A clock does not stay wrong for long, so that it hides no other problems.
    if chance.below(2) == 0 {
        world.machines.iter_mut().for_each(|machine| machine.off = 0);
    }
    // Sequences that are harder than the promise allows reveal a mistake sooner.
    let planted = world.mistake != Mistake::None;
    let Room { few, whole, led, well, known, full } = Room::of(world, at, nodes);
    let event = match kind {
        0 => {
            world.machines[at].cut = false;
            "start"
        }
        1 if few || whole => {
            world.machines[at].process = None;
            return Ok(Some(format!("stop {at}")));
        }
        2 if full && (few || whole) => {
            world.machines[at].cut = true;
            return Ok(Some(format!("cut {at}")));
        }
        3 if few && known => {
            world.empty(at);
            "empty"
        }
        4 => {
            world.machines[at].copy = world.machines[at].folder.clone();
            return Ok(Some(format!("copy {at}")));
        }
        5 | 6 if (few || whole && (led || planted)) && known && world.machines[at].copy.is_some() => {
            world.machines[at].folder = world.machines[at].copy.clone();
            "restore"
        }
        7 if full && (few || whole) => {
            world.machines[at].address = format!("a{}:1", world.fresh());
            "move"
        }
        8 if at != other && well => {
            let address = std::mem::take(&mut world.machines[other].address);
            world.machines[other].address = std::mem::replace(&mut world.machines[at].address, address);
            world.restart(other);
            "swap"
        }
        9 if few => {
            let off = &mut world.machines[at].off;
            *off = if *off == 0 { OFF[other % OFF.len()] } else { 0 };
            return Ok(Some(format!("set the clock of {at} to {off} ms")));
        }
        _ => return Ok(None),
    };
    if event != "start" {
        world.machines[at].process = None;
    }
    world.start(at);
    // Wait until a leader has heard of the node: nobody else can tell that its copy is old.
    for _ in 0..8 {
        if event == "restore" && !world.has_asked(at) {
            world.pass()?;
        }
    }
    Ok(Some(format!("{event} {at} ({other})")))
}

/// Checks that there is one cluster that keeps every promise and can write.
fn all_well(world: &mut World, nodes: usize, during: &str) -> Result<(), String> {
    let mut before = world.promised.len();
    for tick in 0..RECOVERY {
        world.pass()?;
        let well = (0..nodes).all(|at| is_well(world, at));
        if !well || tick == 0 {
            before = world.promised.len();
        } else if world.promised.len() > before {
            return nothing_is_lost(world);
        }
    }
    let unwell: Vec<usize> = (0..nodes).filter(|at| !is_well(world, *at)).collect();
    Err(format!(
        "{during}: machines {unwell:?} are not part of one cluster that writes: {}",
        world.describe()
    ))
}

fn nothing_is_lost(world: &World) -> Result<(), String> {
    let leader = world
        .leader()
        .and_then(|leader| world.machines[leader].folder.as_ref())
        .ok_or("there is no leader")?;
    let kept: BTreeSet<u64> = leader.log.iter().filter_map(super::raft::Entry::number).collect();
    match world.promised.iter().find(|number| !kept.contains(number)) {
        Some(number) => Err(format!("write {number} was acknowledged and is lost")),
        None => Ok(()),
    }
}
