//! Finds open messages in the order of an index, without writing the working set first.
//!
//! A scan reads from the database only what the set may lack, and the set's version of a row wins. So the
//! result does not depend on what a node has cached, and every node decides the same.

use std::collections::BTreeMap;
use std::ops::Range;

use hub_core::fairness::Head;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Priority;
use hub_core::time::Timestamp;

use super::index::{Queue, key_position, queue_position};
use super::working_set::WorkingSet;
use crate::sqlite::error::DbError;
use crate::sqlite::table::backlog::Counters;
use crate::sqlite::table::deliveries::{self, IndexPosition, TargetKey};
use crate::sqlite::write_connection::WriteConnection;

/// Maximum number of rows in one read.
const MAX_PAGE_SIZE: usize = 256;

const WHOLE_INDEX: Range<IndexPosition> = IndexPosition::MIN..IndexPosition::MAX;

/// Scans the open messages. Those that it returns are in the set afterwards. Every call is cancel safe.
pub(in crate::sqlite) struct IndexScanner<'a> {
    pub(super) connection: &'a WriteConnection,
    pub(super) set: &'a mut WorkingSet,
    pub(super) backlog: &'a BTreeMap<ServiceName, Counters>,
}

impl IndexScanner<'_> {
    /// When the first waiting message of each priority became or becomes due. Those behind the head of an
    /// ordering key do not count.
    pub(super) async fn first_due(
        &mut self,
        target: &ServiceName,
    ) -> Result<Vec<(Priority, Timestamp)>, DbError> {
        let mut all = Vec::new();
        for priority in (0..).map_while(Priority::new) {
            let first = self.first_time(Queue::Waiting(target.clone(), priority)).await?;
            all.extend(first.map(|due| (priority, due)));
        }
        Ok(all)
    }

    /// The first waiting messages of a queue that are due in a range of time.
    pub(super) async fn waiting(
        &mut self,
        queue: &Queue,
        due: &Range<Timestamp>,
        limit: u32,
    ) -> Result<Vec<Head>, DbError> {
        let range = IndexPosition::before(due.start.as_millis())..IndexPosition::before(due.end.as_millis());
        let found = self.scan(queue.clone(), range, limit as usize).await?;
        Ok(found.iter().map(|at| Head { due: Timestamp::from_millis(at.value), id: at.id }).collect())
    }

    /// When the first claim expired or expires.
    pub(in crate::sqlite) async fn first_claim_end(&mut self) -> Result<Option<Timestamp>, DbError> {
        self.first_time(Queue::Claimed).await
    }

    /// The first messages whose claims have expired.
    pub(super) async fn expired_claims(
        &mut self,
        now: Timestamp,
        limit: u32,
    ) -> Result<Vec<MessageId>, DbError> {
        let range = IndexPosition::MIN..IndexPosition::before(now.as_millis().saturating_add(1));
        Ok(self.scan(Queue::Claimed, range, limit as usize).await?.iter().map(|at| at.id).collect())
    }

    /// The message with the lowest place of each key that has any, in the order of their ids.
    pub(super) async fn first_of_keys(
        &mut self,
        mut keys: Vec<TargetKey>,
    ) -> Result<Vec<MessageId>, DbError> {
        let mut found = Vec::with_capacity(keys.len());
        // A row that is read may belong to a message that has ended in the set. The next round then reads the
        // row after it.
        loop {
            let mut unread = Vec::new();
            for key in keys {
                let is_cached = self.has_all_of(&key.0);
                let index = self.set.indexes.key(key.clone());
                if is_cached {
                    index.unread = IndexPosition::MAX;
                }
                found.extend(index.first());
                unread.extend(index.needs_read().then_some((key, index.unread)));
            }
            if unread.is_empty() {
                // Cached keys were found first, and nodes differ in what they have cached.
                found.sort_unstable();
                return Ok(found);
            }
            let rows = deliveries::next_of_keys(self.connection.lock().await?.sql(), &unread).await?;
            keys = unread.into_iter().map(|(key, _)| key).collect();
            for key in &keys {
                self.set.indexes.key(key.clone()).unread = IndexPosition::MAX;
            }
            for row in rows {
                if let Some((key, at)) = key_position(&row) {
                    self.set.indexes.key(key).unread = at.next();
                }
                self.set.cache_delivery(row);
            }
        }
    }

    /// Whether the set has every open message of the target.
    fn has_all_of(&self, target: &ServiceName) -> bool {
        self.set.indexes.count(target) == self.backlog.get(target).map_or(0, |counters| counters.depth)
    }

    async fn first_time(&mut self, queue: Queue) -> Result<Option<Timestamp>, DbError> {
        Ok(self.scan(queue, WHOLE_INDEX, 1).await?.first().map(|at| Timestamp::from_millis(at.value)))
    }

    /// The first `limit` rows of a queue in a range.
    async fn scan(
        &mut self,
        queue: Queue,
        range: Range<IndexPosition>,
        limit: usize,
    ) -> Result<Vec<IndexPosition>, DbError> {
        let mut unread = self.set.indexes.queue(queue.clone()).unread;
        // The rows before the range may be millions. If they are skipped, they stay unread.
        let skips_rows = unread < range.start;
        unread = unread.max(range.start);
        // With one more row, the next scan knows where the queue begins.
        let mut page_size = limit.saturating_add(1);
        loop {
            let index = self.set.indexes.queue(queue.clone());
            if !skips_rows {
                index.unread = unread;
            }
            let found = index.cached(range.start..range.end.min(unread), limit);
            if found.len() == limit || unread >= range.end {
                return Ok(found);
            }
            unread = self.read_page(&queue, unread, page_size.min(MAX_PAGE_SIZE)).await?;
            page_size = page_size.saturating_mul(2);
        }
    }

    /// Adds the next stored rows of a queue to the set. Returns where the rest begins.
    async fn read_page(
        &mut self,
        queue: &Queue,
        from: IndexPosition,
        size: usize,
    ) -> Result<IndexPosition, DbError> {
        let rows = match queue {
            Queue::Waiting(target, _) | Queue::Flow(target, ..) if self.has_all_of(target) => Vec::new(),
            Queue::Waiting(target, priority) => {
                deliveries::waiting(self.connection.lock().await?.sql(), target, *priority, from, size)
                    .await?
            }
            Queue::Flow(target, priority, flow) => {
                let flow = (target, *priority, *flow);
                deliveries::waiting_in_flow(self.connection.lock().await?.sql(), flow, from, size).await?
            }
            Queue::Claimed => deliveries::claimed(self.connection.lock().await?.sql(), from, size).await?,
        };
        let last = rows.get(size - 1).and_then(queue_position);
        let rest = last.map_or(IndexPosition::MAX, |(_, at)| at.next());
        if rest <= from {
            return Err(DbError::Corrupt("an index of the open messages is out of order".to_owned()));
        }
        for row in rows {
            self.set.cache_delivery(row);
        }
        Ok(rest)
    }
}
