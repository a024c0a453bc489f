//! What one node knows about the queue of one target, and what it decides for each new message: its limits
//! and its position.

use std::collections::BTreeMap;

use super::shares::{Shares, Standing};
use super::{DueProfile, FlowId, FlowSample};
use crate::message::{NewMessage, Priority};
use crate::port::{Backlog, BacklogLimits, BacklogSize};
use crate::time::Timestamp;

/// As the virtual time of a message with an ordering key: it goes before all others once it is the head of
/// its key. With any other time, a new head gets no further than the due time of the first message, which a
/// whole flood may share.
pub const FRONT_OF_QUEUE: Timestamp = Timestamp::EPOCH;

/// Up to this rank, a message counts as being at the front.
const MAX_FRONT_RANK: f64 = 100.0;
/// A message stays at the end unless it would pass this many others, and a quarter of all. So flows of
/// similar size keep the order of their arrival.
const MIN_PASSED: f64 = 8.0;
/// A queue that changes is sampled again after this many measurements.
const MEASUREMENTS_PER_SAMPLE: u32 = 10;
/// A node assumes that it sees at least this part of each flow.
const MIN_SEEN_FRACTION: f64 = 0.2;

/// The stored queue of a target.
#[derive(Clone, Debug, Default)]
pub struct Measurement {
    /// Its counters.
    pub backlog: Backlog,
    /// The messages that are scheduled for later.
    pub scheduled: BacklogSize,
    /// For each priority that has due messages.
    pub profiles: BTreeMap<Priority, DueProfile>,
}

/// A position before the end of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// When the message counts as due.
    pub virtual_time: Timestamp,
    /// Whether few messages should go before it.
    pub is_at_front: bool,
}

/// Open messages, by the limit that they count towards.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    scheduled: BacklogSize,
    others: BacklogSize,
}

/// Messages between two measurements, through all nodes.
struct Changes {
    accepted: f64,
    ended: f64,
    delivered: f64,
}

/// The fair queue of one target.
#[derive(Debug, Default)]
pub struct FairQueue {
    /// What each flow would have left if it had got exactly its share. One that has got more still has that
    /// here, which moves its next messages back. So small flows cannot starve a flood.
    ideal: BTreeMap<Priority, Shares>,
    /// What each flow has in the store.
    stored: Shares,
    profiles: BTreeMap<Priority, DueProfile>,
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
    /// How many measurements have found a change since the last sample.
    changes_since_sample: u32,
    was_found_empty: bool,
}

impl FairQueue {
    /// Counts a message that the store is about to write, for the limits of the next ones.
    pub fn count(&mut self, message: &NewMessage, now: Timestamp) {
        self.arrivals += 1;
        if message.hold.is_none() {
            let Load { scheduled, others } = &mut self.new_load;
            let part = if message.is_scheduled(now) { scheduled } else { others };
            *part = part.plus(BacklogSize { count: 1, bytes: message.bytes() });
        }
    }

    /// Chooses the position of a due message that has to wait; `None` is the end of the queue. `due_at` is
    /// its time there, by the store's clock.
    pub fn place(&mut self, message: &NewMessage, due_at: Timestamp) -> Option<Placement> {
        let flow = FlowId::of(message);
        let ideal = self.ideal.entry(message.priority).or_default();
        let profile = self.profiles.entry(message.priority).or_default();
        let (rank, length) = (ideal.rank(&flow), ideal.total());

        let wanted = if length - rank >= MIN_PASSED.max(length / 4.0) {
            // It goes before the flood's message of the same round.
            profile.time_at((rank - 1.0).max(0.0), length, due_at).unwrap_or(due_at)
        } else {
            profile.extend(length, due_at);
            due_at
        };

        // It does not pass the last message of its own flow.
        self.stored.add(&flow, 1.0);
        let share = ideal.add(&flow, 1.0)?;
        let virtual_time = share.last.map_or(wanted, |last| wanted.max(last)).min(due_at);
        share.last = Some(virtual_time);

        (virtual_time < due_at).then_some(Placement { virtual_time, is_at_front: rank <= MAX_FRONT_RANK })
    }

