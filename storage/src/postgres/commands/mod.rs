//! Commands on messages: cancel, replay, discard, and the ack of a dead letter. Each is one transaction on
//! the locked rows. It carries a request id, so if its outcome is unknown it can be repeated with the same
//! result.

mod decision;
mod rows;
pub(super) mod statements;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use hub_core::delivery::Ack;
use hub_core::id::{MessageId, RequestId};
use hub_core::message::Status;
use hub_core::port::{AckOutcome, Clock, DeadLetterOutcome, StoreError};
use sqlx::PgConnection;

pub(super) use self::decision::Command;
use self::decision::{Decision, Outcome};
use self::rows::{Change, LockedRows};
use super::error::PgError;
use super::inner::Inner;
use super::session::Isolation;
use super::text::Charset;
use super::{key_locks, promoter};

const RETRY_BACKOFF_MS: u64 = 50;

/// Runs a command on one message.
pub(super) async fn execute(
    inner: &Inner,
    command: Command<'_>,
    id: MessageId,
    deadline: Instant,
) -> Result<Outcome, StoreError> {
    Request::new(inner, command, deadline).run_on_one(id).await
}

/// Runs a command on many messages, and returns their outcomes in order.
///
/// One transaction takes all that nothing else is at work on. It waits for no lock, because it would hold its
/// other locks meanwhile, and could deadlock with the settlement of attempts. The others follow one by one.
pub(super) async fn execute_many<T: From<Outcome>>(
    inner: &Inner,
    command: Command<'_>,
    ids: &[MessageId],
    deadline: Instant,
) -> Vec<Result<T, StoreError>> {
    let mut request = Request::new(inner, command, deadline);
    let done = match request.run(Scope::IdleOf(ids)).await {
        Ok(done) => done,
        // One by one, only the damaged message fails.
        Err(StoreError::Corrupt(_)) => HashMap::new(),
        Err(error) => return ids.iter().map(|_| Err(error.clone())).collect(),
    };

    let mut outcomes = Vec::with_capacity(ids.len());
    for id in ids {
        let outcome = match done.get(id) {
            Some(outcome) => Ok(*outcome),
            None => request.run_on_one(*id).await,
        };
        outcomes.push(outcome.map(T::from));
    }
    outcomes
}

/// Ends a dead letter as delivered, if the ack [may do so](Ack::delivers_dead_letter).
pub(super) async fn ack_dead_letter(
    inner: &Inner,
    ack: &Ack,
    deadline: Instant,
) -> Result<AckOutcome, StoreError> {
    let outcome = execute(inner, Command::AckDeadLetter(ack), ack.message, deadline).await?;
    Ok(match outcome.into() {
        DeadLetterOutcome::Done(_) => AckOutcome::Delivered,
        DeadLetterOutcome::Conflict(Status::Delivered) => AckOutcome::Repeated,
        DeadLetterOutcome::Conflict(status) => AckOutcome::Conflict(status),
        DeadLetterOutcome::Expired => AckOutcome::Conflict(Status::Expired),
        DeadLetterOutcome::NotFound => AckOutcome::NotFound,
    })
}

/// Discards a dead letter, in the transaction that has inserted its successor. Returns `false` if it is none.
pub(super) async fn replace(
    connection: &mut PgConnection,
    clock: &dyn Clock,
    dead: MessageId,
    successor: MessageId,
    shard: i64,
    deadline: Instant,
) -> Result<bool, PgError> {
    let (command, request) = (Command::Discard, RequestId(successor.0));
    let Some(locked) = rows::lock(connection, clock, &[dead], deadline).await? else { return Ok(false) };
    let is_dead = |message: &&_| matches!(command.decide(message, request), Decision::Write(_));
    let Some(message) = locked.messages.get(&dead).filter(is_dead) else { return Ok(false) };

    let change =
        Change { command, request, shard, charset: Charset::Unicode, clock_offset: locked.clock_offset };
    change.write(connection, &[(dead, message)], deadline).await?;
    key_locks::unlock(connection, &[(dead, Some(successor))], shard, deadline).await?;
    Ok(true)
}

/// The messages of one transaction.
#[derive(Clone, Copy)]
enum Scope<'a> {
    One(MessageId),
    /// Those of these that are neither claimed nor locked.
    IdleOf(&'a [MessageId]),
}

