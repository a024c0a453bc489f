//! Finds out what to do with messages that have been held for a long time: their sender died before they joined a transaction,
//! their transaction is not known here, or their sender has not decided yet.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Hold;
use hub_core::port::{Held, HoldEnd, StoreError};
use hub_core::time::Timestamp;
use hub_core::transaction::{Answer, Phase, Standing, Status, Transaction, TransactionId};

use super::caller::Caller;
use super::driver::Ports;

/// The pause between two checks.
const LOOK: Duration = Duration::from_secs(5);
/// A message that is younger than this may still be about to join its transaction.
const OLD: Duration = Duration::from_secs(30);
/// Maximum messages in one step.
const PAGE: u32 = 500;
/// Time limit for one step.
const STEP: Duration = Duration::from_secs(10);
/// The first pause before a sender that has not decided is asked again; it doubles each time.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// The longest pause, and the one before an unknown transaction is looked for again.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Looks after held messages while this node leads.
pub(super) struct Keeper<'a> {
    ports: &'a Ports,
    caller: &'a Caller,
    /// Messages whose senders were asked and have not decided.
    undecided: HashMap<MessageId, Undecided>,
    /// Messages whose transaction was found nowhere, and when to look for it again.
    lost: HashMap<MessageId, Timestamp>,
    /// Senders that did not answer in this round. Their other messages wait for the next round and delay nobody else.
    silent: HashSet<ServiceName>,
}

/// The last time that a sender was asked about a message.
struct Undecided {
    /// The revision of the control state then.
    revision: u64,
    /// What the sender answered.
    answer: Answer,
    /// When to ask again, and the pause after that.
    due: Timestamp,
    pause: Duration,
}

impl<'a> Keeper<'a> {
    pub(super) fn new(ports: &'a Ports, caller: &'a Arc<Caller>) -> Self {
        Self { ports, caller, undecided: HashMap::new(), lost: HashMap::new(), silent: HashSet::new() }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        loop {
            tokio::time::sleep(LOOK).await;
            if let Err(error) = self.look().await {
                tracing::debug!(%error, "held messages could not be checked; trying again later");
            }
        }
    }

    /// Checks all held messages once.
    pub(super) async fn look(&mut self) -> Result<(), StoreError> {
        self.silent.clear();
        let now = self.ports.clock.now();
        let (mut after, mut overdue) = (None, Duration::ZERO);
        let mut seen: HashSet<MessageId> = HashSet::new();
        loop {
            let held = self.ports.store.held(now, after, PAGE).await?;
            let Some(last) = held.last() else {
                self.caller.metrics.undecided.set(overdue.as_secs_f64());
                // Forget messages that are not held any more.
                self.undecided.retain(|id, _| seen.contains(id));
                self.lost.retain(|id, _| seen.contains(id));
                return Ok(());
            };
            after = Some(last.id);
            seen.extend(held.iter().map(|message| message.id));
            // A deposed leader that does not know it yet must not decide by its own state.
            let deadline = self.ports.clock.instant() + STEP;
            if let Err(error) = self.ports.control.read_barrier(deadline).await {
                return Err(StoreError::Unavailable { reason: error.to_string(), retryable: true });
            }
            let mut hold_ends = Vec::new();
            for message in &held {
                if let Some(hold_end) = self.judge(message, now).await? {
                    hold_ends.push((message.id, hold_end));
                } else if let Hold::Sender { check_at, .. } = &message.hold {
                    overdue = overdue.max(now.since(*check_at));
                }
            }
            if !hold_ends.is_empty() {
                self.ports.store.end_hold(hold_ends, self.ports.clock.instant() + STEP).await?;
            }
        }
    }

    /// The number of remembered messages.
    #[cfg(test)]
    pub(super) fn remembered(&self) -> usize {
        self.undecided.len() + self.lost.len()
    }

    /// Decides about a message; `None` if it stays held.
    async fn judge(&mut self, held: &Held, now: Timestamp) -> Result<Option<HoldEnd>, StoreError> {
        match &held.hold {
            Hold::Transaction(id) if held.created_at.plus(OLD) <= now => {
                self.judge_by_transaction(held, *id, now).await
            }
            Hold::Transaction(_) => Ok(None),
            Hold::Sender { path, check_at } if *check_at <= now => {
                Ok(self.judge_by_sender(held, path, now).await)
            }
            Hold::Sender { .. } => Ok(None),
        }
    }

