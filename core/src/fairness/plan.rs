//! Divides the places of one claim. Each goes to the sender, and then to its tenant, with the fewest messages
//! in progress. Equals take turns.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use super::flow_queue::{FlowQueue, SenderQueue};
use super::key::SenderKey;
use super::scheduler::Version;
use super::{FlowCounts, FlowKey, Head, HeldBack};
use crate::message::Priority;

/// Which messages of a target a store claims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// In the order in which the store serves them.
    pub shares: Vec<Share>,
    /// See [`FlowRules::tenant_limit`](super::FlowRules::tenant_limit).
    pub tenant_limit: Option<u32>,
    /// Whether the places that the shares leave go to any due messages, by priority and due time.
    pub fills: bool,
}

/// The first due messages of one flow and priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    pub priority: Priority,
    pub flow: FlowKey,
    /// The most to claim.
    pub count: u32,
}

/// What a store has found for a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareResult {
    /// The share, with the number of messages that were claimed.
    pub granted: Share,
    /// The first due message that is left.
    pub next: Option<Head>,
}

/// The claim of a flow or a sender to the next place. The lowest wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether it has a place for each message that it is known to have.
    is_guess: bool,
    in_progress: u64,
    turn: Version,
}

type Candidates = BinaryHeap<Reverse<(Rank, FlowKey)>>;

/// A plan in the making.
pub(super) struct Planner<'a> {
    held_back: HeldBack<'a>,
    by_flow: FlowCounts,
    by_sender: HashMap<SenderKey, u64>,
    /// The places of this plan, and of those that the store has not carried out yet.
    planned: HashMap<(Priority, FlowKey), u32>,
    shares: Vec<Share>,
    free: u32,
}

impl<'a> Planner<'a> {
    pub(super) fn new(free: u32, held_back: HeldBack<'a>, in_progress: FlowCounts) -> Self {
        let mut by_sender = HashMap::new();
        for (flow, count) in in_progress.iter() {
            *by_sender.entry(flow.sender()).or_default() += count;
        }
        Self { held_back, by_flow: in_progress, by_sender, planned: HashMap::new(), shares: Vec::new(), free }
    }

    /// Counts places as taken.
    pub(super) fn count(&mut self, Share { priority, flow, count }: Share) {
        self.held_back.add_claims(flow, count.into());
        self.by_flow.add(flow, count.into());
        *self.by_sender.entry(flow.sender()).or_default() += u64::from(count);
        *self.planned.entry((priority, flow)).or_default() += count;
    }

    pub(super) fn is_held_back(&self, flow: FlowKey) -> bool {
        self.held_back.contains(flow)
    }

    /// Gives free places to the flows of one priority.
    pub(super) fn serve(&mut self, priority: Priority, queue: &FlowQueue) {
        if self.free == 0 {
            return;
        }

        let mut flows = HashMap::new();
        let mut senders = BinaryHeap::new();
        for (sender, of_sender) in queue.senders() {
            let candidates = self.candidates(priority, queue, of_sender);
            senders.extend(self.sender_rank(sender, of_sender.turn, &candidates));
            flows.insert(sender, candidates);
        }

        let mut positions = HashMap::new();
        while self.free > 0
            && let Some(Reverse((Rank { turn: sender_turn, .. }, sender))) = senders.pop()
            && let Some(candidates) = flows.get_mut(&sender)
            && let Some(Reverse((Rank { turn, .. }, flow))) = candidates.pop()
        {
            // Its tenant may have reached the limit through another sender.
            if !self.is_held_back(flow) {
                let position = *positions.entry(flow).or_insert(self.shares.len());
                self.give_place(priority, flow, position);
                candidates.extend(self.rank(priority, queue, flow, turn).map(|rank| Reverse((rank, flow))));
            }
            senders.extend(self.sender_rank(sender, sender_turn, candidates));
        }
    }

    pub(super) fn into_plan(self) -> Plan {
        let rules = self.held_back.rules;
        Plan { shares: self.shares, tenant_limit: rules.tenant_limit, fills: !rules.is_restrictive() }
    }

    fn give_place(&mut self, priority: Priority, flow: FlowKey, position: usize) {
        let place = Share { priority, flow, count: 1 };
        match self.shares.get_mut(position) {
            Some(share) => share.count += 1,
            None => self.shares.push(place),
        }
        self.count(place);
        self.free -= 1;
    }

    /// The flows of a sender that can win a place. Those behind as many idle flows as there are places
    /// cannot, so a long queue costs no more than a short one.
    fn candidates(&self, priority: Priority, queue: &FlowQueue, of_sender: &SenderQueue) -> Candidates {
        let mut candidates = Candidates::new();
        let mut idle = 0;
        for (turn, flow) in &of_sender.flows {
            let Some(rank) = self.rank(priority, queue, *flow, *turn) else { continue };
            candidates.push(Reverse((rank, *flow)));

            idle += u32::from(rank.in_progress == 0);
            if idle == self.free {
                break;
            }
        }
        candidates
    }

    /// `None` if the flow can use no further place.
    fn rank(&self, priority: Priority, queue: &FlowQueue, flow: FlowKey, turn: Version) -> Option<Rank> {
        let waiting = queue.get(flow).filter(|_| !self.is_held_back(flow))?;
        let is_guess = self.planned.get(&(priority, flow)).is_some_and(|count| *count >= waiting.expected);

        (!is_guess || waiting.may_have_more).then(|| Rank {
            is_guess,
            in_progress: self.by_flow.get(flow),
            turn,
        })
    }

    fn sender_rank(
        &self,
        sender: SenderKey,
        turn: Version,
        candidates: &Candidates,
    ) -> Option<Reverse<(Rank, SenderKey)>> {
        let Reverse((Rank { is_guess, .. }, _)) = *candidates.peek()?;
        let in_progress = self.by_sender.get(&sender).copied().unwrap_or(0);
        Some(Reverse((Rank { is_guess, in_progress, turn }, sender)))
    }
}
