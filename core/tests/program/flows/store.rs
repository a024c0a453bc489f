//! The queue of one target in memory. It uses its scheduler as the stores do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hub_core::fairness::{
    FlowCounts, FlowKey, FlowRules, Head, HeldBack, Scheduler, Share, ShareResult, TenantKey,
};
use hub_core::id::{MessageId, RequestId};
use hub_core::message::Priority;
use hub_core::time::Timestamp;
use uuid::Uuid;

const REQUEST: RequestId = RequestId(Uuid::nil());
const MAX_PROBED_FLOWS: usize = 8;

pub(super) struct Message {
    pub(super) id: MessageId,
    pub(super) tenant: Arc<str>,
    pub(super) flow: FlowKey,
    pub(super) created_at: Timestamp,
    pub(super) due: Timestamp,
    pub(super) retries: u32,
    pub(super) last_error: Option<Arc<str>>,
}

#[derive(Default)]
pub(super) struct Store {
    scheduler: Scheduler,
    /// The messages without a claim. No queue is empty.
    queues: BTreeMap<FlowKey, BTreeMap<Head, Message>>,
}

impl Store {
    /// The scheduler learns of a message that is not due yet only from a listing.
    pub(super) fn put(&mut self, message: Message, now: Timestamp) {
        let head = Head { due: message.due, id: message.id };
        if message.due <= now {
            self.scheduler.add(Priority::default(), message.flow, head);
        }
        self.queues.entry(message.flow).or_default().insert(head, message);
    }

    pub(super) fn list(&mut self, now: Timestamp) {
        let heads = self.heads(now).map(|(head, flow)| (Priority::default(), flow, head)).collect();
        self.scheduler.record_listing(heads, self.scheduler.version());
    }

    pub(super) fn claim(
        &mut self,
        count: usize,
        rules: &FlowRules,
        leases: &FlowCounts,
        now: Timestamp,
    ) -> Vec<Message> {
        let mut claimed = Vec::new();
        if !rules.is_restrictive() && !self.scheduler.has_several_flows() {
            self.fill(&mut claimed, count, now);
            return claimed;
        }

        let plan = self.scheduler.plan(REQUEST, count as u32, HeldBack::new(rules, leases), leases.clone());
        let mut results = Vec::new();
        for share in plan.shares {
            let before = claimed.len();
            claimed.extend((0..share.count).map_while(|_| self.take(share.flow, now, |_| true)));

            let granted = Share { count: (claimed.len() - before) as u32, ..share };
            results.push(ShareResult { granted, next: self.head(share.flow, now) });
        }
        self.scheduler.finish(REQUEST, &results, self.scheduler.version());

        if plan.fills {
            self.fill(&mut claimed, count, now);
        }
        claimed
    }

    /// A message that has not failed or, if there is none, the next in order.
    pub(super) fn claim_probe(
        &mut self,
        rules: &FlowRules,
        leases: &FlowCounts,
        now: Timestamp,
    ) -> Option<Message> {
        let flows = self.scheduler.flows_to_probe(&HeldBack::new(rules, leases), MAX_PROBED_FLOWS);
        self.take_untried(flows, now).or_else(|| self.claim(1, rules, leases, now).pop())
    }

    pub(super) fn claim_trial(&mut self, tenant: TenantKey, now: Timestamp) -> Option<Message> {
        let flows = Vec::from_iter(self.scheduler.heads_of(tenant).into_iter().map(|(_, flow)| flow));
        let first = *flows.first()?;
        self.take_untried(flows, now).or_else(|| self.take(first, now, |_| true))
    }

    /// Claims by due times, up to `count` messages in all.
    fn fill(&mut self, claimed: &mut Vec<Message>, count: usize, now: Timestamp) {
        if claimed.len() == count {
            return;
        }

        let mut heads = BTreeSet::from_iter(self.heads(now));
        while claimed.len() < count {
            let Some((_, flow)) = heads.pop_first() else {
                return self.scheduler.record_drained(self.scheduler.version());
            };
            claimed.extend(self.take(flow, now, |_| true));
            heads.extend(self.head(flow, now).map(|head| (head, flow)));
        }
    }

    fn heads(&self, now: Timestamp) -> impl Iterator<Item = (Head, FlowKey)> {
        self.queues.keys().filter_map(move |flow| Some((self.head(*flow, now)?, *flow)))
    }

    fn head(&self, flow: FlowKey, now: Timestamp) -> Option<Head> {
        self.queues.get(&flow)?.keys().next().copied().filter(|head| head.due <= now)
    }

    fn take_untried(&mut self, flows: Vec<FlowKey>, now: Timestamp) -> Option<Message> {
        flows.into_iter().find_map(|flow| self.take(flow, now, |message| message.last_error.is_none()))
    }

    fn take(&mut self, flow: FlowKey, now: Timestamp, fits: impl Fn(&Message) -> bool) -> Option<Message> {
        let queue = self.queues.get_mut(&flow)?;
        let mut due = queue.iter().take_while(|(head, _)| head.due <= now);
        let head = *due.find(|(_, message)| fits(message))?.0;

        let message = queue.remove(&head);
        if queue.is_empty() {
            self.queues.remove(&flow);
        }
        message
    }
}
