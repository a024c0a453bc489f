//! Works on the messages of one page: many at a time, but those of an ordering key in turn, and at the
//! requested rate.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use hub_core::access::enforce;
use hub_core::erasure::Eraser;
use hub_core::id::{MessageId, SagaId};
use hub_core::job::{Action, Exclusion, ItemOutcome, Job, JobCounts, JobItem, prior_outcome, resend_message};
use hub_core::message::Status;
use hub_core::port::{AcceptMode, AcceptRefusal, CancelOutcome, Consistency, DeadLetterOutcome, StoreError};
use hub_core::topic::{Publication, has_copy_for};

use super::Ports;
use crate::worker::failure_log::log_failure;

/// Messages that are worked on at the same time. The stores write them together.
const CONCURRENCY: usize = 256;
/// How much of a delay may be caught up.
const MAX_CATCH_UP: Duration = Duration::from_secs(1);

/// When the next message may begin.
pub(super) struct Pacer {
    step: Duration,
    next: Instant,
}

impl Pacer {
    pub(super) fn new(per_second: u32, now: Instant) -> Self {
        Self { step: Duration::from_secs(1) / per_second.max(1), next: now }
    }

    fn next_slot(&mut self, now: Instant) -> Instant {
        let at = now.checked_sub(MAX_CATCH_UP).map_or(self.next, |earliest| self.next.max(earliest));
        self.next = at + self.step;
        at
    }
}

/// A page, and how to work on it.
pub(super) struct PageRunner<'a> {
    pub(super) ports: &'a Ports,
    pub(super) job: &'a Job,
    /// Whether some of its messages may have been dealt with before.
    pub(super) is_indeterminate: bool,
    /// No message is tried after this time: another leader may be at work by then.
    pub(super) deadline: Instant,
}

