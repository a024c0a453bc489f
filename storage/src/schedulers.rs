//! The [`Scheduler`] of each target, shared between the tasks that accept, claim and list messages.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::fairness::{
    FlowCounts, FlowKey, FlowRules, Head, HeldBack, Plan, Scheduler, ShareResult, TenantKey, Version,
};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::Priority;
use hub_core::port::DeliverySlots;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::queue_reader::QueueReader;

/// The interval between listings, and the shortest one if a claim asks for a listing.
const LISTING_INTERVAL: Duration = Duration::from_secs(1);
const MIN_LISTING_INTERVAL: Duration = Duration::from_millis(200);
/// Listings take at most one part in this many of the time.
const LISTING_PAUSE_FACTOR: u32 = 10;
const MAX_LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// A flow that has waited this long stops the claims at acceptance. Without this allowance, a busy service
/// would never return to them: some message is always between its insert and its claim.
const MAX_OVERTAKEN: Duration = Duration::from_millis(50);
/// With several flows and this wait, the order of a broker's queue is not good enough.
const CONTENDED_WAIT: Duration = Duration::from_secs(1);
/// In how many flows a probe looks for a message that has not failed.
const MAX_PROBED_FLOWS: usize = 8;

/// Where to look for a probe.
pub(crate) struct ProbeSearch {
    /// In this order. `None` stands for all flows.
    pub(crate) flows: Vec<Option<FlowKey>>,
    /// What to claim if all their messages have failed.
    pub(crate) fallback: Option<(MessageId, FlowKey)>,
}

#[derive(Default)]
struct Target {
    scheduler: Scheduler,
    /// Set from when several flows wait until the backlog is worked off.
    is_contended: bool,
    /// The rules under which a claim has last had to skip flows. Its caller waits for a signal.
    skipped_under: Option<FlowRules>,
}

/// All times are by the store's clock. `claim_counts` are always those of the target.
pub(crate) struct Schedulers {
    slots: Arc<dyn DeliverySlots>,
    targets: Mutex<HashMap<ServiceName, Target>>,
    listing_requested: Notify,
}

impl Schedulers {
    pub(crate) fn new(slots: Arc<dyn DeliverySlots>) -> Self {
        Self { slots, targets: Mutex::default(), listing_requested: Notify::new() }
    }

    /// Runs `action` on the scheduler of a target. It must not call the dispatcher, which has locks of its
    /// own.
    pub(crate) fn with<T>(&self, target: &ServiceName, action: impl FnOnce(&mut Scheduler) -> T) -> T {
        action(&mut self.targets.lock().entry(target.clone()).or_default().scheduler)
    }

    /// Whether a claim needs a plan, or may go by due times.
    pub(crate) fn needs_plan(&self, target: &ServiceName, rules: &FlowRules) -> bool {
        rules.is_restrictive() || self.with(target, |scheduler| scheduler.has_several_flows())
    }

    /// Plans `count` places for `owner`.
    pub(crate) fn plan(
        &self,
        request: RequestId,
        (target, count): (&ServiceName, u32),
        owner: NodeId,
        rules: &FlowRules,
        claim_counts: &FlowCounts,
    ) -> Plan {
        let in_progress =
            if owner == NodeId::CONSUMER { claim_counts.clone() } else { self.slots.in_progress(target) };
        self.record_skipping(target, rules);
        let held_back = HeldBack::new(rules, claim_counts);
        let plan = self.with(target, |scheduler| scheduler.plan(request, count, held_back, in_progress));

        // No other claim finds the messages that the scheduler does not know of.
        if !plan.fills && plan.shares.iter().map(|share| share.count).sum::<u32>() < count {
            self.listing_requested.notify_one();
        }
        plan
    }

