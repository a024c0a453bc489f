//! Bulk jobs, and commands about them, as logs and snapshots store them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frozen::{convert_all, frozen};
use super::{KIND_JOB_BEGIN, KIND_JOB_PROGRESS, KIND_JOB_STOP, KIND_SNAPSHOT_JOB, v0_6};
use crate::codec::{CodecError, Envelope, Kind, decode_body};
use crate::control::JobCommand;
use crate::formats::Formats;
use crate::id::{MessageId, ServiceName};
use crate::job::{
    Action, DeferredTargets, Job, JobCounts, JobCursor, JobId, JobItem, JobList, JobProgress, JobSpec,
    Selector,
};
use crate::time::Timestamp;

/// The later variants hold the conditions that only they have, so that other jobs keep their shape.
#[derive(Serialize, Deserialize)]
enum ActionV1 {
    Replay,
    Discard,
    Cancel,
    Resend,
    Erase { correlation_id: Option<Arc<str>>, with_copies: bool },
    Backfill { subscriber: Option<ServiceName> },
    ReplayByCause(CauseV1),
    DiscardByCause(CauseV1),
    ForTenant { tenant: Arc<str>, action: Box<Self> },
    SkippingOutOfOrder(Box<Self>),
}

#[derive(Serialize, Deserialize)]
struct CauseV1 {
    error: Option<Arc<str>>,
    target_reason: Option<Arc<str>>,
}

#[derive(Serialize, Deserialize)]
struct SelectorV1 {
    target: Option<ServiceName>,
    sender: Option<ServiceName>,
    message_type: Option<Arc<str>>,
    status: Option<Arc<str>>,
    reason: Option<Arc<str>>,
    error_contains: Option<Arc<str>>,
    http_status: Option<u16>,
    after: Option<Timestamp>,
    before: Option<Timestamp>,
    ids: Arc<[MessageId]>,
}

#[derive(Serialize, Deserialize)]
struct JobSpecV1 {
    action: ActionV1,
    selector: SelectorV1,
    per_second: u32,
    by: Arc<str>,
    reason: Option<Arc<str>>,
    started_at: Timestamp,
}

frozen!(struct JobCountsV1 of JobCounts { done: u64, skipped: u64, failed: u64 });
frozen!(struct ItemV1 of JobItem { id: MessageId, at: Timestamp });
frozen!(struct JobCursorV1 of JobCursor { list: JobListV1, after: Option<MessageId> });

/// One byte: the position of a state, or the number of another list.
#[derive(Serialize, Deserialize)]
struct JobListV1(u8);

impl From<JobList> for JobListV1 {
    fn from(list: JobList) -> Self {
        Self(match list {
            JobList::Status(position) => position,
            JobList::DeadHeads => 100,
            JobList::Keyed => 101,
            JobList::Unkeyed => 102,
            JobList::Sagas => 103,
        })
    }
}