    async fn judge_by_transaction(
        &mut self,
        held: &Held,
        id: TransactionId,
        now: Timestamp,
    ) -> Result<Option<HoldEnd>, StoreError> {
        let known = self.ports.registry.borrow().transactions.get(id).cloned();
        let hold_end = match known {
            Some(transaction) => hold_end_of(&transaction, held.id),
            None if self.lost.get(&held.id).is_some_and(|again| *again > now) => None,
            None => {
                let deadline = self.ports.clock.instant() + STEP;
                match self.ports.store.archived(id, deadline).await? {
                    Some(transaction) => hold_end_of(&transaction, held.id),
                    None => {
                        self.keep(held, id, now);
                        None
                    }
                }
            }
        };
        if hold_end == Some(NOT_ATTACHED) {
            self.caller.metrics.orphans.inc();
        }
        Ok(hold_end)
    }

    /// Keeps a message held if its transaction was not found, and warns once. The transaction may have committed: another cluster
    /// may have begun it, or this one may have lost it in a restore or a recovery. The id does not always show that, because a
    /// recovered cluster keeps its own id and reuses the lost log indexes. There is hardly any other cause: the archive has every
    /// transaction that ended within the last week.
    fn keep(&mut self, held: &Held, id: TransactionId, now: Timestamp) {
        if self.lost.insert(held.id, now.plus(LONGEST_PAUSE)).is_none() {
            tracing::warn!(
                message = %held.id, sender = %held.sender, transaction = %id,
                "a message stays held, because its transaction is not known here: find out whether that has committed, then run \
                 `message-hub messages confirm` or `discard`"
            );
        }
    }

    /// Asks the sender. Without a clear answer, the message stays held. Logs an answer only if it differs from the last one.
    async fn judge_by_sender(&mut self, held: &Held, path: &str, now: Timestamp) -> Option<HoldEnd> {
        let last = self.undecided.get(&held.id);
        let (due, pause) = match last.filter(|last| !self.has_changed(&held.sender, last)) {
            Some(last) => (last.due, last.pause),
            None => (now, FIRST_PAUSE),
        };
        if due > now || self.silent.contains(&held.sender) {
            return None;
        }
        let revision = self.ports.registry.borrow().revision;
        let answer = self.caller.ask_sender(held, path).await;
        if matches!(answer, Answer::Silence(_)) {
            self.silent.insert(held.sender.clone());
        }
        let hold_end = match answer {
            Answer::Said { status: 200..=299, standing: Some(Standing::Committed), .. } => {
                Some(HoldEnd::Release)
            }
            Answer::Said { status: 200..=299, standing: Some(Standing::Aborted), .. } => Some(DISCARDED),
            _ => None,
        };
        if hold_end.is_some() {
            self.undecided.remove(&held.id);
            return hold_end;
        }
        if self.undecided.get(&held.id).is_none_or(|last| last.answer != answer) {
            tracing::warn!(message = %held.id, sender = %held.sender, ?answer, "a held message is waiting for its sender's decision");
        }
        let (due, pause) = (now.plus(pause), (pause * 2).min(LONGEST_PAUSE));
        self.undecided.insert(held.id, Undecided { revision, answer, due, pause });
        None
    }

    /// Whether the sender may give another answer than last time: it was silent and has come back since, or its registration has
    /// changed. Registering again without a change counts only if it was silent, because some services do that all the time.
    fn has_changed(&self, sender: &ServiceName, last: &Undecided) -> bool {
        let state = self.ports.registry.borrow();
        let changed = match last.answer {
            Answer::Silence(_) => state.revivals.get(sender).map(|revival| revival.revision),
            Answer::Said { .. } | Answer::Unclear { .. } => {
                state.services.get(sender).map(|service| service.revision)
            }
        };
        changed.is_some_and(|revision| revision > last.revision)
    }
}

impl Drop for Keeper<'_> {
    /// Only the leader shows how long a decision has been overdue.
    fn drop(&mut self) {
        self.caller.metrics.undecided.set(0.0);
    }
}

const NOT_ATTACHED: HoldEnd = HoldEnd::Drop { reason: "not_attached" };
const DISCARDED: HoldEnd = HoldEnd::Drop { reason: "discarded" };

/// The transaction's decision about a message that is still held.
fn hold_end_of(transaction: &Transaction, message: MessageId) -> Option<HoldEnd> {
    if !transaction.messages.contains(&message) {
        // While the transaction is active, the message may still join.
        return (transaction.status() != Status::Active).then_some(NOT_ATTACHED);
    }
    match &transaction.phase {
        Phase::Decided { decision, settled: true, .. } => Some(decision.outcome.into()),
        // The driver is about to decide it.
        _ => None,
    }
}