impl PageRunner<'_> {
    /// Works on all messages. Returns how they ended, and those that have to be tried again.
    pub(super) async fn process(
        &self,
        sequences: Vec<Vec<JobItem>>,
        pacer: &mut Pacer,
    ) -> (JobCounts, Vec<JobItem>) {
        let now = self.ports.clock.instant();
        let paced =
            |sequence: Vec<JobItem>| sequence.into_iter().map(|item| (item, pacer.next_slot(now))).collect();
        let sequences: Vec<_> = sequences.into_iter().map(paced).collect();
        let ended = stream::iter(sequences)
            .map(|sequence| self.process_sequence(sequence))
            .buffer_unordered(CONCURRENCY);

        let mut tally = JobCounts::default();
        let mut left = Vec::new();
        for (item, outcome) in ended.concat().await {
            match outcome {
                Some(ItemOutcome::Done) => tally.done += 1,
                Some(ItemOutcome::Skipped) => tally.skipped += 1,
                Some(ItemOutcome::Failed) => tally.failed += 1,
                Some(ItemOutcome::Postponed) => {}
                None => left.push(item),
            }
        }
        (tally, left)
    }

    /// Once a message has to be tried again, so have those after it.
    async fn process_sequence(
        &self,
        sequence: Vec<(JobItem, Instant)>,
    ) -> Vec<(JobItem, Option<ItemOutcome>)> {
        let mut ended: Vec<_> = sequence.iter().map(|(item, _)| (*item, None)).collect();
        for ((item, at), (_, outcome)) in sequence.into_iter().zip(&mut ended) {
            tokio::time::sleep_until(at.min(self.deadline).into()).await;
            *outcome = self.process_item(item).await;
            if outcome.is_none() {
                break;
            }
        }
        ended
    }

    /// `None` if it has to be tried again.
    async fn process_item(&self, item: JobItem) -> Option<ItemOutcome> {
        if self.ports.clock.instant() >= self.deadline {
            return None;
        }
        match self.apply_action(item).await {
            Ok(outcome) => Some(outcome),
            Err(error @ (StoreError::TooLarge { .. } | StoreError::Corrupt(_))) => {
                tracing::warn!(job = %self.job.id, message_id = %item.id, %error, "a job left out a message");
                Some(ItemOutcome::Failed)
            }
            Err(error) => {
                log_failure!(job = %self.job.id, message_id = %item.id, %error, "a job tries a message again");
                None
            }
        }
    }

    async fn apply_action(&self, item: JobItem) -> Result<ItemOutcome, StoreError> {
        let store = &self.ports.store;
        let action = self.job.spec.action;
        let until = self.deadline;
        if self.is_indeterminate {
            let now = store.get(item.id, Consistency::Linearizable, until).await?;
            if let Some(outcome) = prior_outcome(action, item, now.as_ref()) {
                return Ok(outcome);
            }
        }
        let is_done = match action {
            Action::Replay => {
                matches!(store.replay(item.id, until).await?, DeadLetterOutcome::Done(_))
            }
            Action::Discard => matches!(store.discard(item.id, until).await?, DeadLetterOutcome::Done(_)),
            Action::Cancel => return self.cancel(item.id).await,
            Action::Resend => return self.resend(item.id).await,
            Action::Backfill => return self.backfill(item.id).await,
            Action::Erase => self.erase(item.id).await?,
        };
        Ok(if is_done { ItemOutcome::Done } else { ItemOutcome::Skipped })
    }

    /// Erases the message with this id, or else the saga. Returns whether it has left nothing.
    async fn erase(&self, id: MessageId) -> Result<bool, StoreError> {
        let ports = self.ports;
        let sagas = ports.state.borrow().sagas.clone();
        let eraser = Eraser {
            store: &*ports.store,
            control: &*ports.control,
            sagas: &sagas,
            cache: &*ports.cache,
            now: ports.clock.now(),
            deadline: self.deadline,
        };

        let report = match ports.store.get(id, Consistency::Stale, self.deadline).await? {
            Some(_) => Some(eraser.erase_messages(vec![id]).await?),
            None => eraser.erase_saga(SagaId(id.0)).await?,
        };
        Ok(report.is_some_and(|report| report.skipped.is_empty()))
    }

    async fn cancel(&self, id: MessageId) -> Result<ItemOutcome, StoreError> {
        Ok(match self.ports.store.cancel(id, self.deadline).await? {
            CancelOutcome::Cancelled { .. } => ItemOutcome::Done,
            // A list that lags shows a message again that the job has already counted.
            CancelOutcome::Conflict(Status::Delivering | Status::Cancelled) => ItemOutcome::Postponed,
            CancelOutcome::Conflict(_) | CancelOutcome::NotFound => ItemOutcome::Skipped,
        })
    }

    /// Stores the subscriber's copy of a publication, and then records it there. The id of the copy is
    /// derived, so a repeat after a crash between the two stores no second one.
    async fn backfill(&self, id: MessageId) -> Result<ItemOutcome, StoreError> {
        let ports = self.ports;
        let record = ports.store.get(id, Consistency::Stale, self.deadline).await?;
        let (Some(record), Some(subscriber)) = (record, &self.job.spec.selector.subscriber) else {
            return Ok(ItemOutcome::Failed);
        };
        if has_copy_for(&record, subscriber) == Some(true) {
            return Ok(ItemOutcome::Done);
        }

        let now = ports.clock.now();
        if record.message.erased_at().is_some() || Exclusion::find(&self.job.spec, &record, now).is_some() {
            return Ok(ItemOutcome::Skipped);
        }

        let max_age = *ports.max_age.get();
        let copy =
            Publication::new(&record.message, &ports.state.borrow()).backfill_copy(subscriber, now, max_age);
        let Some(copy) = copy else { return Ok(ItemOutcome::Failed) };

        // The page has reserved room in the backlog.
        let write = ports.stats.store_and_count(&*ports.store, vec![copy], AcceptMode::Always, self.deadline);
        match write.await?.pop() {
            Some(Ok(_)) => {}
            Some(Err(_)) => return Ok(ItemOutcome::Failed),
            None => return Err(StoreError::Unknown("the store gave no result".into())),
        }

        ports.backfills.record_copy(id, subscriber, self.deadline).await?;
        Ok(ItemOutcome::Done)
    }

    /// Sends a message again as a new one. The store accepts it only once for each job.
    async fn resend(&self, id: MessageId) -> Result<ItemOutcome, StoreError> {
        let ports = self.ports;
        let old = ports.store.get(id, Consistency::Stale, self.deadline).await?;
        let now = ports.clock.now();
        let Some(old) =
            old.filter(|old| old.status.is_final() && Exclusion::find(&self.job.spec, old, now).is_none())
        else {
            return Ok(ItemOutcome::Skipped);
        };
        if let Err(denial) = enforce(ports.state.borrow().resend_denial(&old.message), &ports.stats) {
            tracing::warn!(job = %self.job.id, message_id = %id, %denial, "a job could not send a message again");
            return Ok(ItemOutcome::Failed);
        }

        let max_age = ports.state.borrow().max_age(&old.message.target);
        let max_age = max_age.unwrap_or_else(|| *ports.max_age.get());
        let mut new = match resend_message(self.job, &old, (ports.ids.message_id(now), now, max_age)) {
            Ok(new) => new,
            Err(error) => {
                tracing::warn!(job = %self.job.id, message_id = %id, %error, "a job could not send a message again");
                return Ok(ItemOutcome::Failed);
            }
        };
        ports.state.borrow().apply_ordering(&mut new);
        if ports.state.borrow().is_publication(&old) {
            ports.state.borrow().mark_publication(&mut new);
        }

        let write = ports.stats.store_and_count(&*ports.store, vec![new], AcceptMode::Each, self.deadline);
        match write.await?.pop() {
            Some(Ok(_)) => Ok(ItemOutcome::Done),
            Some(Err(AcceptRefusal::BacklogFull { .. })) => Err(StoreError::Overloaded),
            Some(Err(
                AcceptRefusal::KeyReused
                | AcceptRefusal::BatchRefused
                | AcceptRefusal::Unstorable
                | AcceptRefusal::NotReplaceable,
            )) => Ok(ItemOutcome::Failed),
            None => Err(StoreError::Unknown("the store gave no result".into())),
        }
    }
}