impl From<JobListV1> for JobList {
    fn from(list: JobListV1) -> Self {
        match list.0 {
            100 => Self::DeadHeads,
            101 => Self::Keyed,
            102 => Self::Unkeyed,
            103 => Self::Sagas,
            position => Self::Status(position),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct JobV1 {
    id: u64,
    spec: JobSpecV1,
    sequence: u64,
    matched: Option<u64>,
    counts: JobCountsV1,
    page: Vec<ItemV1>,
    cursor: Option<JobCursorV1>,
    waits_for: Option<ServiceName>,
    stopped_by: Option<Arc<str>>,
    ended_at: Option<Timestamp>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct JobProgressV1 {
    job: u64,
    sequence: u64,
    at: Timestamp,
    matched: Option<u64>,
    counts: JobCountsV1,
    unfinished: Vec<ItemV1>,
    next: Vec<ItemV1>,
    cursor: Option<JobCursorV1>,
    waits_for: Option<ServiceName>,
}

/// Adds the deferred targets to a job or a progress report.
#[derive(Serialize, Deserialize)]
struct WithDeferredV2<V1> {
    first: V1,
    deferred: Vec<(ServiceName, Option<JobCursorV1>)>,
}

impl<V1: Serialize> WithDeferredV2<V1> {
    fn envelope(kind: Kind, first: V1, deferred: &DeferredTargets) -> Envelope {
        let deferred =
            deferred.iter().map(|(target, place)| (target.clone(), place.map(JobCursorV1::from))).collect();
        Envelope::required(kind, 2, &Self { first, deferred })
    }

    fn split(self) -> (V1, DeferredTargets) {
        (
            self.first,
            self.deferred.into_iter().map(|(target, place)| (target, place.map(JobCursor::from))).collect(),
        )
    }
}

#[derive(Serialize, Deserialize)]
struct StopV1 {
    job: u64,
    by: Arc<str>,
    at: Timestamp,
}

impl From<JobSpec> for JobSpecV1 {
    fn from(spec: JobSpec) -> Self {
        let JobSpec { action, selector, per_second, by, reason, started_at } = spec;
        let cause =
            || CauseV1 { error: selector.error.clone(), target_reason: selector.target_reason.clone() };
        let action = match action {
            Action::Replay if selector.has_exact_cause() => ActionV1::ReplayByCause(cause()),
            Action::Discard if selector.has_exact_cause() => ActionV1::DiscardByCause(cause()),
            Action::Backfill => ActionV1::Backfill { subscriber: selector.subscriber.clone() },
            Action::Replay => ActionV1::Replay,
            Action::Discard => ActionV1::Discard,
            Action::Cancel => ActionV1::Cancel,
            Action::Resend => ActionV1::Resend,
            Action::Erase => ActionV1::Erase {
                correlation_id: selector.correlation_id.clone(),
                with_copies: selector.with_copies,
            },
        };
        let action = match selector.tenant.clone() {
            Some(tenant) => ActionV1::ForTenant { tenant, action: Box::new(action) },
            None => action,
        };
        let action =
            if selector.skips_out_of_order { ActionV1::SkippingOutOfOrder(Box::new(action)) } else { action };
        Self { action, selector: selector.into(), per_second, by, reason, started_at }
    }
}

impl From<JobSpecV1> for JobSpec {
    fn from(spec: JobSpecV1) -> Self {
        let JobSpecV1 { action, selector, per_second, by, reason, started_at } = spec;
        let mut selector = Selector::from(selector);
        let action = action.unpack(&mut selector);
        Self { action, selector, per_second, by, reason, started_at }
    }
}

impl ActionV1 {
    /// Moves its conditions into the selector.
    fn unpack(self, selector: &mut Selector) -> Action {
        match self {
            Self::Replay => Action::Replay,
            Self::Discard => Action::Discard,
            Self::Cancel => Action::Cancel,
            Self::Resend => Action::Resend,
            Self::Erase { correlation_id, with_copies } => {
                (selector.correlation_id, selector.with_copies) = (correlation_id, with_copies);
                Action::Erase
            }
            Self::Backfill { subscriber } => {
                selector.subscriber = subscriber;
                Action::Backfill
            }
            Self::ReplayByCause(CauseV1 { error, target_reason }) => {
                (selector.error, selector.target_reason) = (error, target_reason);
                Action::Replay
            }
            Self::DiscardByCause(CauseV1 { error, target_reason }) => {
                (selector.error, selector.target_reason) = (error, target_reason);
                Action::Discard
            }
            Self::ForTenant { tenant, action } => {
                selector.tenant = Some(tenant);
                action.unpack(selector)
            }
            Self::SkippingOutOfOrder(action) => {
                selector.skips_out_of_order = true;
                action.unpack(selector)
            }
        }
    }
}

impl From<Selector> for SelectorV1 {
    fn from(selector: Selector) -> Self {
        let Selector {
            target,
            sender,
            message_type,
            status,
            reason,
            error_contains,
            http_status,
            after,
            before,
            ids,
            // These are part of the action.
            correlation_id: _,
            with_copies: _,
            subscriber: _,
            error: _,
            target_reason: _,
            tenant: _,
            skips_out_of_order: _,
        } = selector;
        let status = status.map(|status| status.into_str().into());
        Self { target, sender, message_type, status, reason, error_contains, http_status, after, before, ids }
    }
}

impl From<SelectorV1> for Selector {
    fn from(selector: SelectorV1) -> Self {
        let SelectorV1 {
            target,
            sender,
            message_type,
            status,
            reason,
            error_contains,
            http_status,
            after,
            before,
            ids,
        } = selector;
        // Only valid names are written, so this finds each state.
        let status = status.and_then(|status| status.parse().ok());
        Self {
            target,
            sender,
            message_type,
            status,
            reason,
            error_contains,
            http_status,
            after,
            before,
            ids,
            ..Self::default()
        }
    }
}

/// Leaves out the deferred targets. A reply does not need them: only the leader's own state guides the work.
impl From<Job> for JobV1 {
    fn from(job: Job) -> Self {
        let Job {
            id,
            spec,
            sequence,
            matched,
            counts,
            page,
            cursor,
            deferred: _,
            waits_for,
            stopped_by,
            ended_at,
        } = job;
        let spec = spec.into();
        let counts = counts.into();
        let cursor = cursor.map(JobCursorV1::from);
        let page = convert_all(page.iter().copied());
        Self { id: id.0, spec, sequence, matched, counts, page, cursor, waits_for, stopped_by, ended_at }
    }
}

impl From<JobV1> for Job {
    fn from(job: JobV1) -> Self {
        let JobV1 { id, spec, sequence, matched, counts, page, cursor, waits_for, stopped_by, ended_at } =
            job;
        let spec = spec.into();
        let counts = counts.into();
        let cursor = cursor.map(JobCursor::from);
        let page = convert_all::<_, JobItem>(page).into();
        let deferred = DeferredTargets::new();
        Self {
            id: JobId(id),
            spec,
            sequence,
            matched,
            counts,
            page,
            cursor,
            deferred,
            waits_for,
            stopped_by,
            ended_at,
        }
    }
}

impl From<JobProgress> for JobProgressV1 {
    fn from(sequence: JobProgress) -> Self {
        let JobProgress {
            job,
            sequence,
            at,
            matched,
            counts,
            unfinished,
            next,
            cursor,
            deferred: _,
            waits_for,
        } = sequence;
        let unfinished = convert_all(unfinished);
        let next = convert_all(next);
        let cursor = cursor.map(JobCursorV1::from);
        Self { job: job.0, sequence, at, matched, counts: counts.into(), unfinished, next, cursor, waits_for }
    }
}

impl From<JobProgressV1> for JobProgress {
    fn from(sequence: JobProgressV1) -> Self {
        let JobProgressV1 { job, sequence, at, matched, counts, unfinished, next, cursor, waits_for } =
            sequence;
        let unfinished = convert_all(unfinished);
        let next = convert_all(next);
        let cursor = cursor.map(JobCursor::from);
        let deferred = DeferredTargets::new();
        Self {
            job: JobId(job),
            sequence,
            at,
            matched,
            counts: counts.into(),
            unfinished,
            next,
            cursor,
            deferred,
            waits_for,
        }
    }
}

pub(super) fn encode(command: &JobCommand) -> Envelope {
    match command.clone() {
        JobCommand::Begin(spec) => Envelope::required(KIND_JOB_BEGIN, 1, &JobSpecV1::from(*spec)),
        JobCommand::Progress(mut progress) => {
            let deferred = std::mem::take(&mut progress.deferred);
            WithDeferredV2::envelope(KIND_JOB_PROGRESS, JobProgressV1::from(*progress), &deferred)
        }
        JobCommand::Stop { job, by, at } => {
            Envelope::required(KIND_JOB_STOP, 1, &StopV1 { job: job.0, by, at })
        }
    }
}

/// `None` if the kind is not about jobs.
pub(super) fn decode(kind: Kind, body: &[u8]) -> Result<Option<JobCommand>, CodecError> {
    Ok(Some(match kind {
        KIND_JOB_BEGIN => JobCommand::Begin(Box::new(decode_body::<JobSpecV1>(body)?.into())),
        KIND_JOB_PROGRESS => JobCommand::Progress(Box::new(decode_body::<JobProgressV1>(body)?.into())),
        KIND_JOB_STOP => {
            let StopV1 { job, by, at } = decode_body(body)?;
            JobCommand::Stop { job: JobId(job), by, at }
        }
        _ => return Ok(None),
    }))
}

/// Reads the second version of a progress report.
pub(super) fn decode_progress_v2(body: &[u8]) -> Result<JobCommand, CodecError> {
    let (first, deferred) = decode_body::<WithDeferredV2<JobProgressV1>>(body)?.split();
    Ok(JobCommand::Progress(Box::new(JobProgress { deferred, ..first.into() })))
}

/// Reads the second version of a job in a snapshot.
pub(super) fn decode_part_v2(body: &[u8]) -> Result<Job, CodecError> {
    let (first, deferred) = decode_body::<WithDeferredV2<JobV1>>(body)?.split();
    Ok(Job { deferred, ..first.into() })
}

/// A job as a snapshot stores it.
pub(super) fn snapshot_part(job: &Job, formats: Formats) -> Envelope {
    v0_6::encode(job, formats).unwrap_or_else(|| {
        WithDeferredV2::envelope(KIND_SNAPSHOT_JOB, JobV1::from(job.clone()), &job.deferred)
    })
}

pub(super) fn size_hint(command: &JobCommand) -> usize {
    const ITEM_BYTES: usize = 32;
    match command {
        JobCommand::Begin(spec) => 4_096 + spec.selector.ids.len() * ITEM_BYTES,
        JobCommand::Progress(progress) => {
            let deferred: usize =
                progress.deferred.keys().map(|target| target.as_str().len() + ITEM_BYTES).sum();
            512 + (progress.unfinished.len() + progress.next.len()) * ITEM_BYTES + deferred
        }
        JobCommand::Stop { .. } => 512,
    }
}

#[cfg(test)]
mod tests {
    use bincode::config::standard;
    use bincode::serde::{decode_from_slice, encode_to_vec};

    use super::*;

    #[test]
    fn each_list_of_a_cursor_is_stored_as_its_released_number() {
        for (list, number) in [
            (JobList::Status(2), 2),
            (JobList::DeadHeads, 100),
            (JobList::Keyed, 101),
            (JobList::Unkeyed, 102),
            (JobList::Sagas, 103),
        ] {
            let bytes = encode_to_vec(JobCursorV1::from(list.start()), standard()).unwrap();
            let (read, _): (JobCursorV1, _) = decode_from_slice(&bytes, standard()).unwrap();

            assert_eq!(bytes, [number, 0]);
            assert_eq!(JobCursor::from(read), list.start());
        }
    }
}
