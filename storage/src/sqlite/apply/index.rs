//! The indexes of `deliveries`, for the rows in the working set. Pure: `scan` reads what they lack.
//!
//! Each index knows up to which position the set has every row. Before that position, it answers without the
//! database.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Priority;
use hub_core::time::Timestamp;

use crate::sqlite::table::deliveries::{DeliveryRow, IndexPosition, TargetKey};

/// The cached rows of one queue or ordering key, in the order of the database's index.
#[derive(Debug)]
pub(super) struct CachedIndex {
    cached: BTreeSet<IndexPosition>,
    /// From here on, the database may have rows that the set lacks.
    pub(super) unread: IndexPosition,
}

impl Default for CachedIndex {
    fn default() -> Self {
        Self { cached: BTreeSet::new(), unread: IndexPosition::MIN }
    }
}

impl CachedIndex {
    /// The first cached rows in a range, which may be empty.
    pub(super) fn cached(&self, range: Range<IndexPosition>, limit: usize) -> Vec<IndexPosition> {
        self.cached.range(range.start..).take_while(|at| **at < range.end).take(limit).copied().collect()
    }

    /// The first row, unless the database may have an earlier one.
    pub(super) fn first(&self) -> Option<MessageId> {
        self.cached.first().filter(|at| **at < self.unread).map(|at| at.id)
    }

    /// Whether only the database can tell which row is the first.
    pub(super) fn needs_read(&self) -> bool {
        self.first().is_none() && self.unread < IndexPosition::MAX
    }
}

/// Rows that are ordered by a time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Queue {
    /// The unclaimed messages of a target with one priority, by when they are due.
    Waiting(ServiceName, Priority),
    /// Those of them that belong to one flow.
    Flow(ServiceName, Priority, FlowKey),
    /// All claimed messages, by the end of their claim.
    Claimed,
}

/// Where a row is queued; `None` while it is behind the head of its ordering key.
pub(super) fn queue_position(row: &DeliveryRow) -> Option<(Queue, IndexPosition)> {
    let (queue, time) = match row.holder {
        Some(holder) => (Queue::Claimed, holder.lease_end),
        None if row.due < Timestamp::MAX => (Queue::Waiting(row.target.clone(), row.priority), row.due),
        None => return None,
    };
    Some((queue, IndexPosition { value: time.as_millis(), id: row.id }))
}

/// Where a waiting row is in its flow.
fn flow_position(row: &DeliveryRow) -> Option<(Queue, IndexPosition)> {
    let at = IndexPosition { value: row.retry_at()?.as_millis(), id: row.id };
    Some((Queue::Flow(row.target.clone(), row.priority, row.flow), at))
}

fn queue_positions(row: &DeliveryRow) -> [Option<(Queue, IndexPosition)>; 2] {
    [queue_position(row), flow_position(row)]
}

/// Where a row is in its ordering key.
pub(super) fn key_position(row: &DeliveryRow) -> Option<(TargetKey, IndexPosition)> {
    let position = row.position.as_ref()?;
    Some((
        (row.target.clone(), Arc::clone(&position.key)),
        IndexPosition { value: position.place, id: row.id },
    ))
}

/// All indexes of the working set.
#[derive(Debug, Default)]
pub(super) struct CachedIndexes {
    queues: HashMap<Queue, CachedIndex>,
    keys: HashMap<TargetKey, CachedIndex>,
    counts: HashMap<ServiceName, u64>,
}

impl CachedIndexes {
    pub(super) fn queue(&mut self, queue: Queue) -> &mut CachedIndex {
        self.queues.entry(queue).or_default()
    }

    pub(super) fn key(&mut self, key: TargetKey) -> &mut CachedIndex {
        self.keys.entry(key).or_default()
    }

    /// How many rows of the target are cached.
    pub(super) fn count(&self, target: &ServiceName) -> u64 {
        self.counts.get(target).copied().unwrap_or(0)
    }

    /// Whether the row is claimed, or all that must go before it are cached. Otherwise it is in a backlog,
    /// and will not end soon.
    pub(super) fn is_near_head(&self, row: &DeliveryRow) -> bool {
        let is_read = |index: Option<&CachedIndex>, at| index.is_some_and(|index| at < index.unread);
        match queue_position(row) {
            Some((Queue::Claimed, _)) => true,
            Some((queue, at)) => is_read(self.queues.get(&queue), at),
            None => key_position(row).is_some_and(|(key, at)| is_read(self.keys.get(&key), at)),
        }
    }

    pub(super) fn insert(&mut self, row: &DeliveryRow) {
        *self.counts.entry(row.target.clone()).or_default() += 1;
        self.for_each_index(row, |index, at| {
            index.cached.insert(at);
        });
    }

    /// Changes a row. It must keep its target and its place in its ordering key.
    pub(super) fn update(&mut self, row: &mut DeliveryRow, change: impl FnOnce(&mut DeliveryRow)) {
        let before = queue_positions(row);
        change(row);
        let after = queue_positions(row);
        if before == after {
            return;
        }
        for (queue, at) in before.into_iter().flatten() {
            self.queue(queue).cached.remove(&at);
        }
        for (queue, at) in after.into_iter().flatten() {
            self.queue(queue).cached.insert(at);
        }
    }

    /// Removes the row of a message that has ended.
    pub(super) fn remove(&mut self, row: &DeliveryRow) {
        if let Some(count) = self.counts.get_mut(&row.target) {
            *count -= 1;
        }
        self.for_each_index(row, |index, at| {
            index.cached.remove(&at);
        });
    }

    /// Removes a row that stays in the database.
    pub(super) fn evict(&mut self, row: &DeliveryRow) {
        self.remove(row);
        self.for_each_index(row, |index, at| index.unread = index.unread.min(at));
    }

    /// Forgets the ordering keys and flows without cached rows: unlike targets, they are unbounded.
    pub(super) fn trim(&mut self) {
        self.keys.retain(|_, index| !index.cached.is_empty());
        self.queues.retain(|queue, index| !matches!(queue, Queue::Flow(..)) || !index.cached.is_empty());
    }

    fn for_each_index(&mut self, row: &DeliveryRow, visit: impl Fn(&mut CachedIndex, IndexPosition)) {
        for (queue, at) in queue_positions(row).into_iter().flatten() {
            visit(self.queue(queue), at);
        }
        if let Some((key, at)) = key_position(row) {
            visit(self.key(key), at);
        }
    }
}
