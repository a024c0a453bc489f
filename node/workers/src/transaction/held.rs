//! Finds out what to do with messages that have been held for a long time: their sender died before they
//! joined a transaction, their transaction is not known here, or their sender has not decided yet.
//! [`super::check_back`] asks those senders.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::message::HoldKind;
use hub_core::port::{HeldMessage, HoldResolution, StoreError};
use hub_core::time::Timestamp;
use hub_core::transaction::{Phase, Status, Transaction, TransactionId};

use super::caller::ParticipantCaller;
use super::check_back::{CheckBack, CheckBacks};
use super::coordinator::Ports;
use crate::failure_log::log_failure;

/// The interval between two scans.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// A message that is younger than this may still be about to join its transaction.
const MIN_AGE: Duration = Duration::from_secs(30);
/// Maximum messages in one step.
const PAGE_SIZE: u32 = 500;
/// Time limit for one step.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before an unknown transaction is looked for again.
const LOST_RECHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Resolves held messages while this node leads.
pub(super) struct HeldMessageResolver<'a> {
    scanner: Scanner<'a>,
    check_backs: CheckBacks<'a>,
}

impl<'a> HeldMessageResolver<'a> {
    pub(super) fn new(ports: &'a Ports, caller: &'a Arc<ParticipantCaller>) -> Self {
        Self {
            scanner: Scanner { ports, caller, lost: HashMap::new() },
            check_backs: CheckBacks::new(ports, caller),
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        loop {
            if let Err(error) = self.scan_after(tokio::time::sleep(SCAN_INTERVAL)).await {
                log_failure!(%error, "held messages could not be checked; trying again later");
            }
        }
    }

    /// Waits for `delay`, scans the held messages, and queues the check-backs to their senders. The
    /// check-backs of earlier scans continue meanwhile, and no scan waits for them.
    pub(super) async fn scan_after(&mut self, delay: impl Future<Output = ()>) -> Result<(), StoreError> {
        let mut scan = pin!(async {
            delay.await;
            self.scanner.scan().await
        });
        let overdue = tokio::select! {
            overdue = &mut scan => overdue,
            () = self.check_backs.drain() => scan.await,
        };
        self.check_backs.schedule(overdue?);
        Ok(())
    }

    /// Scans once, and waits for all responses.
    #[cfg(test)]
    pub(super) async fn resolve_once(&mut self) -> Result<(), StoreError> {
        self.scan_after(async {}).await?;
        self.check_backs.drain().await;
        Ok(())
    }

    /// The number of remembered messages.
    #[cfg(test)]
    pub(super) fn remembered(&self) -> usize {
        self.check_backs.remembered() + self.scanner.lost.len()
    }
}

/// Goes through the held messages. It calls no service.
struct Scanner<'a> {
    ports: &'a Ports,
    caller: &'a ParticipantCaller,
    /// Messages whose transaction was found nowhere, and when to look for it again.
    lost: HashMap<MessageId, Timestamp>,
}

impl Scanner<'_> {
    /// Ends the holds that transactions have decided. Returns the messages whose sender's decision is
    /// overdue.
    async fn scan(&mut self) -> Result<Vec<CheckBack>, StoreError> {
        let now = self.ports.clock.now();
        let mut after = None;
        let mut overdue = Vec::new();
        let mut longest = Duration::ZERO;
        let mut seen: HashSet<MessageId> = HashSet::new();
        let mut last_of_key = HashMap::new();
        loop {
            let held = self.ports.store.held(now, after, PAGE_SIZE).await?;
            let Some(last) = held.last() else {
                self.caller.metrics.undecided.set(longest.as_secs_f64());
                // Forget messages that are not held any more.
                self.lost.retain(|id, _| seen.contains(id));
                return Ok(overdue);
            };
            after = Some(last.id);
            // A deposed leader that does not know it yet must not decide by its own state.
            let deadline = self.ports.clock.instant() + STORE_TIMEOUT;
            if let Err(error) = self.ports.control.read_barrier(deadline).await {
                return Err(StoreError::Unavailable { reason: error.to_string(), retryable: true });
            }
            let mut resolutions = Vec::new();
            for message in held {
                match message.hold {
                    HoldKind::Transaction(id) if message.created_at.plus(MIN_AGE) <= now => {
                        seen.insert(message.id);
                        let resolution = self.resolve_by_transaction(&message, id, now).await?;
                        resolutions.extend(resolution.map(|resolution| (message.id, resolution)));
                    }
                    HoldKind::Sender { ref path, check_at } => {
                        let key = message.key.clone().map(|key| (message.sender.clone(), key));
                        let predecessor = key.and_then(|key| last_of_key.insert(key, message.id));
                        if check_at <= now {
                            longest = longest.max(now.since(check_at));
                            overdue.push(CheckBack { path: Arc::clone(path), held: message, predecessor });
                        }
                    }
                    HoldKind::Transaction(_) | HoldKind::Backfill => {}
                }
            }
            if !resolutions.is_empty() {
                self.ports.store.end_hold(resolutions, self.ports.clock.instant() + STORE_TIMEOUT).await?;
            }
        }
    }

    /// Decides about a message; `None` if it stays held.
    async fn resolve_by_transaction(
        &mut self,
        held: &HeldMessage,
        id: TransactionId,
        now: Timestamp,
    ) -> Result<Option<HoldResolution>, StoreError> {
        let existing = self.ports.control_state.borrow().transactions.get(id).cloned();
        let resolution = match existing {
            Some(transaction) => hold_resolution(&transaction, held.id),
            None if self.lost.get(&held.id).is_some_and(|again| *again > now) => None,
            None => {
                let deadline = self.ports.clock.instant() + STORE_TIMEOUT;
                match self.ports.store.archived(id, deadline).await? {
                    Some(transaction) => hold_resolution(&transaction, held.id),
                    None => {
                        self.keep_held(held, id, now);
                        None
                    }
                }
            }
        };
        if resolution == Some(NOT_ATTACHED) {
            self.caller.metrics.orphans.inc();
        }
        Ok(resolution)
    }

    /// Keeps a message held if its transaction was not found, and warns once. The transaction may have
    /// committed: another cluster may have begun it, or this one may have lost it in a restore or a recovery.
    /// The id does not always show that, because a recovered cluster keeps its own id and reuses the lost log
    /// indexes. There is hardly any other cause: the archive has every transaction that ended within the last
    /// week.
    fn keep_held(&mut self, held: &HeldMessage, id: TransactionId, now: Timestamp) {
        if self.lost.insert(held.id, now.plus(LOST_RECHECK_INTERVAL)).is_none() {
            tracing::warn!(
                message = %held.id, sender = %held.sender, transaction = %id,
                "a message stays held, because its transaction is not known here: find out whether that has committed, then run \
                 `message-hub messages confirm` or `discard`"
            );
        }
    }
}

impl Drop for Scanner<'_> {
    /// Only the leader shows how long a decision has been overdue.
    fn drop(&mut self) {
        self.caller.metrics.undecided.set(0.0);
    }
}

const NOT_ATTACHED: HoldResolution = HoldResolution::Drop { reason: hub_core::hold::NOT_ATTACHED };

/// The transaction's decision about a message that is still held.
fn hold_resolution(transaction: &Transaction, message: MessageId) -> Option<HoldResolution> {
    if !transaction.messages.contains(&message) {
        // While the transaction is active, the message may still join.
        return (transaction.status() != Status::Active).then_some(NOT_ATTACHED);
    }
    match &transaction.phase {
        Phase::Decided { decision, settled: true, .. } => Some(decision.outcome.into()),
        // The coordinator is about to decide it.
        _ => None,
    }
}