    /// Ends a plan. Without `as_of`, the results are the newest state of the store.
    pub(crate) fn finish(
        &self,
        request: RequestId,
        target: &ServiceName,
        results: &[ShareResult],
        as_of: Option<Version>,
    ) {
        self.with(target, |scheduler| {
            scheduler.finish(request, results, as_of.unwrap_or_else(|| scheduler.version()));
        });
    }

    /// Forgets the plans of an earlier term.
    pub(crate) fn cancel_plans(&self) {
        self.targets.lock().values_mut().for_each(|target| target.scheduler.cancel_plans());
    }

    /// Whether a flow that is not held back has a due message, as far as this node knows.
    pub(crate) fn has_eligible(
        &self,
        target: &ServiceName,
        rules: &FlowRules,
        claim_counts: &FlowCounts,
    ) -> bool {
        let held_back = HeldBack::new(rules, claim_counts);
        self.with(target, |scheduler| scheduler.first_due(|flow| !held_back.contains(flow))).is_some()
    }

    /// Whether a claim would find nothing although messages may be due. A listing then checks that.
    pub(crate) fn is_held_back(
        &self,
        target: &ServiceName,
        rules: &FlowRules,
        claim_counts: &FlowCounts,
    ) -> bool {
        let is_held_back = rules.is_restrictive() && !self.has_eligible(target, rules, claim_counts);
        if is_held_back {
            self.record_skipping(target, rules);
            self.listing_requested.notify_one();
        }
        is_held_back
    }

    /// Whether a new message may be claimed as it is accepted, ahead of those that wait.
    pub(crate) fn may_start_at_once(&self, target: &ServiceName, flow: FlowKey, now: Timestamp) -> bool {
        let rules = self.slots.flow_rules(target);
        if rules.is_paused(flow) || (rules.tenant_limit.is_some() && flow.tenant().is_some()) {
            return false;
        }

        let is_rival = |other| other != flow && !rules.is_paused(other);
        self.with(target, |scheduler| scheduler.first_due(is_rival))
            .is_none_or(|due| now.since(due) < MAX_OVERTAKEN)
    }

    /// Lifts the limit on the backlog's age for a new message, if only a paused or limited tenant of others
    /// can have made it old.
    pub(crate) fn limits_for(
        &self,
        target: &ServiceName,
        flow: FlowKey,
        limits: BacklogLimits,
        now: Timestamp,
    ) -> BacklogLimits {
        let Some(max_age) = limits.age else { return limits };
        let rules = self.slots.flow_rules(target);
        if !rules.is_restrictive() {
            return limits;
        }

        let is_limited = |other: FlowKey| rules.tenant_limit.is_some() && other.tenant().is_some();
        let counts = |other| other == flow || !(rules.is_paused(other) || is_limited(other));
        let first = self.with(target, |scheduler| scheduler.first_due(counts));
        BacklogLimits { age: first.filter(|due| now.since(*due) >= max_age).and(limits.age), ..limits }
    }

    /// See [`DeliveryQueue::claim_untried`](hub_core::port::DeliveryQueue::claim_untried).
    pub(crate) fn probe_search(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        rules: &FlowRules,
        claim_counts: &FlowCounts,
    ) -> ProbeSearch {
        let held_back = HeldBack::new(rules, claim_counts);
        self.with(target, |scheduler| match paused_tenant {
            Some(tenant) => {
                let mut heads = scheduler.heads_of(tenant);
                heads.retain(|(_, flow)| held_back.room(*flow) > 0);
                ProbeSearch {
                    flows: heads.iter().take(MAX_PROBED_FLOWS).map(|(_, flow)| Some(*flow)).collect(),
                    fallback: heads.first().map(|(head, flow)| (head.id, *flow)),
                }
            }
            None if rules.is_restrictive() || scheduler.has_several_flows() => {
                let flows = scheduler.flows_to_probe(&held_back, MAX_PROBED_FLOWS);
                ProbeSearch { flows: flows.into_iter().map(Some).collect(), fallback: None }
            }
            None => ProbeSearch { flows: vec![None], fallback: None },
        })
    }

