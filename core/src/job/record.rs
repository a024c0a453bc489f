//! How far a job has come, and what its leader reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::{Action, JobId, JobSpec};
use crate::id::{MessageId, ServiceName};
use crate::message::Record;
use crate::time::Timestamp;

/// What an ended job shows instead of the target's reason in its filter.
pub(super) const FORGOTTEN_REASON: &str = "(not kept)";

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Status {
    Running,
    /// It cannot go on before the backlog of a target has capacity, or before running attempts have ended.
    Waiting,
    /// It was stopped, and finishes the page that it has begun.
    Stopping,
    Stopped,
    /// It has gone through all messages.
    Finished,
}

/// How its messages ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCounts {
    /// The job's action was applied to them.
    pub done: u64,
    /// Not done, because the message had changed or expired.
    pub skipped: u64,
    /// Not done, because the store refused it for good, or retention has overtaken a backfill.
    pub failed: u64,
}

impl JobCounts {
    #[must_use]
    pub const fn total(self) -> u64 {
        self.done.saturating_add(self.skipped).saturating_add(self.failed)
    }

    const fn plus(self, more: Self) -> Self {
        Self {
            done: self.done.saturating_add(more.done),
            skipped: self.skipped.saturating_add(more.skipped),
            failed: self.failed.saturating_add(more.failed),
        }
    }
}

/// One message of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobItem {
    pub id: MessageId,
    /// When it died, or was accepted: a letter that has died again since has another time.
    pub at: Timestamp,
}

impl JobItem {
    /// A message as it was found.
    #[must_use]
    pub fn new(spec: &JobSpec, record: &Record) -> Self {
        Self { id: record.message.id, at: JobSpec::time_of(spec.action, record) }
    }
}

/// One of the lists that a job goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobList {
    /// The messages in one state, by its position among the states that the job goes through.
    Status(u8),
    /// The dead letters that block their ordering keys. A job that keeps the order of keys begins with them:
    /// the others may wait for a backlog that only these can drain.
    DeadHeads,
    /// The other messages with a key. The job reads them through the workers' `KeyOrder`.
    Keyed,
    /// Those without a key.
    Unkeyed,
    /// The sagas that have ended, which an erasure goes through after the messages. Their ids take the place
    /// of message ids, in a cursor and in a page.
    Sagas,
}

impl Default for JobList {
    fn default() -> Self {
        Self::Status(0)
    }
}

impl JobList {
    /// The cursor of its first page.
    #[must_use]
    pub const fn start(self) -> JobCursor {
        JobCursor { list: self, after: None }
    }
}

/// Where the next page begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCursor {
    /// The list that the page is part of.
    pub list: JobList,
    /// The page follows this id, or is the first of its list if `None`.
    pub after: Option<MessageId>,
}

/// The targets that a job has passed over because their backlogs were full, each with its own cursor, or
/// `None` once it is done. The job's common cursor skips the messages of all of them.
pub type DeferredTargets = BTreeMap<ServiceName, Option<JobCursor>>;

/// A bulk job and its progress, as the control state holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Its number: later jobs have higher ones.
    pub id: JobId,
    /// What the operator asked for.
    pub spec: JobSpec,
    /// Reports taken so far.
    pub sequence: u64,
    /// How many messages there were at the start; `None` until they are counted.
    pub matched: Option<u64>,
    /// How the messages that it has gone through ended.
    pub counts: JobCounts,
    /// The messages that are being worked on.
    pub page: Arc<[JobItem]>,
    /// Where the next page begins; `None` if only deferred targets can have messages after `page`.
    pub cursor: Option<JobCursor>,
    /// The targets that have their own places.
    pub deferred: DeferredTargets,
    /// The target whose backlog or attempts it waits for.
    pub waits_for: Option<ServiceName>,
    pub stopped_by: Option<Arc<str>>,
    pub ended_at: Option<Timestamp>,
}

/// What the leader reports about a job: how the noted page went, and which page is next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobProgress {
    pub job: JobId,
    /// The job's sequence number when the page was noted. A report about another page has no effect, so it is
    /// safe to repeat one.
    pub sequence: u64,
    /// When, in the time of the message store.
    pub at: Timestamp,
    /// How many messages there are, once they are counted.
    pub matched: Option<u64>,
    /// How the messages of the noted page ended.
    pub counts: JobCounts,
    /// Those of them that have to be tried again.
    pub unfinished: Vec<JobItem>,
    pub next: Vec<JobItem>,
    /// Where the page after that begins; `None` if only deferred targets can have one.
    pub cursor: Option<JobCursor>,
    /// The same for the deferred targets.
    pub deferred: DeferredTargets,
    /// The target whose backlog or attempts the job waits for.
    pub waits_for: Option<ServiceName>,
}

