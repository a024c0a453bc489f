//! Reads the messages of a [job](crate::job) from the store, by their ids: for the worker that carries it
//! out, and for the previews of the API.

mod backfill;
mod erasure;

use std::time::Instant;

use crate::control::State;
use crate::id::{MessageId, SagaId};
use crate::job::{Action, Exclusion, JobCursor, JobList, JobSpec};
use crate::message::{Cursor, Filter, ListOrder, Page, Record};
use crate::port::{Consistency, MessageStore, StoreError};

/// A part of the messages.
#[derive(Clone, Debug, Default)]
pub struct ScanPage {
    /// The messages that belong to the job. There may be none in this part, although others follow.
    pub records: Vec<Record>,
    /// The sagas that an erasure takes.
    pub sagas: Vec<SagaId>,
    /// The messages that meet the filter, but do not belong to the job.
    pub excluded: Vec<(MessageId, Exclusion)>,
    /// Where the next part begins; `None` at the end.
    pub next: Option<JobCursor>,
}

impl ScanPage {
    fn new(
        Page { items: mut records, damaged, .. }: Page,
        find_exclusion: impl Fn(&Record) -> Option<Exclusion>,
        next: Option<JobCursor>,
    ) -> Self {
        let mut excluded: Vec<_> = damaged.into_iter().map(|id| (id, Exclusion::Damaged)).collect();
        records.retain(|record| {
            let exclusion = find_exclusion(record);
            excluded.extend(exclusion.map(|exclusion| (record.message.id, exclusion)));
            exclusion.is_none()
        });
        Self { records, sagas: Vec::new(), excluded, next }
    }
}

/// Reads the next part, of about `limit` messages.
///
/// # Errors
/// The store cannot be read.
pub async fn scan(
    store: &dyn MessageStore,
    state: &State,
    spec: &JobSpec,
    place: JobCursor,
    limit: u32,
    deadline: Instant,
) -> Result<ScanPage, StoreError> {
    if spec.action == Action::Erase {
        return erasure::scan(store, &state.sagas, spec, place, limit, deadline).await;
    }

    let statuses = spec.statuses();
    let (status, next_list) = match place.list {
        JobList::Status(position) => {
            let next = position.saturating_add(1);
            let is_last = usize::from(next) >= statuses.len();
            (statuses.get(usize::from(position)), (!is_last).then_some(JobList::Status(next)))
        }
        JobList::DeadHeads => (statuses.first(), Some(JobList::Keyed)),
        JobList::Keyed => (statuses.first(), Some(JobList::Unkeyed)),
        JobList::Unkeyed => (statuses.first(), None),
        JobList::Sagas => (None, None),
    };
    let Some(&status) = status else { return Ok(ScanPage::default()) };

    let mut page = if spec.selector.ids.is_empty() {
        let order =
            if place.list == JobList::Unkeyed { ListOrder::OldestFirst } else { ListOrder::NewestFirst };
        let filter = Filter { order, ..spec.filter(Some(status)) };
        store.list(&filter, place.after.map(Cursor), limit).await?
    } else {
        read_ids(store, spec, place.after, limit, deadline).await?
    };

    let is_in_list = |record: &Record| match place.list {
        JobList::DeadHeads => record.is_dead_head(),
        JobList::Keyed => record.message.ordering_key.is_some() && !record.is_dead_head(),
        JobList::Unkeyed => record.message.ordering_key.is_none(),
        JobList::Status(_) | JobList::Sagas => true,
    };
    let records = &mut page.items;
    records.retain(|record| record.status == status && is_in_list(record));

    if spec.needs_last_attempt() {
        store.load_last_attempts(records, deadline).await?;
    }
    records.retain(|record| spec.matches(record));
    if let Some(subscriber) = &spec.selector.subscriber {
        records.retain(|record| backfill::is_lacking(record, subscriber, state));
    }

    let next = page
        .next
        .map(|cursor| JobCursor { after: Some(cursor.0), ..place })
        .or_else(|| next_list.map(JobList::start));
    Ok(ScanPage::new(page, |record| Exclusion::find(spec, record, spec.started_at), next))
}

/// Reads the next part for a job that names its messages, newest first.
async fn read_ids(
    store: &dyn MessageStore,
    spec: &JobSpec,
    after: Option<MessageId>,
    limit: u32,
    deadline: Instant,
) -> Result<Page, StoreError> {
    let mut ids: Vec<MessageId> = spec.selector.ids.to_vec();
    ids.retain(|id| after.is_none_or(|after| *id < after));
    ids.sort_unstable_by(|one, other| other.cmp(one));
    ids.dedup();
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let is_last = ids.len() <= limit;
    ids.truncate(limit);

    let (mut items, mut damaged) = (Vec::new(), Vec::new());
    for (id, found) in ids.iter().zip(store.get_many(&ids, Consistency::Stale, deadline).await) {
        match found {
            Err(StoreError::Corrupt(_)) => damaged.push(*id),
            record => items.extend(record?),
        }
    }
    Ok(Page { items, next: ids.last().copied().filter(|_| !is_last).map(Cursor), damaged })
}
