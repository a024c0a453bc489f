//! Applies a job's action to a batch of messages, in a few calls of the store.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use futures::{StreamExt, stream};
use hub_core::erasure::Eraser;
use hub_core::id::{MessageId, SagaId, ServiceName};
use hub_core::job::{Action, Exclusion, ItemOutcome, Job, JobItem, prior_outcome, resend_message};
use hub_core::message::{NewMessage, Record, Status};
use hub_core::port::{AcceptMode, AcceptRefusal, CancelOutcome, Consistency, DeadLetterOutcome, StoreError};
use hub_core::publication::Publication;
use hub_core::topic::has_copy_for;

use super::Ports;

/// Each saga is erased by calls of its own.
const CONCURRENT_SAGA_ERASURES: usize = 4;

/// The results of the messages that have one so far.
type Results = HashMap<MessageId, Result<ItemOutcome, StoreError>>;

/// How to work on the batches of one page.
pub(super) struct BatchRunner<'a> {
    pub(super) ports: &'a Ports,
    pub(super) job: &'a Job,
    /// Whether some of the page's messages may have been dealt with before.
    pub(super) is_indeterminate: bool,
    /// No message is tried after this time: another leader may be at work by then.
    pub(super) deadline: Instant,
}

impl BatchRunner<'_> {
    /// Returns the result of each item, in order. No two of them may share an ordering key.
    pub(super) async fn run(&self, items: &[JobItem]) -> Vec<Result<ItemOutcome, StoreError>> {
        let mut results = Results::new();
        let mut ids: Vec<MessageId> = items.iter().map(|item| item.id).collect();

        if self.is_indeterminate {
            let records = self.ports.store.get_many(&ids, Consistency::Linearizable, self.deadline).await;
            for (item, record) in items.iter().zip(records) {
                let prior = record.map(|record| prior_outcome(self.job.spec.action, *item, record.as_ref()));
                results.extend(prior.transpose().map(|result| (item.id, result)));
            }
            ids.retain(|id| !results.contains_key(id));
        }

        let applied = if ids.is_empty() { Ok(()) } else { self.apply_action(&ids, &mut results).await };
        let error = match applied {
            Ok(()) => StoreError::Unknown("the store gave no result".into()),
            Err(error @ StoreError::Unknown(_)) => error,
            Err(error) if ids.len() == 1 => error,
            // It may concern only one of the messages, so none counts as refused for good.
            Err(error) => StoreError::Unknown(error.to_string()),
        };
        items.iter().map(|item| results.remove(&item.id).unwrap_or_else(|| Err(error.clone()))).collect()
    }

    /// An error applies to all messages that have no result.
    async fn apply_action(&self, ids: &[MessageId], results: &mut Results) -> Result<(), StoreError> {
        let store = &self.ports.store;
        let outcomes = match self.job.spec.action {
            Action::Replay => {
                self.replay(ids, results).await;
                return Ok(());
            }
            Action::Discard => {
                item_outcomes(store.discard_many(ids, self.deadline).await, dead_letter_outcome)
            }
            Action::Cancel => item_outcomes(store.cancel_many(ids, self.deadline).await, cancel_outcome),
            Action::Resend => return self.resend(ids, results).await,
            Action::Backfill => return self.backfill(ids, results).await,
            Action::Erase => return self.erase(ids, results).await,
        };
        results.extend(ids.iter().copied().zip(outcomes));
        Ok(())
    }

    /// Replays the dead letters, except the denied copies that the rules still do not allow.
    async fn replay(&self, ids: &[MessageId], results: &mut Results) {
        let Ports { store, stats, .. } = self.ports;
        let rules = self.ports.state.borrow().access.clone();

        if !rules.0.is_empty() {
            let records = store.get_many(ids, Consistency::Stale, self.deadline).await;
            for (&id, record) in ids.iter().zip(records) {
                let denial = record.map(|record| rules.replay_denial(&record?));
                let refusal = denial.map(|denial| stats.enforce(denial).err().map(|_| ItemOutcome::Failed));
                results.extend(refusal.transpose().map(|result| (id, result)));
            }
        }

        let allowed: Vec<MessageId> = ids.iter().copied().filter(|id| !results.contains_key(id)).collect();
        if !allowed.is_empty() {
            let outcomes =
                item_outcomes(store.replay_many(&allowed, self.deadline).await, dead_letter_outcome);
            results.extend(allowed.into_iter().zip(outcomes));
        }
    }

    /// Erases the message with each id, or else the saga.
    async fn erase(&self, ids: &[MessageId], results: &mut Results) -> Result<(), StoreError> {
        let ports = self.ports;
        let (sagas, formats) = {
            let state = ports.state.borrow();
            (state.sagas.clone(), state.formats)
        };
        let eraser = &Eraser {
            store: &*ports.store,
            control: &*ports.control,
            sagas: &sagas,
            formats,
            cache: &*ports.cache,
            now: ports.clock.now(),
            deadline: self.deadline,
        };

        let report = eraser.erase_messages(ids.to_vec()).await?;
        results.extend(report.messages.iter().map(|id| (*id, Ok(ItemOutcome::Done))));
        results.extend(report.skipped.iter().map(|(id, _)| (*id, Ok(ItemOutcome::Skipped))));

        let others: Vec<MessageId> = ids.iter().copied().filter(|id| !results.contains_key(id)).collect();
        let erasures = stream::iter(others).map(|id| async move {
            let outcome = eraser.erase_saga(SagaId(id.0)).await.map(|report| match report {
                Some(report) if report.skipped.is_empty() => ItemOutcome::Done,
                _ => ItemOutcome::Skipped,
            });
            (id, outcome)
        });
        results.extend(erasures.buffer_unordered(CONCURRENT_SAGA_ERASURES).collect::<Vec<_>>().await);
        Ok(())
    }

    /// Stores the subscriber's copies of publications, and then records them there. The id of a copy is
    /// derived, so a repeat after a crash between the two stores no second one.
    async fn backfill(&self, ids: &[MessageId], results: &mut Results) -> Result<(), StoreError> {
        let ports = self.ports;
        let Some(subscriber) = &self.job.spec.selector.subscriber else {
            results.extend(ids.iter().map(|id| (*id, Ok(ItemOutcome::Failed))));
            return Ok(());
        };
        let (sources, copies) = self.derive(ids, results, |record| self.copy_for(subscriber, record)).await;
        if copies.is_empty() {
            return Ok(());
        }

        let denied: HashSet<MessageId> =
            sources.iter().zip(&copies).filter(|(_, copy)| copy.is_denied()).map(|(id, _)| *id).collect();

        // The page has reserved room in the backlog.
        let write = ports.stats.store_and_count(&*ports.store, copies, AcceptMode::Always, self.deadline);
        let mut copied = Vec::new();
        for (id, accepted) in sources.into_iter().zip(write.await?) {
            match accepted {
                Ok(_) => copied.push(id),
                Err(_) => results.extend([(id, Ok(ItemOutcome::Failed))]),
            }
        }

        ports.backfills.record_copies(&copied, subscriber, self.deadline).await?;
        let outcome = |id| if denied.contains(&id) { ItemOutcome::Failed } else { ItemOutcome::Done };
        results.extend(copied.into_iter().map(|id| (id, Ok(outcome(id)))));
        Ok(())
    }

    fn copy_for(&self, subscriber: &ServiceName, record: Option<Record>) -> Result<NewMessage, ItemOutcome> {
        let ports = self.ports;
        let record = record.ok_or(ItemOutcome::Failed)?;
        if has_copy_for(&record, subscriber) == Some(true) {
            return Err(ItemOutcome::Done);
        }

        let now = ports.clock.now();
        if record.message.erased_at().is_some() || Exclusion::find(&self.job.spec, &record, now).is_some() {
            return Err(ItemOutcome::Skipped);
        }

        let max_age = *ports.max_age.get();
        let state = ports.state.borrow();
        let publication = Publication::new(&record.message, &state);
        let copy = publication.backfill_copy(subscriber, now, max_age).ok_or(ItemOutcome::Failed)?;

        if let Some(denial) = publication.copy_denial(subscriber) {
            ports.stats.count_denial(&denial);
        }
        Ok(copy)
    }

    /// Sends messages again as new ones. The store accepts each only once for each job.
    async fn resend(&self, ids: &[MessageId], results: &mut Results) -> Result<(), StoreError> {
        let ports = self.ports;
        let (sources, messages) = self.derive(ids, results, |record| self.resent(record)).await;
        if messages.is_empty() {
            return Ok(());
        }

        let write = ports.stats.store_and_count(&*ports.store, messages, AcceptMode::Each, self.deadline);
        for (id, accepted) in sources.into_iter().zip(write.await?) {
            let result = match accepted {
                Ok(_) => Ok(ItemOutcome::Done),
                Err(AcceptRefusal::BacklogFull { .. }) => Err(StoreError::Overloaded),
                Err(
                    AcceptRefusal::KeyReused
                    | AcceptRefusal::BatchRefused
                    | AcceptRefusal::Unstorable
                    | AcceptRefusal::NotReplaceable,
                ) => Ok(ItemOutcome::Failed),
            };
            results.insert(id, result);
        }
        Ok(())
    }

    fn resent(&self, old: Option<Record>) -> Result<NewMessage, ItemOutcome> {
        let ports = self.ports;
        let now = ports.clock.now();
        let old = old
            .filter(|old| old.status.is_final() && Exclusion::find(&self.job.spec, old, now).is_none())
            .ok_or(ItemOutcome::Skipped)?;

        let fail = |error: &dyn std::fmt::Display| {
            let (job, message_id) = (self.job.id, old.message.id);
            tracing::warn!(%job, %message_id, %error, "a job could not send a message again");
            ItemOutcome::Failed
        };
        let state = ports.state.borrow();
        ports.stats.enforce(state.resend_denial(&old.message)).map_err(|denial| fail(&denial))?;

        let max_age = state.max_age(&old.message.target).unwrap_or_else(|| *ports.max_age.get());
        let mut new = resend_message(self.job, &old, (ports.ids.message_id(now), now, max_age))
            .map_err(|error| fail(&error))?;
        state.apply_ordering(&mut new);
        if state.is_publication(&old) {
            state.mark_publication(&mut new);
        }
        Ok(new)
    }

    /// Reads the messages, and makes a new one from each. Returns those, with the ids of their sources. A
    /// message from which none is made gets its result.
    async fn derive(
        &self,
        ids: &[MessageId],
        results: &mut Results,
        make: impl Fn(Option<Record>) -> Result<NewMessage, ItemOutcome>,
    ) -> (Vec<MessageId>, Vec<NewMessage>) {
        let records = self.ports.store.get_many(ids, Consistency::Stale, self.deadline).await;

        let mut derived = Vec::new();
        for (&id, record) in ids.iter().zip(records) {
            match record.map(&make) {
                Ok(Ok(message)) => derived.push((id, message)),
                Ok(Err(outcome)) => results.extend([(id, Ok(outcome))]),
                Err(error) => results.extend([(id, Err(error))]),
            }
        }
        derived.into_iter().unzip()
    }
}

fn item_outcomes<T>(
    results: Vec<Result<T, StoreError>>,
    outcome: fn(T) -> ItemOutcome,
) -> Vec<Result<ItemOutcome, StoreError>> {
    results.into_iter().map(|result| result.map(outcome)).collect()
}

const fn dead_letter_outcome(outcome: DeadLetterOutcome) -> ItemOutcome {
    if matches!(outcome, DeadLetterOutcome::Done(_)) { ItemOutcome::Done } else { ItemOutcome::Skipped }
}

const fn cancel_outcome(outcome: CancelOutcome) -> ItemOutcome {
    match outcome {
        CancelOutcome::Cancelled { .. } => ItemOutcome::Done,
        // A list that lags shows a message again that the job has already counted.
        CancelOutcome::Conflict(Status::Delivering | Status::Cancelled) => ItemOutcome::Postponed,
        CancelOutcome::Conflict(_) | CancelOutcome::NotFound => ItemOutcome::Skipped,
    }
}
