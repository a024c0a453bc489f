//! Reads the messages of a job from the store: newest first, unless the job must keep the order of their keys.

use std::time::Instant;

use super::{Exclusion, JobCursor, JobSpec};
use crate::id::MessageId;
use crate::message::{Cursor, Filter, ListOrder, Record, Status};
use crate::port::{Consistency, MessageStore, StoreError};

/// A part of the messages.
#[derive(Clone, Debug, Default)]
pub struct ScanPage {
    /// The messages that belong to the job. There may be none in this part, although others follow.
    pub records: Vec<Record>,
    /// The reason for each message that meets the filter, but does not belong to the job.
    pub excluded: Vec<Exclusion>,
    /// Where the next part begins; `None` at the end.
    pub next: Option<JobCursor>,
}

/// Messages, and the id after which more follow.
type Part = (Vec<Record>, Option<MessageId>);

/// Reads the next part, of about `limit` messages.
///
/// # Errors
/// The store cannot be read.
pub async fn scan(
    store: &dyn MessageStore,
    spec: &JobSpec,
    place: JobCursor,
    limit: u32,
    deadline: Instant,
) -> Result<ScanPage, StoreError> {
    let statuses = spec.statuses();
    let list = JobCursor { after: None, ..place };
    let (status, next_list) = match list {
        JobCursor::DEAD_HEADS => (statuses.first(), Some(JobCursor::IN_ORDER)),
        JobCursor::IN_ORDER => (statuses.first(), None),
        _ => {
            let next = JobCursor { list: place.list.saturating_add(1), after: None };
            (statuses.get(usize::from(place.list)), (usize::from(next.list) < statuses.len()).then_some(next))
        }
    };
    let Some(&status) = status else { return Ok(ScanPage::default()) };

    let (mut records, after) = if list == JobCursor::IN_ORDER {
        read_in_order(store, spec, status, place.after, limit, deadline).await?
    } else if spec.selector.ids.is_empty() {
        let page = store.list(&spec.filter(status), place.after.map(Cursor), limit).await?;
        (page.items, page.next.map(|cursor| cursor.0))
    } else {
        read_ids(store, spec, place.after, limit, deadline).await?
    };

    let is_in_list = |record: &Record| match list {
        JobCursor::DEAD_HEADS => record.is_dead_head(),
        JobCursor::IN_ORDER => !record.is_dead_head(),
        _ => true,
    };
    records.retain(|record| record.status == status && is_in_list(record) && spec.matches(record));

    let mut excluded = Vec::new();
    records.retain(|record| {
        let exclusion = Exclusion::find(spec, record, spec.started_at);
        excluded.extend(exclusion);
        exclusion.is_none()
    });

    let next = after.map(|after| JobCursor { after: Some(after), ..place }).or(next_list);
    Ok(ScanPage { records, excluded, next })
}

/// Reads the next part for a job that names its messages, newest first.
async fn read_ids(
    store: &dyn MessageStore,
    spec: &JobSpec,
    after: Option<MessageId>,
    limit: u32,
    deadline: Instant,
) -> Result<Part, StoreError> {
    let mut ids: Vec<MessageId> = spec.selector.ids.to_vec();
    ids.retain(|id| after.is_none_or(|after| *id < after));
    ids.sort_unstable_by(|one, other| other.cmp(one));
    ids.dedup();
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let is_last = ids.len() <= limit;
    ids.truncate(limit);

    let mut records = Vec::new();
    for id in &ids {
        records.extend(store.get(*id, Consistency::Stale, deadline).await?);
    }
    Ok((records, ids.last().copied().filter(|_| !is_last)))
}

/// Where a message stands in the order of acceptance. The id of a subscriber's copy has only the millisecond of its publication.
fn acceptance_order(record: &Record) -> (i64, MessageId, MessageId) {
    let id = record.message.id;
    (id.timestamp_ms(), record.message.publication().map_or(id, |(_, publication)| publication), id)
}

/// Reads the next part in the order of acceptance.
async fn read_in_order(
    store: &dyn MessageStore,
    spec: &JobSpec,
    status: Status,
    after: Option<MessageId>,
    limit: u32,
    deadline: Instant,
) -> Result<Part, StoreError> {
    let (mut records, next) = if spec.selector.ids.is_empty() {
        let filter = Filter { order: ListOrder::OldestFirst, ..spec.filter(status) };
        read_whole_milliseconds(store, &filter, after, limit).await?
    } else {
        read_ids(store, spec, None, u32::MAX, deadline).await?
    };

    if let Some(after) = after {
        // If this is no message, or a deleted one, the part begins with its millisecond.
        let start = MessageId::first_at(after.time());
        let last = store.get(after, Consistency::Stale, deadline).await?;
        let last = last.as_ref().map_or_else(|| (after.timestamp_ms(), start, start), acceptance_order);
        records.retain(|record| acceptance_order(record) > last);
    }

    records.sort_unstable_by_key(acceptance_order);
    Ok((records, next))
}

/// Reads from the millisecond of `from` on, and never stops within one.
async fn read_whole_milliseconds(
    store: &dyn MessageStore,
    filter: &Filter,
    from: Option<MessageId>,
    limit: u32,
) -> Result<Part, StoreError> {
    let start = from.map(|id| MessageId::first_at(id.time()));
    let mut cursor = start.map(Cursor);
    let mut records = Vec::new();

    loop {
        let page = store.list(filter, cursor, limit).await?;
        records.extend(page.items);
        cursor = page.next;

        let Some(Cursor(last)) = cursor else { return Ok((records, None)) };
        let end = MessageId::first_at(last.time());
        if Some(end) > start {
            records.retain(|record| record.message.id < end);
            return Ok((records, Some(end)));
        }
    }
}
