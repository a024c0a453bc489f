//! Works on one job during one term: counts its messages, then notes a page, works on it, and reports the
//! result together with the next page.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::control::{Command, JobCommand};
use hub_core::id::{MessageId, RequestId};
use hub_core::job::{Action, Job, JobCounts, JobCursor, JobId, JobList, JobProgress};
use hub_core::message::{Filter, Record, Status};
use hub_core::port::{Consistency, StoreError, Submitted};
use tokio::sync::Mutex;
use uuid::Uuid;

use super::Ports;
use super::batch::BatchRunner;
use super::next_page::{NextPage, PageReader};
use super::pacer::Pacer;
use super::page::PageRunner;
use crate::failure_log::log_failure;

/// How long after a page was noted its messages may be worked on. Most pages take a second.
const PAGE_WINDOW: Duration = Duration::from_secs(3);
/// How long a new leader leaves a page alone that an earlier one has noted: longer than [`PAGE_WINDOW`].
const TAKEOVER_DELAY: Duration = Duration::from_secs(4);
/// Time limit for reads of the store, and for a report to the cluster.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How often to check whether a backlog has capacity again, or attempts have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum messages in a page. The log contains their ids.
pub(super) const MAX_PAGE_SIZE: u32 = 1_000;

/// Works on a job until it has ended.
pub(super) struct JobRunner<'a> {
    ports: &'a Ports,
    turn: &'a Mutex<()>,
    term: u64,
    id: JobId,
    per_second: u32,
}

/// This runner's knowledge of the noted page.
#[derive(Clone, Copy)]
struct NotedPage {
    /// When the runner noted it; `None` if an earlier leader did.
    at: Option<Instant>,
    is_indeterminate: bool,
}

impl<'a> JobRunner<'a> {
    pub(super) fn new(ports: &'a Ports, turn: &'a Mutex<()>, term: u64, job: &Job) -> Self {
        Self { ports, turn, term, id: job.id, per_second: job.spec.per_second }
    }

