//! A random sample of the messages that wait for a target, and what it says about their flows.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::backlog::BacklogSize;
use crate::id::ServiceName;
use crate::message::Extras;

const MAX_SAMPLED: u64 = 500;
const MIN_SAMPLED: u64 = 32;
/// A store may have to read the content of each sampled message.
const MAX_SAMPLED_BYTES: u64 = 32 << 20;

/// Whose messages share one turn in a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowId {
    pub sender: ServiceName,
    /// Its messages without a tenant are one flow.
    pub tenant: Option<Arc<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SampledMessage {
    flow: FlowId,
    was_scheduled: bool,
}

impl SampledMessage {
    /// `is_delayed`: whether its `deliver_at` is later than its creation.
    pub fn new(sender: ServiceName, extras: Option<&Extras>, is_delayed: bool) -> Self {
        // A message that the hub makes has such a `deliver_at` if it is stored late.
        let is_derived =
            extras.is_some_and(|extras| extras.publication_id.is_some() || extras.is_from_saga_or_schedule());
        let tenant = extras.and_then(|extras| extras.tenant.clone());
        Self { flow: FlowId { sender, tenant }, was_scheduled: is_delayed && !is_derived }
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

    /// How often each flow occurs, most often first.
    fn hits(&self) -> Vec<(&FlowId, u32)> {
        let mut hits = BTreeMap::new();
        for message in &self.messages {
            *hits.entry(&message.flow).or_default() += 1;
        }

        let mut hits = Vec::from_iter(hits);
        hits.sort_by_key(|(_, hits)| Reverse(*hits));
        hits
    }

    /// A flow that occurs once may have no other message.
    fn is_significant(&self, hits: u32) -> bool {
        hits > 1 || self.is_complete
    }

    /// How many messages each sampled one stands for.
    fn weight(&self) -> f64 {
        if self.is_complete { 1.0 } else { self.population as f64 / self.messages.len().max(1) as f64 }
    }

    /// The fraction that was scheduled, and has become due since.
    pub(super) fn scheduled_fraction(&self) -> f64 {
        self.messages.iter().filter(|message| message.was_scheduled).count() as f64
            / self.messages.len().max(1) as f64
    }
}