/// A command with all its tries.
struct Request<'a> {
    inner: &'a Inner,
    command: Command<'a>,
    id: RequestId,
    deadline: Instant,
    charset: Charset,
    /// Whether an earlier try may have been committed.
    is_indeterminate: bool,
}

impl<'a> Request<'a> {
    fn new(inner: &'a Inner, command: Command<'a>, deadline: Instant) -> Self {
        let id = inner.ports.ids.request_id();
        Self { inner, command, id, deadline, charset: Charset::Unicode, is_indeterminate: false }
    }

    async fn run_on_one(&mut self, id: MessageId) -> Result<Outcome, StoreError> {
        Ok(self.run(Scope::One(id)).await?.remove(&id).unwrap_or(Outcome::NotFound))
    }

    /// Returns the outcomes of the messages that it has found and locked.
    async fn run(&mut self, scope: Scope<'_>) -> Result<HashMap<MessageId, Outcome>, StoreError> {
        let inner = self.inner;
        loop {
            let fault = match self.try_once(scope).await {
                Ok(outcomes) => return Ok(outcomes),
                // The database's encoding lacks a character of the reply.
                Err(fault) if fault.is_data_exception() && self.charset == Charset::Unicode => {
                    self.charset = Charset::Ascii;
                    continue;
                }
                Err(fault) => fault,
            };

            self.is_indeterminate |= matches!(fault, PgError::Indeterminate { .. });
            let again = fault.is_transaction_conflict() || self.is_indeterminate;
            let backoff =
                Duration::from_millis(RETRY_BACKOFF_MS / 2 + inner.ports.ids.random_below(RETRY_BACKOFF_MS));
            if !again || inner.ports.clock.instant() + backoff >= self.deadline {
                let error = StoreError::from(fault);
                return Err(if self.is_indeterminate {
                    StoreError::Unknown(error.to_string())
                } else {
                    error
                });
            }
            tokio::time::sleep(backoff).await;
        }
    }

    async fn try_once(&self, scope: Scope<'_>) -> Result<HashMap<MessageId, Outcome>, PgError> {
        let Self { inner, deadline, .. } = *self;
        let shard = inner.shards.acquire();
        let mut guard = inner.work.begin(Isolation::ReadCommitted, deadline).await?;
        let connection = guard.connection();
        let work = async {
            let ids = match scope {
                Scope::One(id) => vec![id],
                Scope::IdleOf(ids) => rows::lock_idle(connection, ids, deadline).await?,
            };
            let Some(locked) = rows::lock(connection, &*inner.ports.clock, &ids, deadline).await? else {
                return Ok((HashMap::new(), false));
            };

            let outcomes = self.apply(connection, &locked, shard.number).await?;
            Ok((outcomes, locked.messages.values().any(|message| message.has_ordering_key)))
        };
        let done = work.await;
        let (outcomes, has_ordering_key) = guard.finish(done).await?;
        inner.shards.release(shard);

        if has_ordering_key {
            promoter::promote(inner, deadline).await;
        }
        let is_moved = |outcome: &Outcome| matches!(outcome, Outcome::Moved(_));
        if matches!(self.command, Command::Replay) && outcomes.values().any(is_moved) {
            // The messages are due immediately, so signal nodes that have a free slot.
            inner.signals.notify_due([], Some(inner.ports.clock.now()));
        }
        Ok(outcomes)
    }

    async fn apply(
        &self,
        connection: &mut PgConnection,
        locked: &LockedRows,
        shard: i64,
    ) -> Result<HashMap<MessageId, Outcome>, PgError> {
        let Self { command, id: request, charset, deadline, .. } = *self;

        let mut outcomes = HashMap::new();
        let mut changed = Vec::new();
        for (id, message) in &locked.messages {
            let outcome = match command.decide(message, request) {
                Decision::Write(outcome) => {
                    changed.push((*id, message));
                    outcome
                }
                Decision::Keep(outcome) => outcome,
            };
            outcomes.insert(*id, outcome);
        }

        let change = Change { command, request, shard, charset, clock_offset: locked.clock_offset };
        change.write(connection, &changed, deadline).await?;

        // Only a dead letter can have locked its key. If it is replayed, it goes on as the head.
        let unlocked: Vec<_> = changed
            .iter()
            .filter(|(_, message)| message.has_ordering_key && message.open.is_none())
            .map(|(id, _)| (*id, matches!(command, Command::Replay).then_some(*id)))
            .collect();
        key_locks::unlock(connection, &unlocked, shard, deadline).await?;
        Ok(outcomes)
    }
}
