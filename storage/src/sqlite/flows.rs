//! Connects the [schedulers](crate::schedulers) to the log: stamps their plans into claims, and tells them
//! what the applied entries have done.
//!
//! Applying an entry never asks a scheduler, so replicas need not agree on them. Followers keep theirs, too,
//! so that their consumers propose nothing for a target whose tenants are all at the limit.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use hub_core::fairness::{FlowCounts, FlowKey, Head, Plan, ShareResult, TenantKey};
use hub_core::id::{NodeId, RequestId, ServiceName};
use hub_core::message::Priority;
use hub_core::port::{DeliverySlots, FreeSlots, Submitted};
use parking_lot::Mutex;

use super::command::Command;
use crate::schedulers::{ProbeSearch, Schedulers};

/// What an entry has done to the flows of a target.
#[derive(Debug)]
pub(super) enum FlowEvent {
    /// A message is due, and has no claim.
    Due { priority: Priority, flow: FlowKey, message: Head },
    /// A plan was carried out.
    Planned { request: RequestId, results: Vec<ShareResult> },
    /// A claim has left no due message.
    Drained,
}

pub(super) struct Flows {
    pub(super) schedulers: Schedulers,
    slots: Arc<dyn DeliverySlots>,
    /// A copy of the state machine's counts. It lacks a target until an entry has claimed for it.
    claim_counts: Mutex<HashMap<ServiceName, Arc<FlowCounts>>>,
}

impl Flows {
    pub(super) fn new(slots: Arc<dyn DeliverySlots>) -> Self {
        Self { schedulers: Schedulers::new(Arc::clone(&slots)), slots, claim_counts: Mutex::default() }
    }

    fn claim_counts(&self, target: &ServiceName) -> Arc<FlowCounts> {
        self.claim_counts.lock().get(target).cloned().unwrap_or_default()
    }

    /// Call this when the state machine was replaced.
    pub(super) fn forget_claim_counts(&self) {
        self.claim_counts.lock().clear();
    }

    /// Takes the effects of a batch. Adds to `due` the targets that have got room for a flow which a claim
    /// has had to skip.
    pub(super) fn on_applied(
        &self,
        events: Vec<(ServiceName, FlowEvent)>,
        claim_counts: Vec<(ServiceName, FlowCounts)>,
        due: &mut BTreeSet<ServiceName>,
    ) {
        let claim_counts: Vec<_> =
            claim_counts.into_iter().map(|(target, counts)| (target, Arc::new(counts))).collect();
        self.claim_counts.lock().extend(claim_counts.iter().cloned());

        for (target, event) in events {
            self.schedulers.with(&target, |scheduler| match event {
                FlowEvent::Due { priority, flow, message } => scheduler.add(priority, flow, message),
                FlowEvent::Planned { request, results } => {
                    scheduler.finish(request, &results, scheduler.version())
                }
                FlowEvent::Drained => scheduler.record_drained(scheduler.version()),
            });
        }

        for (target, claim_counts) in claim_counts {
            let rules = self.slots.flow_rules(&target);
            if rules.is_restrictive() && self.schedulers.has_eligible(&target, &rules, &claim_counts) {
                due.insert(target);
            }
        }
    }

    /// Whether all due messages of the target belong to paused or limited tenants.
    pub(super) fn is_held_back(&self, target: &ServiceName) -> bool {
        let rules = self.slots.flow_rules(target);
        rules.is_restrictive() && self.schedulers.is_held_back(target, &rules, &self.claim_counts(target))
    }

    pub(super) fn probe_search(&self, target: &ServiceName, paused_tenant: Option<TenantKey>) -> ProbeSearch {
        self.schedulers.probe_search(
            target,
            paused_tenant,
            &self.slots.flow_rules(target),
            &self.claim_counts(target),
        )
    }

    /// Gives a claim or a take its plans.
    pub(super) fn stamp(&self, Submitted { request, command }: &mut Submitted<Command>) {
        match command {
            Command::Claim(claim) | Command::ClaimNext(claim) => {
                let plan = |FreeSlots { target, count, .. }| {
                    self.plan(*request, &target, count, claim.owner).map(|plan| (target, plan))
                };
                claim.plans = FreeSlots::merge(&claim.free_slots).into_iter().filter_map(plan).collect();
            }
            Command::Take { take, plan, .. } if take.total() > 0 => {
                *plan = self.plan(*request, &take.target, take.total(), NodeId::CONSUMER);
            }
            _ => {}
        }
    }

    /// Ends the plans of a proposal that will not be written.
    pub(super) fn abandon(&self, Submitted { request, command }: &Submitted<Command>) {
        let finish = |target| self.schedulers.finish(*request, target, &[], None);
        match command {
            Command::Claim(claim) | Command::ClaimNext(claim) => claim.plans.keys().for_each(finish),
            Command::Take { take, plan: Some(_), .. } => finish(&take.target),
            _ => {}
        }
    }

    fn plan(&self, request: RequestId, target: &ServiceName, count: u32, owner: NodeId) -> Option<Plan> {
        let rules = self.slots.flow_rules(target);
        self.schedulers.needs_plan(target, &rules).then(|| {
            self.schedulers.plan(request, (target, count), owner, &rules, &self.claim_counts(target))
        })
    }
}
