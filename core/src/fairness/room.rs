//! Decides up to which limits a target takes each new message. Scheduled messages have a limit of their own,
//! and small flows get extra room in a backlog that a flood has filled.

use std::collections::HashMap;

use super::key::SenderKey;
use super::{FlowCounts, FlowKey, FlowSample};
use crate::backlog::{Backlog, BacklogLimits, BacklogSize};
use crate::message::NewMessage;
use crate::time::Timestamp;

/// A queue that changes is sampled again after this many measurements.
const MEASUREMENTS_PER_SAMPLE: u32 = 10;

/// The stored queue of a target.
#[derive(Clone, Debug, Default)]
pub struct Measurement {
    /// Its counters.
    pub backlog: Backlog,
    /// The messages that are scheduled for later.
    pub scheduled: BacklogSize,
    /// The waiting messages of each flow; `None` if the backlog is far from its limits.
    pub flows: Option<FlowCounts>,
}

/// Open messages, by the limit that they count towards.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    scheduled: BacklogSize,
    others: BacklogSize,
}

/// How many messages wait, by flow and by sender.
#[derive(Debug, Default)]
struct FlowSizes {
    flows: FlowCounts,
    senders: HashMap<SenderKey, SenderSize>,
    largest_sender: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct SenderSize {
    count: u64,
    largest_flow: u64,
}

impl FlowSizes {
    fn add(&mut self, flow: FlowKey, count: u64) {
        self.flows.add(flow, count);

        let sender = self.senders.entry(flow.sender()).or_default();
        sender.count += count;
        sender.largest_flow = sender.largest_flow.max(self.flows.get(flow));
        self.largest_sender = self.largest_sender.max(sender.count);
    }
}

/// What one node knows about the backlog of one target.
#[derive(Debug, Default)]
pub struct BacklogRoom {
    /// As last counted, with what this node has been sent since.
    sizes: FlowSizes,
    /// The counters at the last measurement.
    backlog: Option<Backlog>,
    /// How many messages were scheduled then.
    measured_scheduled: u64,
    load: Load,
    /// What has arrived since the last measurement began.
    new_load: Load,
    /// What was scheduled in the interval before that. Its write may have ended after the measurement, and
    /// counting it twice refuses nothing.
    recently_scheduled: BacklogSize,
    /// How many messages have arrived since it ended.
    arrivals: u64,
    /// The fraction of the waiting messages that was accepted as scheduled.
    scheduled_fraction: f64,
    /// How many more measurements may find a change before the next sample.
    changes_until_sample: u32,
    was_found_empty: bool,
}

impl BacklogRoom {
    /// Counts a message that the store is about to write, for the limits of the next ones.
    pub fn count(&mut self, message: &NewMessage, flow: FlowKey, now: Timestamp) {
        self.arrivals += 1;
        if message.may_start(now) {
            self.sizes.add(flow, 1);
        }

        if message.hold.is_none() {
            let Load { scheduled, others } = &mut self.new_load;
            let part = if message.is_scheduled(now) { scheduled } else { others };
            *part = part.plus(BacklogSize { count: 1, bytes: message.bytes() });
        }
    }

    /// The limits on all open messages of the target, up to which it takes this one. Without a
    /// `scheduled_limit`, scheduled messages count like others.
    pub fn limits_for(
        &self,
        message: &NewMessage,
        flow: FlowKey,
        limits: BacklogLimits,
        scheduled_limit: Option<BacklogSize>,
        now: Timestamp,
    ) -> BacklogLimits {
        let extra_room = self.extra_room(flow, limits);
        let Some(scheduled_limit) = scheduled_limit else {
            return limits.plus(extra_room.unwrap_or_default());
        };

        // Scheduled messages that have become due count towards their own limit until they end. They fill the
        // backlog, too, but never its extra room.
        let became_due = self.load.others.scaled(self.scheduled_fraction);
        if message.is_scheduled(now) {
            let others = self.load.others.minus(became_due).plus(self.new_load.others);
            return limits.for_scheduled(scheduled_limit, others);
        }

        let extra_room = extra_room.map(|room| room.plus(became_due)).unwrap_or_default();
        limits.plus(self.scheduled(scheduled_limit)).plus(extra_room)
    }

