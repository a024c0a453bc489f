//! The order in which a job sends messages with ordering keys again: that in which they first joined their keys.
//!
//! Ids do not show it. They follow the clocks of the nodes, and a held message joins its key only at its release.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::time::Instant;

use super::{JobCursor, JobSpec, ScanPage};
use crate::id::{MessageId, ServiceName};
use crate::message::{MAX_PAGE_BYTES, Record};
use crate::port::{Consistency, MessageStore, StoreError};

/// Messages from before version 0.4 may have no place. They come first, by the time of their acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    place: Option<i64>,
    /// The id of a subscriber's copy has only the millisecond of its publication.
    publication_or_id: MessageId,
    id: MessageId,
}

/// The list [`JobCursor::KEYED`] of one job, sorted.
#[derive(Debug, Default)]
pub struct KeyOrder {
    targets: BTreeMap<SortKey, ServiceName>,
    positions: HashMap<MessageId, SortKey>,
}

impl KeyOrder {
    /// Adds messages of the list.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn extend(
        &mut self,
        store: &dyn MessageStore,
        records: &[Record],
        deadline: Instant,
    ) -> Result<(), StoreError> {
        for (record, position) in records.iter().zip(read_positions(store, records, deadline).await?) {
            self.targets.insert(position, record.message.target.clone());
            self.positions.insert(position.id, position);
        }
        Ok(())
    }

    /// Reads the next `limit` messages again, and returns those that still belong to the job.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn scan(
        &self,
        store: &dyn MessageStore,
        spec: &JobSpec,
        after: Option<MessageId>,
        limit: u32,
        deadline: Instant,
    ) -> Result<ScanPage, StoreError> {
        let start = match after {
            Some(id) => self.position_of(store, id, deadline).await?,
            None => None,
        };
        let remaining = self
            .targets
            .range((start.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
            .filter(|(_, target)| spec.selector.target.as_ref().is_none_or(|only| only == *target));

        let statuses = spec.statuses();
        let mut page = ScanPage { next: Some(JobCursor::UNKEYED), ..ScanPage::default() };
        let mut bytes = 0;
        for (count, (position, _)) in (1..).zip(remaining) {
            let record = read_intact(store, position.id, deadline).await?;
            if let Some(record) =
                record.filter(|record| statuses.contains(&record.status) && spec.matches(record))
            {
                bytes += record.message.content.len();
                page.records.push(record);
            }

            if count >= limit || bytes >= MAX_PAGE_BYTES {
                page.next = Some(JobCursor { after: Some(position.id), ..JobCursor::KEYED });
                break;
            }
        }
        Ok(page)
    }

    /// The list lacks what an earlier leader has replayed. If that is deleted, too, the job goes on with all that is left.
    async fn position_of(
        &self,
        store: &dyn MessageStore,
        id: MessageId,
        deadline: Instant,
    ) -> Result<Option<SortKey>, StoreError> {
        if let Some(position) = self.positions.get(&id) {
            return Ok(Some(*position));
        }

        let record = read_intact(store, id, deadline).await?;
        Ok(read_positions(store, record.as_slice(), deadline).await?.pop())
    }
}

async fn read_positions(
    store: &dyn MessageStore,
    records: &[Record],
    deadline: Instant,
) -> Result<Vec<SortKey>, StoreError> {
    let ids: Vec<_> = records.iter().map(|record| record.message.id).collect();
    let places = store.key_places(&ids, deadline).await?;

    let position = |Record { message, .. }: &Record| SortKey {
        place: places.get(&message.id).copied(),
        publication_or_id: message.publication().map_or(message.id, |(_, publication)| publication),
        id: message.id,
    };
    Ok(records.iter().map(position).collect())
}

/// Leaves out a damaged message, as lists do. The store reports it.
async fn read_intact(
    store: &dyn MessageStore,
    id: MessageId,
    deadline: Instant,
) -> Result<Option<Record>, StoreError> {
    match store.get(id, Consistency::Stale, deadline).await {
        Err(StoreError::Corrupt(_)) => Ok(None),
        result => result,
    }
}
