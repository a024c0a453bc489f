//! Reads the messages of a job from the store, newest first.

use std::time::Instant;

use super::{Exclusion, JobCursor, JobSpec};
use crate::id::MessageId;
use crate::message::{Cursor, Record};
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

/// Reads the next part, of at most `limit` messages.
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
    let lists = spec.statuses();
    let Some(status) = lists.get(usize::from(place.list)).copied() else { return Ok(ScanPage::default()) };
    let (mut records, after) = if spec.selector.ids.is_empty() {
        let page = store.list(&spec.filter(status), place.after.map(Cursor), limit).await?;
        (page.items, page.next.map(|cursor| cursor.0))
    } else {
        scan_ids(store, spec, place, limit, deadline).await?
    };
    records.retain(|record| record.status == status && spec.matches(record));
    let mut excluded = Vec::new();
    records.retain(|record| {
        let exclusion = Exclusion::find(spec, record, spec.started_at);
        excluded.extend(exclusion);
        exclusion.is_none()
    });
    let following = place.list.saturating_add(1);
    let next = match after {
        Some(after) => Some(JobCursor { after: Some(after), ..place }),
        None if usize::from(following) < lists.len() => Some(JobCursor { list: following, after: None }),
        None => None,
    };
    Ok(ScanPage { records, excluded, next })
}

/// Reads the next part for a job that names its messages.
async fn scan_ids(
    store: &dyn MessageStore,
    spec: &JobSpec,
    place: JobCursor,
    limit: u32,
    deadline: Instant,
) -> Result<(Vec<Record>, Option<MessageId>), StoreError> {
    let mut ids: Vec<MessageId> = spec.selector.ids.to_vec();
    ids.retain(|id| place.after.is_none_or(|after| *id < after));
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