impl Job {
    /// A job that has done nothing yet.
    #[must_use]
    pub fn new(id: JobId, spec: JobSpec) -> Self {
        Self {
            id,
            spec,
            sequence: 0,
            matched: None,
            counts: JobCounts::default(),
            page: Arc::default(),
            cursor: Some(JobCursor::default()),
            deferred: DeferredTargets::new(),
            waits_for: None,
            stopped_by: None,
            ended_at: None,
        }
    }

    #[must_use]
    pub const fn status(&self) -> Status {
        match (self.ended_at, &self.stopped_by, &self.waits_for) {
            (Some(_), Some(_), _) => Status::Stopped,
            (Some(_), None, _) => Status::Finished,
            (None, Some(_), _) => Status::Stopping,
            (None, None, Some(_)) => Status::Waiting,
            (None, None, None) => Status::Running,
        }
    }

    /// How many messages it has not gone through; `None` until they are counted.
    #[must_use]
    pub fn remaining(&self) -> Option<u64> {
        Some(self.matched?.saturating_sub(self.counts.total()))
    }

    /// Takes a report; `false` if it is about another page, or contradicts the page.
    pub(super) fn apply_progress(&mut self, progress: &JobProgress) -> bool {
        let reported = progress.counts.total().saturating_add(progress.unfinished.len() as u64);
        // No leader postpones messages before the formats of version 0.3.
        let may_postpone = self.spec.action == Action::Cancel;
        let noted = self.page.len() as u64;
        // A backfill reports with its count how many publications have expired.
        let is_count = self.spec.action == Action::Backfill && self.matched.is_none();
        let fits_page = reported == noted || (may_postpone && reported < noted) || is_count;
        if self.ended_at.is_some() || progress.sequence != self.sequence || !fits_page {
            return false;
        }
        self.sequence += 1;
        self.counts = self.counts.plus(progress.counts);
        self.matched = progress.matched.or(self.matched).map(|matched| matched.max(self.counts.total()));
        self.waits_for.clone_from(&progress.waits_for);
        // Once it is stopped, it begins nothing new.
        let next = if self.stopped_by.is_none() { progress.next.as_slice() } else { &[] };
        self.page = progress.unfinished.iter().chain(next).copied().collect();
        self.cursor = progress.cursor;
        self.deferred.clone_from(&progress.deferred);
        let has_read_all = self.cursor.is_none() && self.deferred.values().all(Option::is_none);
        if self.page.is_empty() && (has_read_all || self.stopped_by.is_some()) {
            self.end(progress.at);
        }
        true
    }

    /// Stops it, at once if it has no page under way.
    pub(super) fn stop(&mut self, by: &Arc<str>, at: Timestamp) {
        if self.ended_at.is_some() || self.stopped_by.is_some() {
            return;
        }
        self.stopped_by = Some(Arc::clone(by));
        if self.page.is_empty() {
            self.end(at);
        }
    }