    /// Whether several flows have waited for a while.
    pub(crate) fn is_contended(&self, target: &ServiceName) -> bool {
        self.targets.lock().get(target).is_some_and(|target| target.is_contended)
    }

    /// Call this before you look for the targets with due messages.
    pub(crate) fn begin_listing(&self) -> Listing<'_> {
        let targets = self.targets.lock();
        let versions = targets.iter().map(|(name, target)| (name.clone(), target.scheduler.version()));
        Listing { schedulers: self, versions: versions.collect() }
    }

    /// Waits until the next listing is due. The last one `took` this long.
    pub(crate) async fn await_listing(&self, took: Duration) {
        let pause = (took * LISTING_PAUSE_FACTOR).clamp(MIN_LISTING_INTERVAL, MAX_LISTING_INTERVAL);
        tokio::time::sleep(pause).await;

        let rest = LISTING_INTERVAL.saturating_sub(pause);
        let _requested_or_due = tokio::time::timeout(rest, self.listing_requested.notified()).await;
    }

    fn record_skipping(&self, target: &ServiceName, rules: &FlowRules) {
        if rules.is_restrictive() {
            self.targets.lock().entry(target.clone()).or_default().skipped_under = Some(rules.clone());
        }
    }

    /// The targets whose skipped flows may be free now, because a limit has changed or a pause has ended. No
    /// write to the store announces that.
    fn take_changed_rules(&self) -> Vec<ServiceName> {
        let take = |(name, target): (&ServiceName, &mut Target)| {
            target.skipped_under.take().map(|rules| (name.clone(), rules))
        };
        let skipped: Vec<_> = self.targets.lock().iter_mut().filter_map(take).collect();

        let mut changed = Vec::new();
        for (name, rules) in skipped {
            if self.slots.flow_rules(&name) == rules {
                self.targets.lock().entry(name).or_default().skipped_under.get_or_insert(rules);
            } else {
                changed.push(name);
            }
        }
        changed
    }

    fn record_listing(
        &self,
        name: &ServiceName,
        heads: Vec<(Priority, FlowKey, Head)>,
        as_of: Version,
        now: Timestamp,
    ) -> bool {
        let mut targets = self.targets.lock();
        let Target { scheduler, is_contended, .. } = targets.entry(name.clone()).or_default();
        let has_new_flow = scheduler.record_listing(heads, as_of);

        let has_waited = scheduler.first_due(|_| true).is_some_and(|due| now.since(due) >= CONTENDED_WAIT);
        *is_contended = has_waited && (*is_contended || scheduler.has_several_flows());
        has_new_flow
    }
}

/// One round that corrects all schedulers.
pub(crate) struct Listing<'a> {
    schedulers: &'a Schedulers,
    versions: HashMap<ServiceName, Version>,
}

impl Listing<'_> {
    /// Lists the flows of `targets`, and forgets those of all others. Returns the targets that need a claim
    /// which nothing else would ask for.
    pub(crate) async fn run(
        mut self,
        reader: &dyn QueueReader,
        targets: Vec<ServiceName>,
        now: Timestamp,
    ) -> Vec<ServiceName> {
        let schedulers = self.schedulers;
        let mut due = schedulers.take_changed_rules();

        for target in targets {
            let as_of = self.versions.remove(&target).unwrap_or_default();
            match reader.list_heads(&target).await {
                Ok(heads) => {
                    let has_new_flow = schedulers.record_listing(&target, heads, as_of, now);
                    if has_new_flow && schedulers.slots.flow_rules(&target).is_restrictive() {
                        due.push(target);
                    }
                }
                Err(error) => tracing::debug!(%error, %target, "the flows of a queue could not be listed"),
            }
        }

        for (target, as_of) in self.versions {
            schedulers.record_listing(&target, Vec::new(), as_of, now);
        }
        due
    }
}
