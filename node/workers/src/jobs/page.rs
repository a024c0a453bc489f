//! Works on the messages of one page in batches. Those of an ordering key go in turn, each in a later batch.

use std::collections::VecDeque;
use std::time::Instant;

use hub_core::job::{ItemOutcome, JobCounts, JobItem};
use hub_core::port::StoreError;
use tokio::sync::Mutex;

use super::batch::BatchRunner;
use super::pacer::{MAX_BATCH_TIME, Pacer};
use crate::failure_log::log_failure;

/// Messages that have to be dealt with in this order.
type Sequence = VecDeque<JobItem>;

/// A page, and how to work on it.
pub(super) struct PageRunner<'a> {
    pub(super) batches: BatchRunner<'a>,
    /// Held during a batch. All jobs share it, so together they take little of the store's connections.
    pub(super) turn: &'a Mutex<()>,
}

impl PageRunner<'_> {
    /// Works on the messages until the deadline is near. Returns how they ended, and those that are left.
    pub(super) async fn process(
        &self,
        sequences: Vec<Vec<JobItem>>,
        pacer: &mut Pacer,
    ) -> (JobCounts, Vec<JobItem>) {
        let clock = &self.batches.ports.clock;
        let mut ready: VecDeque<Sequence> = sequences.into_iter().map(Sequence::from).collect();
        let mut counts = JobCounts::default();
        let mut left = Vec::new();

        while !ready.is_empty() && self.has_time(pacer.next_start()) {
            tokio::time::sleep_until(pacer.next_start().into()).await;
            let _turn = self.turn.lock().await;
            let started = clock.instant();
            if !self.has_time(started) {
                break;
            }

            let batch: Vec<Sequence> = ready.drain(..pacer.begin_batch(ready.len(), started)).collect();
            let items: Vec<JobItem> = batch.iter().filter_map(Sequence::front).copied().collect();
            let results = self.batches.run(&items).await;
            let took = clock.instant().saturating_duration_since(started);

            let left_before = left.len();
            for ((item, mut sequence), result) in items.iter().zip(batch).zip(results) {
                match self.outcome(*item, result) {
                    Some(ItemOutcome::Done) => counts.done += 1,
                    Some(ItemOutcome::Skipped) => counts.skipped += 1,
                    Some(ItemOutcome::Failed) => counts.failed += 1,
                    Some(ItemOutcome::Postponed) => {}
                    // Once a message has to be tried again, so have those after it.
                    None => left.extend(sequence.drain(..)),
                }

                sequence.pop_front();
                if !sequence.is_empty() {
                    ready.push_back(sequence);
                }
            }
            pacer.end_batch(items.len(), took, left.len() > left_before);
        }

        left.extend(ready.into_iter().flatten());
        (counts, left)
    }

    /// Whether a batch may begin at this time. One that the deadline cuts off has to be done again.
    fn has_time(&self, start: Instant) -> bool {
        start + MAX_BATCH_TIME <= self.batches.deadline
    }

    /// `None` if the message has to be tried again.
    fn outcome(&self, item: JobItem, result: Result<ItemOutcome, StoreError>) -> Option<ItemOutcome> {
        let job = self.batches.job.id;
        match result {
            Ok(outcome) => Some(outcome),
            Err(error @ (StoreError::TooLarge { .. } | StoreError::Corrupt(_))) => {
                tracing::warn!(%job, message_id = %item.id, %error, "a job left out a message");
                Some(ItemOutcome::Failed)
            }
            Err(error) => {
                log_failure!(%job, message_id = %item.id, %error, "a job tries a message again");
                None
            }
        }
    }
}
