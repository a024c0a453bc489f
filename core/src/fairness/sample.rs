//! A random sample of the messages that wait for a target, and what it says about their flows.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::ServiceName;
use crate::message::{Extras, NewMessage, Priority};
use crate::port::BacklogSize;

const MAX_SAMPLED: u64 = 500;
const MIN_SAMPLED: u64 = 32;
/// A store may have to read the content of each sampled message.
const MAX_SAMPLED_BYTES: u64 = 32 << 20;

/// Whose messages share one turn in a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowId {
    /// The sending service.
    pub sender: ServiceName,
    /// Its messages without a tenant are one flow.
    pub tenant: Option<Arc<str>>,
}

impl FlowId {
    fn new(sender: ServiceName, extras: Option<&Extras>) -> Self {
        Self { sender, tenant: extras.and_then(|extras| extras.tenant.clone()) }
    }

    pub(super) fn of(message: &NewMessage) -> Self {
        Self::new(message.sender.clone(), message.extras.as_deref())
    }
}

/// One message of a sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SampledMessage {
    flow: FlowId,
    priority: Priority,
    was_scheduled: bool,
}

impl SampledMessage {
    /// `is_delayed`: whether its `deliver_at` is later than its creation.
    pub fn new(sender: ServiceName, extras: Option<&Extras>, priority: Priority, is_delayed: bool) -> Self {
        // A message that the hub makes has such a `deliver_at` if it is stored late.
        let is_derived =
            extras.is_some_and(|extras| extras.publication_id.is_some() || extras.is_from_saga_or_schedule());
        Self { flow: FlowId::new(sender, extras), priority, was_scheduled: is_delayed && !is_derived }
    }
}

/// Some of the open messages of a target that are neither claimed nor scheduled for later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowSample {
    /// The chosen ones.
    pub messages: Vec<SampledMessage>,
    /// How many there were to choose from.
    pub population: u64,
    /// Whether all were chosen. They were counted a moment earlier, so the two numbers can still differ.
    pub is_complete: bool,
}

impl FlowSample {
    /// A store reads no more, even if the queue has grown since it was counted.
    pub const MAX_LEN: u32 = 2_000;

    /// A sample of these messages takes one in this many.
    pub fn stride(waiting: BacklogSize) -> u64 {
        let average_bytes = waiting.bytes / waiting.count.max(1);
        let wanted = (MAX_SAMPLED_BYTES / average_bytes.max(1)).clamp(MIN_SAMPLED, MAX_SAMPLED);
        waiting.count.div_ceil(wanted).max(1)
    }

    /// The flows with their estimated sizes, largest first.
    pub fn largest_flows(&self) -> Vec<(FlowId, u64)> {
        let known = self.hits().into_iter().filter(|(_, hits)| self.is_significant(*hits));
        known.map(|(flow, hits)| (flow.clone(), (f64::from(hits) * self.weight()).round() as u64)).collect()
    }

    /// A sample for each priority that occurs.
    pub(super) fn by_priority(&self) -> impl Iterator<Item = (Priority, Self)> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for message in &self.messages {
            parts.entry(message.priority).or_default().push(message.clone());
        }

        parts.into_iter().map(|(priority, messages)| {
            let population = (messages.len() as f64 * self.weight()).round() as u64;
            (priority, Self { messages, population, is_complete: self.is_complete })
        })
    }

    /// How often each flow occurs, most often first.
    pub(super) fn hits(&self) -> Vec<(&FlowId, u32)> {
        let mut hits = BTreeMap::new();
        for message in &self.messages {
            *hits.entry(&message.flow).or_default() += 1;
        }

        let mut hits = Vec::from_iter(hits);
        hits.sort_by_key(|(_, hits)| Reverse(*hits));
        hits
    }

    /// A flow that occurs once may have no other message.
    pub(super) fn is_significant(&self, hits: u32) -> bool {
        hits > 1 || self.is_complete
    }

    /// How many messages each sampled one stands for.
    pub(super) fn weight(&self) -> f64 {
        if self.is_complete { 1.0 } else { self.population as f64 / self.messages.len().max(1) as f64 }
    }

    /// The fraction that was scheduled, and has become due since.
    pub(super) fn scheduled_fraction(&self) -> f64 {
        self.messages.iter().filter(|message| message.was_scheduled).count() as f64
            / self.messages.len().max(1) as f64
    }
}