    pub(super) async fn run(&self) {
        while self.job().is_some()
            && let Err(error) = self.catch_up().await
        {
            log_failure!(job = %self.id, %error, "a job cannot go on yet");
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        let mut noted_page = NotedPage { at: None, is_indeterminate: true };
        let mut pacer = Pacer::new(self.per_second, self.ports.clock.instant());
        let mut reader = PageReader::new(self.ports);
        if self.job().is_some_and(|job| !job.page.is_empty()) {
            tokio::time::sleep(TAKEOVER_DELAY).await;
        }
        while let Some(job) = self.job() {
            match self.step(&job, noted_page, &mut pacer, &mut reader).await {
                Ok(Some(progress)) => {
                    let is_indeterminate = !progress.unfinished.is_empty();
                    // A page that was only taken over has not failed.
                    let has_failed = is_indeterminate && noted_page.at.is_some();
                    noted_page = NotedPage { at: Some(self.ports.clock.instant()), is_indeterminate };
                    let is_waiting = progress.waits_for.is_some();
                    self.report(progress).await;
                    if has_failed {
                        tokio::time::sleep(RETRY_BACKOFF).await;
                    } else if is_waiting {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                }
                Ok(None) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(error) => {
                    log_failure!(job = %self.id, %error, "a job cannot go on yet");
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
        }
        if let Some(job) = self.ports.state.borrow().jobs.get(self.id) {
            let JobCounts { done, skipped, failed } = job.counts;
            let action = job.spec.action.into_str();
            let status = job.status().into_str();
            tracing::info!(job = %self.id, action, status, done, skipped, failed, "a job has ended");
        }
    }

    /// The job as it is now; `None` if it has ended.
    fn job(&self) -> Option<Arc<Job>> {
        let state = self.ports.state.borrow();
        state.jobs.get(self.id).filter(|job| job.ended_at.is_none()).cloned()
    }

    /// Does the next step. Returns the report; `None` if nothing has changed.
    async fn step(
        &self,
        job: &Job,
        noted_page: NotedPage,
        pacer: &mut Pacer,
        reader: &mut PageReader<'_>,
    ) -> Result<Option<JobProgress>, StoreError> {
        let blank = JobProgress {
            job: job.id,
            sequence: job.sequence,
            at: self.ports.clock.now(),
            matched: None,
            counts: JobCounts::default(),
            unfinished: Vec::new(),
            next: Vec::new(),
            cursor: job.cursor,
            deferred: job.deferred.clone(),
            waits_for: job.waits_for.clone(),
        };
        if job.page.is_empty() {
            if job.matched.is_none() {
                if job.spec.action == Action::Backfill {
                    self.wait_for_running_fan_outs(job).await?;
                }
                return self.count(job, blank).await.map(Some);
            }
            let NextPage { items: next, cursor, deferred, waits_for } = reader.read(job).await?;
            let progress = JobProgress { next, cursor, deferred, waits_for, ..blank.clone() };
            return Ok((progress != blank).then_some(progress));
        }
        let Some(at) = noted_page.at else {
            // Noting it again proves that this node still leads.
            return Ok(Some(JobProgress { unfinished: job.page.to_vec(), ..blank }));
        };
        let sequences = reader.sequences(job).await?;
        let batches = BatchRunner {
            ports: self.ports,
            job,
            is_indeterminate: noted_page.is_indeterminate,
            deadline: at + PAGE_WINDOW,
        };
        let (counts, unfinished) = PageRunner { batches, turn: self.turn }.process(sequences, pacer).await;
        let at = self.ports.clock.now();
        let worked = JobProgress { at, counts, unfinished, ..blank };
        if !worked.unfinished.is_empty() {
            return Ok(Some(worked));
        }
        // If the next page cannot be read now, the result of this one is still reported.
        Ok(Some(match reader.read(job).await {
            Ok(NextPage { items: next, cursor, deferred, waits_for }) => {
                JobProgress { next, cursor, deferred, waits_for, ..worked }
            }
            Err(_) => worked,
        }))
    }

    /// Makes this node catch up with the store, so that its lists hold everything that existed when the job
    /// began. Any fresh read does that.
    async fn catch_up(&self) -> Result<(), StoreError> {
        self.ports
            .store
            .get(MessageId(Uuid::nil()), Consistency::Linearizable, self.ports.deadline())
            .await
            .map(drop)
    }

    /// A fan-out that began before the subscription leaves the subscriber out. The job must find those
    /// publications delivered.
    async fn wait_for_running_fan_outs(&self, job: &Job) -> Result<(), StoreError> {
        let store = &self.ports.store;
        let leased = Filter {
            status: Some(Status::Delivering),
            target: job.spec.selector.target.clone(),
            ..Filter::default()
        };

        let mut running = Vec::new();
        let mut after = None;
        loop {
            let page = store.list(&leased, after, MAX_PAGE_SIZE).await?;
            running.extend(page.items.iter().map(|record| record.message.id));
            after = page.next;
            if after.is_none() {
                break;
            }
        }

        for id in running {
            let is_leased = |record: Record| record.status == Status::Delivering;
            while self.job().is_some()
                && store
                    .get(id, Consistency::Linearizable, self.ports.deadline())
                    .await?
                    .is_some_and(is_leased)
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        self.catch_up().await
    }

    /// Counts the messages, and chooses the list to begin with.
    async fn count(&self, job: &Job, blank: JobProgress) -> Result<JobProgress, StoreError> {
        let action = job.spec.action;
        let (mut has_keys, mut has_dead_heads) = (false, false);
        let (mut matched, mut skipped) = (0, 0);

        // A job that reads several lists can find a message twice.
        let mut seen = HashSet::new();
        let mut is_new = |id: &Uuid| action.fills_backlog() || seen.insert(*id);

        let mut cursor = Some(JobCursor::default());
        while let Some(at) = cursor.filter(|_| self.job().is_some()) {
            let found = self.ports.scan(&job.spec, at, MAX_PAGE_SIZE).await?;
            let messages = found.records.iter().map(|record| record.message.id.0);
            let sagas = found.sagas.iter().map(|saga| saga.0);

            // The job reports these as skipped, because its caller must not take them for erased.
            let kept = found
                .excluded
                .iter()
                .filter(|(_, exclusion)| action == Action::Erase && exclusion.keeps_content())
                .map(|(id, _)| id.0);
            matched += messages.chain(sagas).chain(kept).filter(&mut is_new).count() as u64;

            if action == Action::Backfill {
                skipped += found.excluded.len() as u64;
            }

            has_keys |= found.records.iter().any(|record| record.message.ordering_key.is_some());
            has_dead_heads |= found.records.iter().any(Record::is_dead_head);
            cursor = found.next;
        }

        let keeps_order = has_keys && action.follows_key_order();
        let start = match (keeps_order, has_dead_heads) {
            (false, _) if action == Action::Backfill => JobList::Unkeyed.start(),
            (false, _) => JobCursor::default(),
            (true, false) => JobList::Keyed.start(),
            (true, true) => JobList::DeadHeads.start(),
        };

        let counts = JobCounts { skipped, ..JobCounts::default() };
        Ok(JobProgress { matched: Some(matched + skipped), counts, cursor: Some(start), ..blank })
    }

    /// Reports to the cluster until the report has arrived. A repeated report has no effect.
    async fn report(&self, progress: JobProgress) {
        let number = progress.sequence;
        let command = Command::Job(JobCommand::Progress(Box::new(progress)));
        loop {
            let proposal = Submitted { request: RequestId(Uuid::nil()), command: command.clone() };
            match self.ports.control.propose_in_term(self.term, vec![proposal], self.ports.deadline()).await {
                Ok(_) => break,
                Err(error) => {
                    log_failure!(job = %self.id, %error, "progress of a job could not be reported yet");
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
        }
        let mut state = self.ports.state.clone();
        let is_known = |job: &Arc<Job>| job.sequence > number || job.ended_at.is_some();
        // The state channel closes only when the node ends.
        let _closed = state.wait_for(|state| state.jobs.get(self.id).is_none_or(is_known)).await.is_err();
    }
}
