//! Machines with their folders and processes, and what they do in each tick of half a second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::membership::bootstrap::{
    BootstrapMode, BootstrapState as Seeking, BootstrapStep, Invitation, next_step as seek,
};
use hub_core::membership::voters::{
    AddressView, CatchUpTracker, MembershipChange, MembershipView, next_change, superseded,
};
use hub_core::time::LeaderClock;

use super::clocks::LastWrite;
use super::events::Bug;
use super::raft::{Entry, Folder, LogEnd, Payload, Vote};

/// One tick.
pub(crate) const TICK: Duration = Duration::from_millis(500);
/// Ticks after which a silent node may be replaced.
const REPLACE_AFTER_TICKS: u64 = 20;
/// Ticks without a leader after which another one is elected.
const ELECTION_TIMEOUT_TICKS: u64 = 2;

/// A machine.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) address: String,
    pub(crate) folder: Option<Folder>,
    /// An earlier copy of the folder.
    pub(crate) copy: Option<Folder>,
    pub(crate) process: Option<Process>,
    /// Whether it is cut off from all other machines.
    pub(crate) cut: bool,
    /// Whether its link is so slow that heartbeats and votes arrive, but no entries.
    pub(crate) lags: bool,
    /// Whether its settings name the others; those of the first machine do not.
    pub(crate) joins: bool,
    /// How far its clock is off, in milliseconds.
    pub(crate) off: i64,
    incarnation: u64,
}

/// A running node.
#[derive(Default)]
pub(crate) struct Process {
    listened: u32,
    /// The nodes that have told it how far its log must reach.
    pub(crate) answered: BTreeSet<u64>,
    /// Whether it is frozen: it does nothing and answers nobody, but keeps its memory.
    pub(crate) stalled: bool,
    /// The end of the committed log, as leaders have reported it.
    pub(crate) heard_commit: LogEnd,
    pub(crate) leads: bool,
    heard: u64,
    /// Addresses that other nodes have announced.
    pub(crate) announced: BTreeMap<u64, String>,
    /// On the leader: what followers have acknowledged, since when nodes have been silent, and which have
    /// caught up.
    pub(crate) acknowledged: BTreeMap<u64, LogEnd>,
    silent: BTreeMap<u64, u64>,
    steady: CatchUpTracker,
    /// Whether another cluster has claimed its place.
    closed: bool,
    pub(crate) clock: Option<LeaderClock>,
    /// Whether it leads, has led, or has compared its clock with another one.
    pub(crate) settled: bool,
}

/// All machines.
pub(crate) struct World {
    pub(crate) machines: Vec<Machine>,
    pub(crate) mistake: Bug,
    pub(crate) tick: u64,
    next: u64,
    pub(crate) seen: Option<LastWrite>,
    /// Writes that were acknowledged to clients.
    pub(crate) promised: Vec<u64>,
    /// The entries that each cluster has committed.
    committed: BTreeMap<u64, Vec<Entry>>,
}

impl World {
    pub(crate) fn new(nodes: usize, bug: Bug) -> Self {
        let machine =
            |at: usize| Machine { address: format!("a{at}:1"), joins: at > 0, ..Machine::default() };
        let machines = (0..nodes).map(machine).collect();
        let promised = Vec::new();
        let committed = BTreeMap::new();
        Self { machines, mistake: bug, tick: 0, next: 100, seen: None, promised, committed }
    }

