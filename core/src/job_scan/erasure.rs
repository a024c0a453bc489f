//! Reads what a job erases: first the messages, then the sagas. A saga is found by its steps, because it
//! holds their contents before and after their messages exist.

use std::collections::BTreeMap;
use std::time::Instant;

use uuid::Uuid;

use super::ScanPage;
use crate::id::{MessageId, SagaId};
use crate::job::{Exclusion, JobCursor, JobList, JobSpec, MAX_CLOCK_SKEW};
use crate::message::{Cursor, Record, Template};
use crate::port::{MessageStore, StoreError};
use crate::saga::{Saga, Sagas};

/// Most rows of the archive in one read. A saga can have over 100 KiB.
const MAX_ARCHIVE_ROWS: u32 = 200;

pub(super) async fn scan(
    store: &dyn MessageStore,
    sagas: &Sagas,
    spec: &JobSpec,
    place: JobCursor,
    limit: u32,
    deadline: Instant,
) -> Result<ScanPage, StoreError> {
    if place.list == JobList::Sagas {
        return scan_sagas(store, sagas, spec, place.after, deadline).await;
    }

    let mut page = store.list(&spec.filter(None), place.after.map(Cursor), limit).await?;
    page.items.retain(|record| spec.matches(record));

    let next =
        page.next.map_or(JobList::Sagas.start(), |cursor| JobCursor { after: Some(cursor.0), ..place });
    let find_exclusion = |record: &Record| {
        Exclusion::find(spec, record, spec.started_at).or_else(|| Exclusion::from_erasure(record, sagas))
    };
    Ok(ScanPage::new(page, find_exclusion, Some(next)))
}

async fn scan_sagas(
    store: &dyn MessageStore,
    sagas: &Sagas,
    spec: &JobSpec,
    after: Option<MessageId>,
    deadline: Instant,
) -> Result<ScanPage, StoreError> {
    let from = after.map_or(Uuid::nil(), |after| Uuid::from_u128(after.0.as_u128().saturating_add(1)));
    let rows = store.list_archive(from, MAX_ARCHIVE_ROWS, deadline).await?;

    // The id of a saga begins with its time, so the rows beyond the start of the job hold none that it takes.
    let is_full = rows.len() >= MAX_ARCHIVE_ROWS as usize;
    let latest = spec.started_at.plus(MAX_CLOCK_SKEW);
    let last = rows.last().map(|row| MessageId(row.id)).filter(|last| is_full && last.time() <= latest);

    let mut is_taken = BTreeMap::new();
    for row in rows {
        is_taken.extend(row.into_saga()?.map(|saga| (saga.id, takes(spec, &saga))));
    }

    // The control state forgets no saga before the archive has it, and it was read first.
    let until = last.map_or(Uuid::max(), |last| last.0);
    for (id, saga) in sagas.ended().range(SagaId(from)..=SagaId(until)) {
        *is_taken.entry(*id).or_default() |= takes(spec, saga);
    }

    // The last page names each open saga by its current message.
    let open = sagas.open().values().filter(|saga| last.is_none() && takes(spec, saga));

    Ok(ScanPage {
        records: Vec::new(),
        excluded: open.map(|saga| (saga.current.message, Exclusion::OpenSaga)).collect(),
        sagas: is_taken.into_iter().filter_map(|(id, is_taken)| is_taken.then_some(id)).collect(),
        next: last.map(|last| JobCursor { list: JobList::Sagas, after: Some(last) }),
    })
}

/// Whether a saga was open within the times of the job, and has a step that meets the other conditions.
fn takes(spec: &JobSpec, saga: &Saga) -> bool {
    let selector = &spec.selector;
    let was_open = selector.after.is_none_or(|after| saga.ended_at().is_none_or(|end| end >= after))
        && selector.before.is_none_or(|before| saga.created_at < before)
        && saga.created_at <= spec.started_at.plus(MAX_CLOCK_SKEW);

    let shared_id = saga.correlation_id();
    let matches = |template: &Template| {
        let is_correlated = |id: &str| id == shared_id || template.correlation_id.as_deref() == Some(id);
        selector.target.as_ref().is_none_or(|target| *target == template.target)
            && selector.sender.as_ref().is_none_or(|sender| *sender == template.sender)
            && selector.message_type.as_ref().is_none_or(|kind| *kind == template.message_type)
            && (selector.tenant.is_none() || selector.tenant == template.tenant)
            && selector.correlation_id.as_deref().is_none_or(is_correlated)
    };

    // A saga that only waits has no message, but its key and its signals can hold personal data.
    let matches_itself = selector.target.is_none()
        && selector.message_type.is_none()
        && selector.tenant.is_none()
        && (selector.sender.is_none() || selector.sender.as_ref() == saga.definition.sender())
        && selector.correlation_id.as_deref().is_none_or(|id| id == shared_id);

    saga.erased_at.is_none() && was_open && (matches_itself || saga.definition.templates().any(matches))
}
