//! Knows which flows of one target have due messages, and plans its claims.
//!
//! The store reports its own writes and the results of its claims. A listing adds what has become due by
//! itself or through another node, and removes what has gone. A flow that is wrongly missing waits for the
//! next listing, and one that is wrongly present wastes a share once.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::flow_queue::{FlowQueue, Waiting};
use super::plan::Planner;
use super::{FlowCounts, FlowKey, Head, HeldBack, Plan, Share, ShareResult, TenantKey};
use crate::id::RequestId;
use crate::message::{AGING_INTERVAL, Priority, priority_ranges};
use crate::time::Timestamp;

/// Orders the changes of a scheduler. A read of the store cannot refute what was recorded after it began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u64);

impl Version {
    const fn advance(&mut self) -> Self {
        self.0 += 1;
        *self
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Scheduler {
    /// None of them is empty.
    queues: BTreeMap<Priority, FlowQueue>,
    /// The plans that the store has not carried out yet. Their places count as in progress.
    pending: HashMap<RequestId, Vec<Share>>,
    version: Version,
    last_probed: FlowKey,
}

impl Scheduler {
    /// Take this before a claim or a listing reads the store.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Records a message that is due, and has no claim.
    pub fn add(&mut self, priority: Priority, flow: FlowKey, message: Head) {
        let updated = self.version.advance();
        let queue = self.queues.entry(priority).or_default();

        let new = Waiting { head: message, expected: 1, may_have_more: false, updated };
        let waiting = queue.get(flow).map_or(new, |known| Waiting {
            head: known.head.min(message),
            expected: known.expected.saturating_add(1),
            updated,
            ..known
        });
        queue.put(flow, waiting);
    }

    /// Takes the heads of all due flows, as the store had them after `as_of`. Returns whether any flow is
    /// new.
    pub fn record_listing(&mut self, mut heads: Vec<(Priority, FlowKey, Head)>, as_of: Version) -> bool {
        // New flows get their turns in the order in which they became due.
        heads.sort_unstable_by_key(|(_, _, head)| *head);

        let mut has_new_flow = false;
        for (priority, flow, head) in heads {
            let queue = self.queues.entry(priority).or_default();
            let expected = queue.get(flow).map(|known| known.expected);
            has_new_flow |= expected.is_none();

            let (expected, updated) = (expected.unwrap_or(1), self.version.advance());
            queue.put(flow, Waiting { head, expected, may_have_more: true, updated });
        }

        self.record_drained(as_of);
        has_new_flow
    }

    /// Records that the store had no due message left at some time after `as_of`.
    pub fn record_drained(&mut self, as_of: Version) {
        self.queues.retain(|_, queue| {
            queue.remove_up_to(as_of);
            !queue.is_empty()
        });
    }

    /// Whether a claim by due times could be unfair.
    #[must_use]
    pub fn has_several_flows(&self) -> bool {
        let mut flows = self.queues.values().flat_map(FlowQueue::by_due).map(|(_, flow)| flow);
        flows.next().is_some_and(|first| flows.any(|other| other != first))
    }

    /// When the first waiting message of the flows for which `counts` is true became due.
    pub fn first_due(&self, counts: impl Fn(FlowKey) -> bool) -> Option<Timestamp> {
        self.queues.values().filter_map(|queue| first_due(queue, &counts)).min()
    }

    /// The first due message of a flow and a priority.
    #[must_use]
    pub fn head(&self, priority: Priority, flow: FlowKey) -> Option<Head> {
        Some(self.queues.get(&priority)?.get(flow)?.head)
    }

    /// Divides `count` places. End the plan with [`Self::finish`], also if its claim fails.
    pub fn plan(
        &mut self,
        request: RequestId,
        count: u32,
        held_back: HeldBack<'_>,
        in_progress: FlowCounts,
    ) -> Plan {
        self.pending.remove(&request);
        let mut planner = Planner::new(count, held_back, in_progress);
        self.pending.values().flatten().for_each(|share| planner.count(*share));

        // A flow that is held back must not age its priority.
        let is_eligible = |flow| !planner.is_held_back(flow);
        let first_of =
            |(priority, queue): (&Priority, &FlowQueue)| Some((*priority, first_due(queue, is_eligible)?));
        let firsts: Vec<_> = self.queues.iter().filter_map(first_of).collect();
        let latest = firsts.iter().map(|(_, due)| *due).max().unwrap_or_default();

        for range in priority_ranges(&firsts, AGING_INTERVAL, latest).iter().take(firsts.len()) {
            if let Some(queue) = self.queues.get(&range.priority) {
                planner.serve(range.priority, queue);
            }
        }

        let plan = planner.into_plan();
        self.pending.insert(request, plan.shares.clone());
        plan
    }

    /// Takes what the store has found for a plan after `as_of`.
    pub fn finish(&mut self, request: RequestId, results: &[ShareResult], as_of: Version) {
        self.pending.remove(&request);

        for ShareResult { granted, next } in results {
            let queue = self.queues.entry(granted.priority).or_default();
            let known = queue.get(granted.flow);
            let left = known.map_or(0, |known| known.expected.saturating_sub(granted.count));

            match (*next, known) {
                (Some(head), _) => {
                    // A flow with more messages than expected may be a flood.
                    let expected = if left == 0 { u32::MAX } else { left };
                    let may_have_more = known.is_none_or(|known| known.may_have_more);
                    let updated = self.version.advance();
                    queue.put(granted.flow, Waiting { head, expected, may_have_more, updated });
                }
                (None, Some(known)) if known.updated > as_of => {
                    queue.put(granted.flow, Waiting { expected: 1, ..known });
                }
                (None, _) => queue.remove(granted.flow),
            }
        }

        self.end_turns(results);
        self.queues.retain(|_, queue| !queue.is_empty());
    }

    /// Forgets the plans of a leader whose term has ended.
    pub fn cancel_plans(&mut self) {
        self.pending.clear();
    }

    /// Moves the flows and senders that were served to the end. Whoever got more goes further back, so that
    /// the odd place of a claim rotates, too.
    fn end_turns(&mut self, results: &[ShareResult]) {
        let mut flows: Vec<Share> = results.iter().map(|result| result.granted).collect();
        flows.retain(|share| share.count > 0);
        flows.sort_by_key(|share| share.count);

        let mut senders = HashMap::new();
        for (order, Share { priority, flow, count }) in flows.into_iter().enumerate() {
            senders.entry((priority, flow.sender())).or_insert((0, order)).0 += count;
            if let Some(queue) = self.queues.get_mut(&priority) {
                queue.end_turn(flow, self.version.advance());
            }
        }

        let mut senders = Vec::from_iter(senders);
        senders.sort_unstable_by_key(|(_, served)| *served);
        for ((priority, sender), _) in senders {
            if let Some(queue) = self.queues.get_mut(&priority) {
                queue.end_turn_of_sender(sender, self.version.advance());
            }
        }
    }

    /// Up to `count` flows from which to take a probe, of whatever priority. Each call begins with the next
    /// flow, so that a failing one does not get every probe.
    pub fn flows_to_probe(&mut self, held_back: &HeldBack<'_>, count: usize) -> Vec<FlowKey> {
        let flows = self.queues.values().flat_map(FlowQueue::by_due).map(|(_, flow)| flow);
        let flows: BTreeSet<FlowKey> = flows.filter(|flow| !held_back.contains(*flow)).collect();

        let (earlier, later): (Vec<_>, Vec<_>) =
            flows.into_iter().partition(|flow| *flow <= self.last_probed);
        let flows: Vec<FlowKey> = later.into_iter().chain(earlier).take(count).collect();
        self.last_probed = flows.first().copied().unwrap_or(self.last_probed);
        flows
    }

    /// The flows of a tenant with their heads, the one that has waited longest first.
    #[must_use]
    pub fn heads_of(&self, tenant: TenantKey) -> Vec<(Head, FlowKey)> {
        let mut heads = Vec::new();
        for queue in self.queues.values() {
            let flows = queue.senders().map(|(sender, _)| sender.flow_of(tenant));
            heads.extend(flows.filter_map(|flow| Some((queue.get(flow)?.head, flow))));
        }
        heads.sort_unstable();
        heads
    }
}

fn first_due(queue: &FlowQueue, counts: impl Fn(FlowKey) -> bool) -> Option<Timestamp> {
    queue.by_due().find(|(_, flow)| counts(*flow)).map(|(due, _)| due)
}

#[cfg(test)]
mod tests;
