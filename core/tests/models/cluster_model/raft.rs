//! The contents of a node's folder: a log with its vote, and what the log says about the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hub_core::time::Timestamp;

/// Most entries that a follower gets in one tick.
const MAX_ENTRIES_PER_TICK: usize = 8;

/// A leadership: a term, and the node that was elected in it.
pub(crate) type Vote = (u64, u64);

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    /// The first entry of a leader.
    Blank,
    /// A client's write.
    Write(u64),
    /// A node belongs to the cluster, at this address.
    Admit { id: u64, incarnation: u64, address: String },
    /// A node no longer belongs to the cluster.
    Remove(u64),
    /// The nodes of the group, its voters, and its previous voters.
    Group { nodes: BTreeMap<u64, String>, voters: BTreeSet<u64>, before: BTreeSet<u64> },
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) vote: Vote,
    /// The cluster's time.
    pub(crate) time: Timestamp,
    pub(crate) what: Payload,
}

/// The end of a log, which elections compare.
pub(crate) type LogEnd = (Vote, usize);

/// What a node stores.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    pub(crate) cluster: u64,
    pub(crate) id: u64,
    pub(crate) vote: Vote,
    pub(crate) log: Vec<Entry>,
    pub(crate) committed: usize,
    /// The end of the log that the node may have acknowledged before. Until its log is that long again, it
    /// does not stand for election, and votes as if it were.
    pub(crate) hold: Option<LogEnd>,
}

impl Folder {
    pub(crate) const fn new(cluster: u64, id: u64) -> Self {
        Self { cluster, id, vote: (0, 0), log: Vec::new(), committed: 0, hold: None }
    }

    pub(crate) fn end(&self) -> LogEnd {
        (self.log.last().map_or((0, 0), |entry| entry.vote), self.log.len())
    }

    /// The end of the committed part of the log.
    pub(crate) fn commit_end(&self) -> LogEnd {
        (self.log[..self.committed].last().map_or((0, 0), |entry| entry.vote), self.committed)
    }

    /// The group according to the last entry about it, and whether that entry is committed.
    pub(crate) fn group(&self) -> (BTreeMap<u64, String>, BTreeSet<u64>, BTreeSet<u64>, bool) {
        for (at, entry) in self.log.iter().enumerate().rev() {
            if let Payload::Group { nodes, voters, before } = &entry.what {
                return (nodes.clone(), voters.clone(), before.clone(), at < self.committed);
            }
        }
        Default::default()
    }

    /// Whether these nodes can decide: a majority of the voters, and also of the previous voters while the
    /// change is not committed.
    pub(crate) fn is_quorum(&self, agreeing: &BTreeSet<u64>) -> bool {
        let (_, voters, before, committed) = self.group();
        let majority = |of: &BTreeSet<u64>| of.intersection(agreeing).count() > of.len() / 2;
        majority(&voters) && (committed || before.is_empty() || majority(&before))
    }

    /// The members according to the committed log, with incarnation and address.
    pub(crate) fn members(&self) -> BTreeMap<u64, (u64, String)> {
        let mut members = BTreeMap::new();
        for entry in self.log.iter().take(self.committed) {
            match &entry.what {
                Payload::Admit { id, incarnation, address } => {
                    members.insert(*id, (*incarnation, address.clone()));
                }
                Payload::Remove(id) => {
                    members.remove(id);
                }
                _ => {}
            }
        }
        members
    }

    /// How long ago each node was first admitted.
    pub(crate) fn joined(&self, now: Timestamp) -> BTreeMap<u64, Duration> {
        let admitted = self.log.iter().rev().filter_map(|entry| match &entry.what {
            Payload::Admit { id, .. } => Some((*id, now.since(entry.time))),
            _ => None,
        });
        admitted.collect()
    }

    pub(crate) fn holds_its_vote(&self) -> bool {
        self.hold.is_some_and(|until| self.end() < until)
    }

    /// Whether it accepts this leadership.
    pub(crate) fn accepts(&self, leader: Vote) -> bool {
        leader >= self.vote && self.hold.is_none_or(|(held, _)| leader >= held)
    }

    /// Takes more of the leader's log. `Err` if this contradicts what is committed here.
    pub(crate) fn follow(&mut self, leader: &Self) -> Result<(), String> {
        let same = self.log.iter().zip(&leader.log).take_while(|(own, theirs)| own == theirs).count();
        if same < self.committed {
            return Err(format!("node {} was told to give up committed entry {same}", self.id));
        }
        self.log.truncate(same);
        self.log.extend(leader.log.iter().skip(same).take(MAX_ENTRIES_PER_TICK).cloned());
        self.vote = leader.vote;
        self.committed = self.committed.max(leader.committed.min(self.log.len()));
        if !self.holds_its_vote() {
            self.hold = None;
        }
        Ok(())
    }
}

impl Entry {
    /// The number of the client's write, if it is one.
    pub(crate) fn number(&self) -> Option<u64> {
        if let Payload::Write(number) = self.what { Some(number) } else { None }
    }
}