    /// The limits on all open messages of the target, up to which it takes this one. Without a
    /// `scheduled_limit`, scheduled messages count like others.
    pub fn limits_for(
        &self,
        message: &NewMessage,
        limits: BacklogLimits,
        scheduled_limit: Option<BacklogSize>,
        now: Timestamp,
    ) -> BacklogLimits {
        let extra_room = self.extra_room(&FlowId::of(message), limits);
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
    fn extra_room(&self, flow: &FlowId, limits: BacklogLimits) -> Option<BacklogSize> {
        // No single flow gets more than half of its room.
        let is_small = |standing: Standing, room: f64| {
            standing.own < standing.largest.min(limits.count as f64) * room / 2.0
        };

        let levels = [(self.stored.among_senders(flow), 0.5), (self.stored.among_tenants(flow), 0.25)];
        let (_, room) = levels.into_iter().find(|(standing, room)| is_small(*standing, *room))?;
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
        // Scheduled messages may become due beside a larger backlog, which the model explains.
        let became_due = self.measured_scheduled.saturating_sub(measurement.scheduled.count) as f64;
        let is_outdated =
            became_due * 10.0 > measurement.waiting() || self.changes_since_sample >= MEASUREMENTS_PER_SAMPLE;

        measurement.waiting() > 0.0 && (!self.explains(measurement) || is_outdated)
    }

    /// Whether the model still describes the queue. It knows less than half after a start, after scheduled
    /// messages have become due, or if other nodes accept most. And it cannot tell whose messages were
    /// cancelled or have expired.
    fn explains(&self, measurement: &Measurement) -> bool {
        let Changes { ended, delivered, .. } = self.changes(&measurement.backlog);
        let is_purged = ended - delivered >= MIN_PASSED.max(ended / 10.0);
        !is_purged && self.modelled() * 2.0 >= measurement.waiting()
    }

    fn modelled(&self) -> f64 {
        self.ideal.values().map(Shares::total).sum()
    }

    /// Corrects the estimates.
    pub fn record(&mut self, measurement: Measurement, sample: Option<&FlowSample>) {
        // While nothing is due, no flow takes anything from another, so the model can begin anew.
        let restarts = !self.explains(&measurement) || measurement.profiles.is_empty();
        let waiting = measurement.waiting();
        let Measurement { backlog, scheduled, profiles } = measurement;

        let mut served = self.served(&backlog).max(self.modelled() - waiting);
        for shares in self.ideal.values_mut().rev() {
            let rest = (served - shares.total()).max(0.0);
            shares.serve(served);
            served = rest;
        }
        self.stored.serve_down_to(waiting);
        self.changes_since_sample +=
            u32::from(self.backlog != Some(backlog) || self.measured_scheduled != scheduled.count);

        if let Some(sample) = sample {
            self.stored = Shares::from_sample(sample);
            self.scheduled_fraction = sample.scheduled_fraction();
            self.changes_since_sample = 0;
            if restarts {
                self.ideal = sample
                    .by_priority()
                    .map(|(priority, part)| (priority, Shares::from_sample(&part)))
                    .collect();
            }
        }

        self.load = Load { scheduled, others: backlog.size().minus(scheduled) };
        self.backlog = Some(backlog);
        self.measured_scheduled = scheduled.count;
        self.profiles = profiles;
        self.arrivals = 0;
    }

    /// How many messages have ended since the last measurement. A node that sees a third of the arrivals
    /// counts a third of them: otherwise a flow that uses all nodes would look small to each.
    fn served(&self, backlog: &Backlog) -> f64 {
        let Changes { accepted, ended, .. } = self.changes(backlog);
        let seen = if accepted > 0.0 { self.arrivals as f64 / accepted } else { 1.0 };
        ended * seen.clamp(MIN_SEEN_FRACTION, 1.0)
    }

    fn changes(&self, backlog: &Backlog) -> Changes {
        let before = self.backlog.as_ref().unwrap_or(backlog);
        let accepted = backlog.accepted_total.saturating_sub(before.accepted_total);
        Changes {
            accepted: accepted as f64,
            ended: (before.depth + accepted).saturating_sub(backlog.depth) as f64,
            delivered: backlog.delivered_total.saturating_sub(before.delivered_total) as f64,
        }
    }
}

impl Measurement {
    fn waiting(&self) -> f64 {
        self.backlog.waiting(self.scheduled).count as f64
    }
}
