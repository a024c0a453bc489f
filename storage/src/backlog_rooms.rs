//! The [`BacklogRoom`] of each target, shared between the tasks that accept messages and the one that
//! measures the stored queues.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use hub_core::backlog::{Backlog, BacklogLimits, BacklogSize};
use hub_core::fairness::{BacklogRoom, FlowCounts, FlowKey, Measurement};
use hub_core::id::ServiceName;
use hub_core::message::NewMessage;
use hub_core::port::StoreError;
use hub_core::time::Timestamp;
use parking_lot::Mutex;

use crate::queue_reader::QueueReader;

/// A shorter queue is measured only if it is large for its limits.
const MIN_MEASURED_LENGTH: u64 = 8;
/// A queue whose counters have not changed is measured in one of this many rounds.
const ROUNDS_PER_IDLE_MEASUREMENT: u64 = 4;

/// Gives the current limit on the scheduled messages of each target. By default there is none, and they count
/// towards the limits of the backlog.
#[derive(Clone, Default)]
pub struct ScheduledLimit(Option<Arc<dyn Fn() -> Option<BacklogSize> + Send + Sync>>);

impl ScheduledLimit {
    /// Asks this function each time.
    pub fn new(current: impl Fn() -> Option<BacklogSize> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(current)))
    }

    pub(crate) fn get(&self) -> Option<BacklogSize> {
        self.0.as_ref()?()
    }
}

impl fmt::Debug for ScheduledLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

#[derive(Default)]
pub(crate) struct BacklogRooms(Mutex<State>);

#[derive(Default)]
struct State {
    queues: HashMap<ServiceName, BacklogRoom>,
    /// How often all queues have been measured.
    rounds: u64,
}

impl BacklogRooms {
    /// Forgets everything, because another node accepts the messages now.
    pub(crate) fn clear(&self) {
        *self.0.lock() = State::default();
    }

    /// Counts a new message, and returns the limits on all open messages of its target that apply to it.
    pub(crate) fn admit(
        &self,
        message: &NewMessage,
        flow: FlowKey,
        limits: BacklogLimits,
        scheduled_limit: Option<BacklogSize>,
        now: Timestamp,
    ) -> BacklogLimits {
        let mut state = self.0.lock();
        // Until the first measurement, all stored messages may be scheduled ones.
        let unknown = scheduled_limit.filter(|_| state.rounds == 0 && !message.is_scheduled(now));

        let queue = state.queues.entry(message.target.clone()).or_default();
        let limits = queue.limits_for(message, flow, limits, scheduled_limit, now);
        queue.count(message, flow, now);
        limits.plus(unknown.unwrap_or_default())
    }

    /// Measures the queues that are long enough to matter, and forgets the others. `backlogs` has just been
    /// read.
    pub(crate) async fn measure(
        &self,
        reader: &dyn QueueReader,
        mut backlogs: HashMap<ServiceName, Backlog>,
        limits: BacklogLimits,
        scheduled_limit: Option<BacklogSize>,
    ) {
        let large =
            scheduled_limit.map_or_else(|| limits.size(), |limit| limit.at_most(limits.size())).scaled(0.25);
        backlogs.retain(|_, backlog| {
            let length = backlog.depth.saturating_sub(backlog.in_flight);
            length >= MIN_MEASURED_LENGTH || (backlog.depth > 0 && backlog.size().reaches(large))
        });

        {
            let State { queues, rounds } = &mut *self.0.lock();
            queues.values_mut().for_each(BacklogRoom::begin_measurement);
            queues.retain(|target, queue| backlogs.contains_key(target) || queue.record_empty());
            if !rounds.is_multiple_of(ROUNDS_PER_IDLE_MEASUREMENT) {
                backlogs.retain(|target, backlog| {
                    !queues.get(target).is_some_and(|queue| queue.is_unchanged(backlog))
                });
            }
        }

        for (target, backlog) in backlogs {
            if let Err(error) =
                self.measure_one(reader, &target, backlog, backlog.size().reaches(large)).await
            {
                tracing::debug!(%error, %target, "a queue could not be measured");
            }
        }
        self.0.lock().rounds += 1;
    }

    async fn measure_one(
        &self,
        reader: &dyn QueueReader,
        target: &ServiceName,
        backlog: Backlog,
        is_large: bool,
    ) -> Result<(), StoreError> {
        let scheduled = reader.count_scheduled(target).await?;
        let waiting = backlog.waiting(scheduled);
        let flows = match waiting.count {
            _ if !is_large => None,
            // The count would read all scheduled messages to find nothing.
            0 => Some(FlowCounts::default()),
            _ => Some(reader.count_flows(target, waiting).await?),
        };
        let measurement = Measurement { backlog, scheduled, flows };

        let sample = if self.with_queue(target, |queue| queue.needs_sample(&measurement)) {
            Some(reader.sample(target, waiting).await?)
        } else {
            None
        };
        self.with_queue(target, |queue| queue.record(measurement, sample.as_ref()));
        Ok(())
    }

    fn with_queue<T>(&self, target: &ServiceName, action: impl FnOnce(&mut BacklogRoom) -> T) -> T {
        action(self.0.lock().queues.entry(target.clone()).or_default())
    }
}