    fn end(&mut self, at: Timestamp) {
        self.ended_at = Some(at);
        self.waits_for = None;
        self.deferred.clear();

        // A target may quote the content, and no erasure reaches a job.
        if self.spec.selector.target_reason.as_ref().is_some_and(|reason| !reason.is_empty()) {
            self.spec.selector.target_reason = Some(FORGOTTEN_REASON.into());
        }

        if self.stopped_by.is_none() {
            // The rest had changed or ended before the job got to them. For a backfill, that leaves a gap.
            let rest = self.remaining().unwrap_or_default();
            let count = if self.spec.action == Action::Backfill {
                &mut self.counts.failed
            } else {
                &mut self.counts.skipped
            };
            *count = count.saturating_add(rest);
            self.matched = Some(self.counts.total());
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use uuid::Uuid;

    use super::super::Selector;
    use super::*;
    use crate::message::{Message, Status as MessageStatus};

    /// A dead letter with this number, dead since `at`.
    pub(in crate::job) fn dead(number: u128, at: i64) -> Record {
        Record {
            message: Message {
                id: MessageId(Uuid::from_u128(number)),
                sender: "shop".parse().unwrap(),
                target: "stock".parse().unwrap(),
                message_type: "t".into(),
                content: "1".into(),
                metadata: None,
                priority: crate::message::Priority::default(),
                created_at: Timestamp::from_millis(1_000),
                expires_at: None,
                max_retries: None,
                traceparent: None,
                ordering_key: None,
                extras: None,
            },
            status: MessageStatus::DeadLetter,
            retry_count: 3,
            processed_at: Some(Timestamp::from_millis(at)),
            error_message: Some("target answered 503".into()),
            dead_reason: Some("exhausted".into()),
            deliver_at: None,
            retry_at: None,
            holder: None,
            attempts: Vec::new(),
        }
    }

    pub(in crate::job) fn order(action: Action) -> JobSpec {
        JobSpec {
            action,
            selector: Selector { target: Some("stock".parse().unwrap()), ..Selector::default() },
            per_second: 100,
            by: "ops".into(),
            reason: None,
            started_at: Timestamp::from_millis(10_000),
        }
    }

    fn item(number: u128) -> JobItem {
        JobItem { id: MessageId(Uuid::from_u128(number)), at: Timestamp::EPOCH }
    }

    fn progress(job: &Job) -> JobProgress {
        let counts = JobCounts { done: job.page.len() as u64, ..JobCounts::default() };
        let (job, progress, at) = (job.id, job.sequence, Timestamp::from_millis(20_000));
        let unfinished = Vec::new();
        let next = Vec::new();
        JobProgress {
            job,
            sequence: progress,
            at,
            matched: None,
            counts,
            unfinished,
            next,
            cursor: None,
            deferred: DeferredTargets::new(),
            waits_for: None,
        }
    }

    fn running() -> Job {
        let mut job = Job::new(JobId(1), order(Action::Replay));
        let first = JobProgress { matched: Some(5), cursor: job.cursor, ..progress(&job) };
        assert!(job.apply_progress(&first));
        let page = JobProgress { next: vec![item(9), item(8)], cursor: job.cursor, ..progress(&job) };
        assert!(job.apply_progress(&page));
        job
    }

    #[test]
    fn a_report_counts_once() {
        let mut job = running();
        let next = JobProgress { next: vec![item(7)], cursor: job.cursor, ..progress(&job) };
        assert!(job.apply_progress(&next));
        let before = job.clone();
        assert!(!job.apply_progress(&next), "a repeat after a lost answer");
        assert_eq!(job, before);
        assert_eq!((job.counts.done, job.remaining(), job.status()), (2, Some(3), Status::Running));
    }

    #[test]
    fn an_ended_job_forgets_what_the_target_has_said() {
        let mut spec = order(Action::Discard);
        spec.selector.target_reason = Some("ada@example.com is blocked".into());
        let mut job = Job::new(JobId(1), spec);

        job.stop(&"ops".into(), Timestamp::EPOCH);

        assert_eq!(job.spec.selector.target_reason.as_deref(), Some(FORGOTTEN_REASON));
    }

    #[test]
    fn a_report_must_account_for_the_whole_page() {
        let mut job = running();
        let short = JobProgress { counts: JobCounts { done: 1, ..JobCounts::default() }, ..progress(&job) };
        assert!(!job.apply_progress(&short));
        assert!(job.apply_progress(&JobProgress { unfinished: vec![item(8)], ..short }));
        assert_eq!((job.page.as_ref(), job.status()), ([item(8)].as_slice(), Status::Running));
        let last = progress(&job);
        assert!(job.apply_progress(&last));
        // The other three were gone when their page came.
        assert_eq!(job.counts, JobCounts { done: 2, skipped: 3, failed: 0 });
        assert_eq!((job.remaining(), job.status()), (Some(0), Status::Finished));
    }

    #[test]
    fn a_job_does_not_end_before_its_deferred_targets() {
        let mut job = running();
        let deferred = |place| DeferredTargets::from([("stock".parse().unwrap(), place)]);
        assert!(job.apply_progress(&JobProgress {
            deferred: deferred(Some(JobCursor::default())),
            ..progress(&job)
        }));
        assert_eq!((job.status(), job.remaining()), (Status::Running, Some(3)));
        assert!(job.apply_progress(&JobProgress { deferred: deferred(None), ..progress(&job) }));
        assert_eq!(job.status(), Status::Finished);
    }

    #[test]
    fn a_stopped_job_finishes_its_page_and_begins_no_other() {
        let mut job = running();
        job.stop(&"ops".into(), Timestamp::from_millis(15_000));
        assert_eq!(job.status(), Status::Stopping);
        let next = JobProgress { next: vec![item(7)], cursor: job.cursor, ..progress(&job) };
        assert!(job.apply_progress(&next));
        assert_eq!((job.status(), job.page.len(), job.remaining()), (Status::Stopped, 0, Some(3)));
        assert!(!job.apply_progress(&JobProgress { sequence: job.sequence, ..next }), "the job has ended");
    }
}
