//! Works on the messages of one page: many at a time, and at the requested rate.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use hub_core::id::MessageId;
use hub_core::job::{Action, Item, Job, Tally, Verdict, again, settled};
use hub_core::message::Status;
use hub_core::port::{AcceptMode, AcceptRefusal, CancelOutcome, Consistency, DeadLetterOutcome, StoreError};

use super::Ports;

/// Messages that are worked on at the same time. The stores write them together.
const AT_ONCE: usize = 256;
/// How much of a delay may be caught up.
const CATCH_UP: Duration = Duration::from_secs(1);

/// When the next message may begin.
pub(super) struct Pace {
    step: Duration,
    next: Instant,
}

impl Pace {
    pub(super) fn new(per_second: u32, now: Instant) -> Self {
        Self { step: Duration::from_secs(1) / per_second.max(1), next: now }
    }

    fn take(&mut self, now: Instant) -> Instant {
        let at = now.checked_sub(CATCH_UP).map_or(self.next, |earliest| self.next.max(earliest));
        self.next = at + self.step;
        at
    }
}

/// A page, and how to work on it.
pub(super) struct Page<'a> {
    pub(super) ports: &'a Ports,
    pub(super) job: &'a Job,
    /// Whether some of its messages may have been dealt with before.
    pub(super) is_doubtful: bool,
    /// No message is tried after this time: another leader may be at work by then.
    pub(super) until: Instant,
}

impl Page<'_> {
    /// Works on all messages. Returns how they ended, and those that have to be tried again.
    pub(super) async fn work(&self, pace: &mut Pace) -> (Tally, Vec<Item>) {
        let now = self.ports.clock.instant();
        let slots: Vec<_> = self.job.page.iter().map(|item| (*item, pace.take(now))).collect();
        let mut ended = stream::iter(slots)
            .map(|(item, at)| async move {
                tokio::time::sleep_until(at.min(self.until).into()).await;
                (item, self.one(item).await)
            })
            .buffer_unordered(AT_ONCE);
        let mut tally = Tally::default();
        let mut left = Vec::new();
        while let Some((item, verdict)) = ended.next().await {
            match verdict {
                Some(Verdict::Done) => tally.done += 1,
                Some(Verdict::Skipped) => tally.skipped += 1,
                Some(Verdict::Failed) => tally.failed += 1,
                None => left.push(item),
            }
        }
        (tally, left)
    }

    /// `None` if it has to be tried again.
    async fn one(&self, item: Item) -> Option<Verdict> {
        if self.ports.clock.instant() >= self.until {
            return None;
        }
        match self.act(item).await {
            Ok(verdict) => Some(verdict),
            Err(error @ (StoreError::TooLarge { .. } | StoreError::Corrupt(_))) => {
                tracing::warn!(job = %self.job.id, message = %item.id, %error, "a job left out a message");
                Some(Verdict::Failed)
            }
            Err(error) => {
                tracing::debug!(job = %self.job.id, message = %item.id, %error, "a job tries a message again");
                None
            }
        }
    }

    async fn act(&self, item: Item) -> Result<Verdict, StoreError> {
        let store = &self.ports.store;
        let action = self.job.order.action;
        let until = self.until;
        if self.is_doubtful {
            let now = store.get(item.id, Consistency::Linearizable, until).await?;
            if let Some(verdict) = settled(action, item, now.as_ref()) {
                return Ok(verdict);
            }
        }
        let is_done = match action {
            Action::Replay => {
                matches!(store.replay(item.id, until).await?, DeadLetterOutcome::Done(_))
            }
            Action::Discard => matches!(store.discard(item.id, until).await?, DeadLetterOutcome::Done(_)),
            Action::Cancel => matches!(store.cancel(item.id, until).await?, CancelOutcome::Cancelled { .. }),
            Action::Resend => return self.resend(item.id).await,
        };
        Ok(if is_done { Verdict::Done } else { Verdict::Skipped })
    }

    /// Sends a message again as a new one. The store accepts it only once for each job.
    async fn resend(&self, id: MessageId) -> Result<Verdict, StoreError> {
        let ports = self.ports;
        let old = ports.store.get(id, Consistency::Stale, self.until).await?;
        let Some(old) = old.filter(|old| old.status.is_final() && old.status != Status::DeadLetter) else {
            return Ok(Verdict::Skipped);
        };
        let now = ports.clock.now();
        let max_age = ports.state.borrow().services.get(&old.message.target).and_then(|target| {
            let seconds = target.delivery.max_age_s?;
            Some(Duration::from_secs(seconds.into()))
        });
        let max_age = max_age.unwrap_or_else(|| *ports.max_age.get());
        let new = match again(self.job, &old, (ports.ids.message_id(now), now, max_age)) {
            Ok(new) => new,
            Err(errors) => {
                tracing::warn!(job = %self.job.id, message = %id, ?errors, "a job could not send a message again");
                return Ok(Verdict::Failed);
            }
        };
        match ports.store.accept(vec![new], AcceptMode::Each, self.until).await?.pop() {
            Some(Ok(_)) => Ok(Verdict::Done),
            Some(Err(AcceptRefusal::BacklogFull { .. })) => Err(StoreError::Overloaded),
            Some(Err(AcceptRefusal::KeyReused | AcceptRefusal::BatchRefused | AcceptRefusal::Unfit)) => {
                Ok(Verdict::Failed)
            }
            None => Err(StoreError::Unknown("the store gave no result".into())),
        }
    }
}
