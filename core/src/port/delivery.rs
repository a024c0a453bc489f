//! The delivery queue: which messages this node may attempt now, and how attempts end.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;

use super::StoreError;
use crate::delivery::{Claim, Settlement};
use crate::fairness::{FlowCounts, FlowKey, FlowRules, TenantKey};
use crate::id::ServiceName;
use crate::message::{Attempt, Message};
use crate::registry::Service;
use crate::time::Timestamp;

/// A message that this node holds a durable claim on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimed {
    /// The claim. Settle the attempt under it.
    pub claim: Claim,
    /// What to deliver.
    pub message: Message,
    /// Counted retries so far.
    pub retry_count: u32,
    /// How often it was snoozed, also before a replay. A store keeps only the last snooze, so this is the
    /// number of that attempt, less the stored attempts before it. It changes only with a snooze, which then
    /// also adds the claims that were released unused.
    pub snoozes: u32,
    /// Why its previous attempt failed; `None` if none has. A consumer's lease need not have it.
    pub last_error: Option<Arc<str>>,
    /// The flow under which the store schedules it. A consumer's lease need not have it.
    pub flow: FlowKey,
}

impl Claimed {
    /// A message that has not failed before, under the flow of its sender and tenant.
    #[must_use]
    pub fn new(claim: Claim, message: Message) -> Self {
        Self { claim, flow: FlowKey::from(&message), message, retry_count: 0, snoozes: 0, last_error: None }
    }
}

/// Free slots for one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FreeSlots {
    pub target: ServiceName,
    /// The number of free slots.
    pub count: u32,
    /// How long the claims should last: the attempt timeout plus 10 s.
    pub claim_duration: Duration,
    /// The target gets no further message once its contents and metadata have reached this size.
    pub max_bytes: u64,
}

impl FreeSlots {
    /// Slots for messages of any size.
    #[must_use]
    pub const fn new(target: ServiceName, count: u32, claim_duration: Duration) -> Self {
        Self { target, count, claim_duration, max_bytes: u64::MAX }
    }

    /// Adds up the entries of each target, in the place of its first.
    #[must_use]
    pub fn merge(wants: &[Self]) -> Vec<Self> {
        let mut merged: Vec<Self> = Vec::new();
        let mut positions = HashMap::new();
        for want in wants {
            let position = *positions.entry(&want.target).or_insert(merged.len());
            match merged.get_mut(position) {
                Some(first) => {
                    first.count = first.count.saturating_add(want.count);
                    first.max_bytes = first.max_bytes.saturating_add(want.max_bytes);
                }
                None => merged.push(want.clone()),
            }
        }
        merged
    }

    /// The size at which a whole claim ends. Without it, each of many targets could exceed its own limit by a
    /// large message.
    #[must_use]
    pub fn total_bytes(wants: &[Self]) -> u64 {
        wants.iter().map(|want| want.max_bytes).fold(0, u64::saturating_add)
    }

    /// The targets for which a limit on bytes has ended the claim, so that more of their messages may be due.
    #[must_use]
    pub fn truncated(wants: &[Self], claimed: &[Claimed]) -> HashSet<ServiceName> {
        let mut bytes = HashMap::<_, u64>::new();
        for Claimed { message, .. } in claimed {
            *bytes.entry(&message.target).or_default() += message.bytes();
        }

        let is_full = bytes.values().sum::<u64>() >= Self::total_bytes(wants);
        let is_truncated = |want: &&Self| is_full || bytes.get(&want.target) >= Some(&want.max_bytes);
        wants.iter().filter(is_truncated).map(|want| want.target.clone()).collect()
    }
}

/// Signals from the queue to the dispatcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueSignal {
    /// These are already claimed for this node (a slot was free when they were accepted, or when the head of
    /// their ordering key was settled).
    Claimed(Vec<Claimed>),
    /// The target has, or may have, a message that is due now and not claimed.
    Due(ServiceName),
    /// The next message becomes due at this time: check again then.
    Later(Timestamp),
    /// This node may deliver from now on: claim what is due.
    Started,
    /// This node must stop claiming. Running attempts may still be settled, but this may no longer take
    /// effect.
    Stopped,
}

/// The result of delivering a message past the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectAttempt {
    pub attempt: Attempt,
    /// The error, as readable text.
    pub error: Option<Arc<str>>,
}

/// Delivers one message at once, without the queue and the breaker, even to an instance that is cooling down.
#[async_trait]
pub trait DirectDelivery: Send + Sync + 'static {
    /// Makes one attempt. `None` if no instance may receive deliveries.
    async fn deliver(&self, service: &Service, message: &Message) -> Option<DirectAttempt>;
}

/// Work for this node's dispatcher.
#[async_trait]
pub trait DeliveryQueue: Send + Sync + 'static {
    /// The next signal. Signals are kept until they are taken; one consumer.
    async fn next(&self) -> QueueSignal;

    /// Claims due messages in one durable step, within a target by priority and [flow](crate::fairness).
    /// Serves the targets in their order, until it has reached [`FreeSlots::total_bytes`]. If it grants fewer
    /// than it could, it signals the target as due.
    async fn claim(&self, wants: Vec<FreeSlots>, deadline: Instant) -> Result<Vec<Claimed>, StoreError>;

    /// Claims the newest due message of a flow that has not failed yet, whatever its priority: of all
    /// messages, it is the least likely to be the cause of failures. `None` if there is none.
    ///
    /// The flows that are not held back take turns. With `paused_tenant`, only that tenant's flows count, and
    /// its first due message is claimed if all have failed.
    async fn claim_untried(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        claim_duration: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError>;

    /// Settles attempts. `false` for each that came too late: its claim no longer holds, and nothing changed.
    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError>;

    /// Targets that have due messages, and when the next of the others becomes due (claims included).
    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError>;

    /// Notes that this node will claim nothing for this target for a while: messages that were prefetched for
    /// it go back, so that other nodes can take them. Queues that prefetch nothing have nothing to do.
    fn release_prefetched(&self, _target: &ServiceName) {}

    /// Whether further messages arrive only when earlier ones are settled, as with a broker's prefetch. If
    /// so, settle without delay.
    fn waits_for_results(&self) -> bool {
        false
    }
}

/// What the store asks the dispatcher when it accepts or claims a message.
pub trait DeliverySlots: Send + Sync + 'static {
    /// Takes a slot for one message of this size if the target may be called now. Returns the duration that
    /// the claim needs.
    fn try_reserve(&self, target: &ServiceName, bytes: u64) -> Option<Duration>;
    /// Gives a reserved slot back: the message was not written, or will not be handed over.
    fn release(&self, target: &ServiceName);

    /// What restricts the tenants of the target.
    fn flow_rules(&self, _target: &ServiceName) -> FlowRules {
        FlowRules::default()
    }

    /// The messages that this node is pushing to the target. Their claims last longer, until their results
    /// are written.
    fn in_progress(&self, _target: &ServiceName) -> FlowCounts {
        FlowCounts::default()
    }

    /// Whether all nodes of the built-in store recognise a repeated take by its tag.
    fn may_tag_takes(&self) -> bool {
        true
    }
}