    /// About how much is scheduled for later.
    fn scheduled(&self, limit: BacklogSize) -> BacklogSize {
        // New messages beyond the limit were refused.
        let new = self.recently_scheduled.plus(self.new_load.scheduled);
        self.load.scheduled.plus(new.at_most(limit.minus(self.load.scheduled)))
    }

    /// By how much a small flow may exceed the limits. The tenants of a large sender get only half of the
    /// room, so that the rest stays for other senders.
    fn extra_room(&self, flow: FlowKey, limits: BacklogLimits) -> Option<BacklogSize> {
        let FlowSizes { flows, senders, largest_sender } = &self.sizes;
        let sender = senders.get(&flow.sender()).copied().unwrap_or_default();
        let levels = [(sender.count, *largest_sender, 0.5), (flows.get(flow), sender.largest_flow, 0.25)];

        // No single flow gets more than half of its room.
        let is_small = |(own, largest, room): &(u64, u64, f64)| {
            (*own as f64) < (*largest).min(limits.count) as f64 * room / 2.0
        };
        let (_, _, room) = levels.into_iter().find(is_small)?;
        Some(limits.size().scaled(room))
    }

    /// Whether a measurement would find nothing new, except for retries that have become due.
    pub fn is_unchanged(&self, backlog: &Backlog) -> bool {
        self.backlog.as_ref() == Some(backlog) && self.arrivals == 0 && self.load.scheduled.count == 0
    }

    /// Call this once the counters are read: what arrives from now on is missing from the measurement.
    pub fn begin_measurement(&mut self) {
        let Load { scheduled, others } = std::mem::take(&mut self.new_load);
        let earlier = std::mem::replace(&mut self.recently_scheduled, scheduled);

        // These estimates hold until the measurement ends.
        self.load =
            Load { scheduled: self.load.scheduled.plus(earlier), others: self.load.others.plus(others) };
    }

    /// Takes the place of [`Self::record`] if the stored queue is nearly empty. Returns whether anything is
    /// left to remember.
    pub fn record_empty(&mut self) -> bool {
        // The first batch of a flood may still have been on its way to the store.
        if self.backlog.is_none() && self.arrivals > 0 && !self.was_found_empty {
            self.was_found_empty = true;
            return true;
        }

        *self = Self { recently_scheduled: self.recently_scheduled, ..Self::default() };
        self.recently_scheduled.count > 0
    }

    /// Whether [`Self::record`] should get a sample with this measurement.
    pub fn needs_sample(&self, measurement: &Measurement) -> bool {
        let waiting = measurement.backlog.waiting(measurement.scheduled).count;
        let became_due = self.measured_scheduled.saturating_sub(measurement.scheduled.count);
        let is_outdated = self.changes_until_sample == 0 || became_due * 10 > waiting;

        measurement.flows.is_some() && waiting > 0 && is_outdated
    }

    /// Corrects the estimates.
    pub fn record(&mut self, measurement: Measurement, sample: Option<&FlowSample>) {
        let Measurement { backlog, scheduled, flows } = measurement;
        let has_changed = self.backlog != Some(backlog) || self.measured_scheduled != scheduled.count;

        (self.scheduled_fraction, self.changes_until_sample) = match sample {
            Some(sample) => (sample.scheduled_fraction(), MEASUREMENTS_PER_SAMPLE),
            None if flows.is_none() => (0.0, 0),
            None => (self.scheduled_fraction, self.changes_until_sample.saturating_sub(has_changed.into())),
        };

        self.sizes = FlowSizes::default();
        flows.iter().flat_map(FlowCounts::iter).for_each(|(flow, count)| self.sizes.add(flow, count));

        self.load = Load { scheduled, others: backlog.size().minus(scheduled) };
        self.backlog = Some(backlog);
        self.measured_scheduled = scheduled.count;
        self.arrivals = 0;
    }
}

#[cfg(test)]
mod tests;