    /// A number that was never used.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    pub(crate) fn start(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if machine.process.is_none() {
            machine.process = Some(Process { heard: self.tick, ..Process::default() });
            self.init_clock(at);
            // A node asks before it takes part.
            self.exchange_addresses(at);
            self.query_required_position(at);
        }
    }

    pub(crate) fn restart(&mut self, at: usize) {
        self.machines[at].process = None;
        self.start(at);
    }

    pub(crate) fn wipe(&mut self, at: usize) {
        let incarnation = self.next_id();
        let machine = &mut self.machines[at];
        (machine.folder, machine.copy, machine.incarnation) = (None, None, incarnation);
    }

    /// The latest leader. A stalled one may not know that it has been replaced.
    pub(crate) fn leader(&self) -> Option<usize> {
        (0..self.machines.len())
            .filter(|at| self.process(*at).is_some_and(|process| process.leads && !process.closed))
            .max_by_key(|at| self.folder(*at).map(|folder| folder.vote))
    }

    /// Describes every machine, to help find a mistake.
    pub(crate) fn describe(&self) -> String {
        let one = |(at, machine): (usize, &Machine)| {
            let folder = machine.folder.as_ref().map(|folder| {
                let (nodes, voters, ..) = folder.group();
                (
                    folder.cluster,
                    folder.id,
                    folder.end(),
                    folder.committed,
                    folder.hold,
                    folder.members(),
                    nodes,
                    voters,
                )
            });
            let process =
                machine.process.as_ref().map(|process| (process.leads, process.closed, &process.announced));
            format!("\n{at} at {}: {folder:?} {process:?}", machine.address)
        };
        self.machines.iter().enumerate().map(one).collect()
    }

    pub(crate) fn process(&self, at: usize) -> Option<&Process> {
        self.machines[at].process.as_ref()
    }

    pub(crate) fn folder(&self, at: usize) -> Option<&Folder> {
        self.machines[at].folder.as_ref()
    }

    /// Whether the machine's node runs, and others can reach it.
    pub(crate) fn is_reachable(&self, at: usize) -> bool {
        !self.machines[at].cut && self.process(at).is_some_and(|process| !process.stalled)
    }

    /// Whether the machine's folder has all entries that its cluster has committed.
    pub(crate) fn is_complete(&self, at: usize) -> bool {
        self.folder(at).is_some_and(|folder| {
            self.committed.get(&folder.cluster).is_none_or(|committed| folder.log.starts_with(committed))
        })
    }

    /// Whether the cluster knows this machine's node at its present address.
    pub(crate) fn is_known(&self, at: usize) -> bool {
        let id = self.folder(at).map(|folder| folder.id);
        let leader = self.leader().filter(|leader| *leader != at);
        leader.zip(id).is_some_and(|(leader, id)| {
            self.address_of(leader, id).as_ref() == Some(&self.machines[at].address)
        })
    }

    /// The machine that answers at an address.
    fn at(&self, from: usize, address: &str) -> Option<usize> {
        let there = self
            .machines
            .iter()
            .position(|machine| machine.address == address && machine.process.is_some())?;
        (there != from && self.is_reachable(from) && self.is_reachable(there)).then_some(there)
    }

    /// Where a node believes another node to be.
    fn address_of(&self, from: usize, id: u64) -> Option<String> {
        let said = self.process(from)?.announced.get(&id).cloned();
        let folder = self.folder(from)?;
        let member = || folder.members().get(&id).map(|(_, address)| address.clone());
        said.or_else(member).or_else(|| folder.group().0.get(&id).cloned())
    }

    /// The machine on which a node of the same cluster answers.
    pub(crate) fn reach(&self, from: usize, id: u64) -> Option<usize> {
        let there = self.at(from, &self.address_of(from, id)?)?;
        let own = self.folder(from)?;
        let other = self.folder(there)?;
        (other.cluster == own.cluster && other.id == id).then_some(there)
    }

    /// One tick: every machine does what it has to do.
    pub(crate) fn tick(&mut self) -> Result<(), String> {
        self.tick += 1;
        for at in 0..self.machines.len() {
            if self.process(at).is_none_or(|process| process.stalled) {
                continue;
            }
            if self.machines[at].folder.is_none() {
                self.bootstrap(at)?;
            } else {
                self.run_member(at)?;
            }
        }
        Ok(())
    }

    fn bootstrap(&mut self, at: usize) -> Result<(), String> {
        let others = |world: &Self| {
            let all = world.machines.iter().enumerate().filter(|(other, _)| *other != at);
            all.map(|(_, machine)| machine.address.clone()).collect::<Vec<_>>()
        };
        if self.machines[at].joins {
            return self.join(at, &others(self));
        }
        let Some(process) = self.machines[at].process.as_mut() else { return Ok(()) };
        process.listened += 1;
        let facts = Seeking {
            mode: BootstrapMode::Init(TICK * 4),
            name: String::new(),
            elapsed: TICK * process.listened,
            invitation: if self.mistake == Bug::NobodyInvites { None } else { self.invitation(at) },
            peers: Vec::new(),
            promised: 0,
        };
        match seek(&facts) {
            BootstrapStep::Join(peers) => self.join(at, &peers),
            BootstrapStep::InitCluster => {
                let cluster = self.next_id();
                let incarnation = self.machines[at].incarnation;
                let mut folder = Folder::new(cluster, 1);
                let address = self.machines[at].address.clone();
                let nodes = BTreeMap::from([(1, address.clone())]);
                let group = Payload::Group { nodes, voters: [1].into(), before: BTreeSet::new() };
                let time = self.now(at);
                for what in [group, Payload::Admit { id: 1, incarnation, address }] {
                    folder.log.push(Entry { vote: (0, 1), time, what });
                }
                self.machines[at].folder = Some(folder);
                Ok(())
            }
            BootstrapStep::RequestPromises(_) | BootstrapStep::Wait(_) => Ok(()),
        }
    }

    /// Members call every address that they know.
    fn invitation(&self, at: usize) -> Option<Invitation> {
        let address = &self.machines[at].address;
        (0..self.machines.len()).find_map(|other| {
            self.at(other, address).filter(|there| *there == at)?;
            let members = self.folder(other)?.members();
            let missed = members.keys().find(|id| self.address_of(other, **id).as_ref() == Some(address))?;
            let peers = members.keys().filter_map(|id| self.address_of(other, *id));
            let peers =
                peers.filter(|peer| peer != address).chain([self.machines[other].address.clone()]).collect();
            Some(Invitation { name: String::new(), node: NodeId(*missed), peers })
        })
    }

    fn join(&mut self, at: usize, peers: &[String]) -> Result<(), String> {
        let incarnation = self.machines[at].incarnation;
        let address = self.machines[at].address.clone();
        let asked = peers.iter().filter_map(|peer| self.at(at, peer));
        let leads =
            |there: usize| self.process(there).is_some_and(|process| process.leads && !process.closed);
        let leader = asked.filter_map(|there| {
            let leader = self.folder(there)?.vote.1;
            if leads(there) { Some(there) } else { self.reach(there, leader).filter(|leader| leads(*leader)) }
        });
        let Some(leader) = leader.into_iter().next() else { return Ok(()) };
        let Some(folder) = self.machines[leader].folder.as_ref() else { return Ok(()) };
        let known = folder.log.iter().find_map(|entry| match &entry.what {
            Payload::Admit { id, incarnation: known, .. } if *known == incarnation => Some(*id),
            _ => None,
        });
        let id = known.unwrap_or(self.next + 1);
        if known.is_none() {
            self.next_id();
            self.write(leader, Payload::Admit { id, incarnation, address });
        }
        self.replicate(leader)?;
        let admitted = self
            .folder(leader)
            .filter(|folder| folder.members().contains_key(&id))
            .map(|folder| folder.cluster);
        if let Some(cluster) = admitted {
            self.machines[at].folder = Some(Folder::new(cluster, id));
        }
        Ok(())
    }

    fn write(&mut self, at: usize, what: Payload) {
        let time = self.now(at);
        if let Some(folder) = self.machines[at].folder.as_mut() {
            let vote = folder.vote;
            folder.log.push(Entry { vote, time, what });
        }
    }

    fn run_member(&mut self, at: usize) -> Result<(), String> {
        self.exchange_addresses(at);
        self.sync_clock(at);
        self.query_required_position(at);
        self.yield_to_others(at);
        let Some(process) = self.process(at) else { return Ok(()) };
        if process.leads {
            self.replicate(at)?;
            self.serve(at)?;
            self.reconcile_members(at);
        } else if self.tick > process.heard + ELECTION_TIMEOUT_TICKS {
            self.campaign(at)?;
        }
        Ok(())
    }

    /// Nodes of one cluster that can reach each other announce their addresses, whether they found each other
    /// through their settings or already knew each other.
    fn exchange_addresses(&mut self, at: usize) {
        let Some((cluster, id)) = self.folder(at).map(|folder| (folder.cluster, folder.id)) else { return };
        let address = self.machines[at].address.clone();
        for other in 0..self.machines.len() {
            let there = self.machines[other].address.clone();
            let Some(other) = self.at(at, &there) else { continue };
            let Some(theirs) =
                self.folder(other).filter(|folder| folder.cluster == cluster).map(|folder| folder.id)
            else {
                continue;
            };
            if let Some(process) = self.machines[other].process.as_mut() {
                process.announced.insert(id, address.clone());
            }
            if let Some(process) = self.machines[at].process.as_mut() {
                process.announced.insert(theirs, there);
            }
        }
    }

    /// A founder that is alone yields to a cluster that misses a member at this address.
    fn yield_to_others(&mut self, at: usize) {
        let Some(folder) = self.folder(at) else { return };
        let alone = folder.group().1 == BTreeSet::from([folder.id]);
        let cluster = folder.cluster;
        let claimed = alone
            && (0..self.machines.len()).any(|other| {
                let theirs = self.folder(other).filter(|theirs| theirs.cluster != cluster);
                let misses = |theirs: &Folder| {
                    theirs
                        .members()
                        .keys()
                        .any(|id| self.address_of(other, *id).as_ref() == Some(&self.machines[at].address))
                };
                theirs.is_some_and(misses) && self.at(other, &self.machines[at].address) == Some(at)
            });
        if claimed && let Some(process) = self.machines[at].process.as_mut() {
            process.closed = true;
        }
    }

    fn campaign(&mut self, at: usize) -> Result<(), String> {
        let Some(folder) = self.folder(at) else { return Ok(()) };
        let (_, voters, before, _) = folder.group();
        if folder.holds_its_vote() || !voters.contains(&folder.id) {
            return Ok(());
        }
        let id = folder.id;
        let end = folder.end();
        let mut newest: Vote = folder.vote;
        let mut granted = vec![(id, at)];
        for voter in voters.union(&before).filter(|voter| **voter != id) {
            let Some(there) = self.reach(at, *voter) else { continue };
            let (Some(theirs), Some(process)) = (self.folder(there), self.process(there)) else { continue };
            newest = newest.max(theirs.vote);
            let content = !process.leads && self.tick > process.heard + ELECTION_TIMEOUT_TICKS;
            if content && theirs.end().max(theirs.hold.unwrap_or_default()) <= end {
                granted.push((*voter, there));
            }
        }
        if !folder.is_quorum(&granted.iter().map(|(voter, _)| *voter).collect()) {
            return Ok(());
        }
        for (_, there) in granted {
            if let Some(folder) = self.machines[there].folder.as_mut() {
                folder.vote = (newest.0 + 1, id);
            }
        }
        if let Some(process) = self.machines[at].process.as_mut() {
            let heard = self.tick;
            let announced = std::mem::take(&mut process.announced);
            let closed = process.closed;
            let clock = process.clock.take();
            let settled = process.settled;
            let answered = std::mem::take(&mut process.answered);
            *process = Process {
                leads: true,
                heard,
                announced,
                answered,
                closed,
                clock,
                settled,
                ..Process::default()
            };
        }
        self.init_clock(at);
        if !self.is_complete(at) {
            return Err(format!("node {id} leads without an entry that was committed"));
        }
        self.write(at, Payload::Blank);
        self.replicate(at)
    }

    /// Sends the log to all nodes, and counts which of them have it.
    fn replicate(&mut self, at: usize) -> Result<(), String> {
        let Some(leader) = self.machines[at].folder.take() else { return Ok(()) };
        let (nodes, ..) = leader.group();
        self.machines[at].folder = Some(leader.clone());
        let mut reached = BTreeMap::from([(leader.id, at)]);
        reached.extend(nodes.keys().filter_map(|id| Some((*id, self.reach(at, *id)?))));
        let mut whole = BTreeSet::from([leader.id]);
        for (id, there) in reached.iter().filter(|(_, there)| **there != at) {
            let Some(mut follower) = self.machines[*there].folder.take() else { continue };
            let accepts = follower.accepts(leader.vote);
            let takes_entries = accepts && !self.machines[*there].lags;
            if takes_entries {
                follower.follow(&leader)?;
                if follower.end() == leader.end() {
                    whole.insert(*id);
                }
            }
            if let Some(process) = self.machines[at].process.as_mut() {
                process.leads &= follower.vote <= leader.vote;
                if takes_entries {
                    process.acknowledged.insert(*id, follower.end());
                }
            }
            if accepts && let Some(process) = self.machines[*there].process.as_mut() {
                follower.vote = leader.vote;
                process.heard = self.tick;
                process.leads = false;
                process.heard_commit = process.heard_commit.max(leader.commit_end());
            }
            self.machines[*there].folder = Some(follower);
        }
        let tick = self.tick;
        let decided = leader.is_quorum(&whole);
        let Some(process) = self.machines[at].process.as_mut() else { return Ok(()) };
        process.silent.retain(|id, _| nodes.contains_key(id) && !reached.contains_key(id));
        for id in nodes.keys().filter(|id| !reached.contains_key(id)) {
            process.silent.entry(*id).or_insert(tick);
        }
        process.heard = tick;
        if !leader.is_quorum(&reached.keys().copied().collect()) {
            process.leads = false;
        }
        if decided
            && process.leads
            && let Some(folder) = self.machines[at].folder.as_mut()
        {
            folder.committed = folder.log.len();
            let known = self.committed.entry(folder.cluster).or_default();
            known.extend_from_slice(&folder.log[known.len().min(folder.log.len())..]);
        }
        Ok(())
    }

    /// A client writes.
    fn serve(&mut self, at: usize) -> Result<(), String> {
        if self.process(at).is_none_or(|process| !process.leads || process.closed) {
            return Ok(());
        }
        let number = self.next_id();
        self.write(at, Payload::Write(number));
        self.replicate(at)?;
        let done = self.folder(at).is_some_and(|folder| folder.committed == folder.log.len());
        if done && self.process(at).is_some_and(|process| process.leads) {
            self.promised.push(number);
            let written = self.folder(at).and_then(|folder| Some((folder.cluster, folder.log.last()?.time)));
            if let Some((cluster, time)) = written {
                self.check_time(cluster, time)?;
            }
        }
        Ok(())
    }

    /// The nodes that may be replaced, and how long each has been silent.
    fn long_silent(&self, leader: &Process) -> BTreeMap<u64, Duration> {
        let ticks = leader.silent.iter().map(|(id, since)| (*id, self.tick - since));
        let long = ticks.filter(|(_, ticks)| *ticks >= REPLACE_AFTER_TICKS);
        long.map(|(id, ticks)| (id, TICK * u32::try_from(ticks).unwrap_or(u32::MAX))).collect()
    }

    /// Takes the leader's next step for the membership.
    fn reconcile_members(&mut self, at: usize) {
        let (Some(folder), Some(process)) = (self.folder(at), self.process(at)) else { return };
        if !process.leads || folder.committed < folder.log.len() {
            return;
        }
        let me = folder.id;
        let members = folder.members();
        let (nodes, voters, ..) = folder.group();
        let is_there = |id: &u64| *id == me || self.reach(at, *id).is_some();
        let answering: BTreeSet<u64> = nodes.keys().filter(|id| is_there(id)).copied().collect();
        let silent = self.long_silent(process);
        let elsewhere =
            |id: &u64| self.address_of(at, *id).and_then(|address| self.at(at, &address)).is_some();
        let displaced =
            silent.iter().filter(|(id, _)| elsewhere(id)).map(|(id, long)| (*id, *long)).collect();
        let joined = folder.joined(self.now(at));
        let addresses: BTreeMap<u64, String> =
            members.iter().map(|(id, (_, address))| (*id, address.clone())).collect();
        let met = answering.iter().filter_map(|id| Some((*id, self.address_of(at, *id)?))).collect();
        let places = AddressView {
            members: &addresses,
            reachable: &met,
            voters: &voters,
            displaced: &displaced,
            joined: &joined,
        };
        let superseded = superseded(places);
        let ends: BTreeSet<u64> = answering
            .iter()
            .filter(|id| **id == me || process.acknowledged.get(id) == Some(&folder.end()))
            .copied()
            .collect();
        let moved = members.iter().find_map(|(id, (incarnation, known))| {
            let address =
                if *id == me { Some(&self.machines[at].address) } else { process.announced.get(id) };
            let address = address.filter(|address| *address != known)?.clone();
            self.reach(at, *id).or_else(|| (*id == me).then_some(at))?;
            Some(Payload::Admit { id: *id, incarnation: *incarnation, address })
        });
        let buried = superseded.iter().find(|id| !voters.contains(id)).map(|id| Payload::Remove(*id));
        let facts = MembershipView {
            wanted: addresses.keys().filter(|id| !superseded.contains(id)).copied().collect(),
            unreachable: nodes.keys().filter(|id| !answering.contains(id)).copied().collect(),
            members: addresses,
            nodes: nodes.clone(),
            voters: voters.clone(),
            long_unreachable: silent.into_keys().collect(),
            ..MembershipView::default()
        };
        let Some(process) = self.machines[at].process.as_mut() else { return };
        let mut caught_up = process.steady.observe(ends);
        caught_up.insert(me);
        let facts = MembershipView { caught_up, ..facts };
        let change =
            if self.mistake == Bug::NewcomersAdd { promote_everyone(&facts) } else { next_change(&facts) };
        let group = change.map(|change| changed(nodes, voters, change));
        if let Some(what) = moved.or(buried).or(group) {
            self.write(at, what);
        }
    }
}

/// A injected bug: every node that has caught up gets a vote.
fn promote_everyone(facts: &MembershipView) -> Option<MembershipChange> {
    let come = facts.wanted.iter().filter(|id| facts.nodes.contains_key(id) && facts.caught_up.contains(id));
    let voters: BTreeSet<u64> = facts.voters.iter().chain(come).copied().collect();
    if voters == facts.voters { next_change(facts) } else { Some(MembershipChange::Voters(voters)) }
}

fn changed(mut nodes: BTreeMap<u64, String>, voters: BTreeSet<u64>, change: MembershipChange) -> Payload {
    let mut after = voters.clone();
    match change {
        MembershipChange::Add(id, address) | MembershipChange::Readdress(id, address) => {
            drop(nodes.insert(id, address))
        }
        MembershipChange::Voters(voters) => after = voters,
        MembershipChange::Remove(id) => drop(nodes.remove(&id)),
    }
    Payload::Group { nodes, voters: after, before: voters }
}
