//! The flows that have due messages of one priority, in the order of their turns.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::FlowKey;
use super::key::SenderKey;
use super::scheduler::Version;
use crate::id::MessageId;
use crate::time::Timestamp;

/// The first due message of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Head {
    /// When it became due, by the store's clock.
    pub due: Timestamp,
    pub id: MessageId,
}

/// What is known about the due messages of a flow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) head: Head,
    /// How many there probably are. A plan gives the flow more places only if no other flow wants them.
    pub(super) expected: u32,
    /// Whether the store may have more than this node has seen arrive.
    pub(super) may_have_more: bool,
    /// When this was last confirmed.
    pub(super) updated: Version,
}

/// The flows of one sender. A lower turn goes first.
#[derive(Debug)]
pub(super) struct SenderQueue {
    pub(super) turn: Version,
    pub(super) flows: BTreeMap<Version, FlowKey>,
}

#[derive(Debug, Default)]
pub(super) struct FlowQueue {
    /// Each with its turn.
    flows: HashMap<FlowKey, (Waiting, Version)>,
    senders: HashMap<SenderKey, SenderQueue>,
    by_due: BTreeSet<(Timestamp, FlowKey)>,
}

impl FlowQueue {
    pub(super) fn get(&self, flow: FlowKey) -> Option<Waiting> {
        self.flows.get(&flow).map(|(waiting, _)| *waiting)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    pub(super) fn senders(&self) -> impl Iterator<Item = (SenderKey, &SenderQueue)> {
        self.senders.iter().map(|(sender, queue)| (*sender, queue))
    }

    /// The flows with the due times of their heads, earliest first.
    pub(super) fn by_due(&self) -> impl Iterator<Item = (Timestamp, FlowKey)> {
        self.by_due.iter().copied()
    }

    /// Updates a flow, which keeps its turn. A new one joins the end, so no two calls may have the same
    /// `waiting.updated`.
    pub(super) fn put(&mut self, flow: FlowKey, waiting: Waiting) {
        if let Some((known, _)) = self.flows.get_mut(&flow) {
            let due = std::mem::replace(known, waiting).head.due;
            if due == waiting.head.due {
                return;
            }
            self.by_due.remove(&(due, flow));
        } else {
            let turn = waiting.updated;
            self.flows.insert(flow, (waiting, turn));
            let sender = self.senders.entry(flow.sender());
            sender.or_insert_with(|| SenderQueue { turn, flows: BTreeMap::new() }).flows.insert(turn, flow);
        }
        self.by_due.insert((waiting.head.due, flow));
    }

    pub(super) fn remove(&mut self, flow: FlowKey) {
        let Some((waiting, turn)) = self.flows.remove(&flow) else { return };
        self.by_due.remove(&(waiting.head.due, flow));

        if let Some(sender) = self.senders.get_mut(&flow.sender()) {
            sender.flows.remove(&turn);
            if sender.flows.is_empty() {
                self.senders.remove(&flow.sender());
            }
        }
    }

    /// Removes the flows that have not been updated after `version`.
    pub(super) fn remove_up_to(&mut self, version: Version) {
        let stale = self.flows.iter().filter(|(_, (waiting, _))| waiting.updated <= version);
        for flow in Vec::from_iter(stale.map(|(flow, _)| *flow)) {
            self.remove(flow);
        }
    }

    /// Moves a flow behind the others of its sender.
    pub(super) fn end_turn(&mut self, flow: FlowKey, new_turn: Version) {
        if let Some(((_, turn), sender)) = self.flows.get_mut(&flow).zip(self.senders.get_mut(&flow.sender()))
        {
            sender.flows.remove(&std::mem::replace(turn, new_turn));
            sender.flows.insert(new_turn, flow);
        }
    }

    /// Moves a sender behind the others.
    pub(super) fn end_turn_of_sender(&mut self, sender: SenderKey, new_turn: Version) {
        if let Some(queue) = self.senders.get_mut(&sender) {
            queue.turn = new_turn;
        }
    }
}
