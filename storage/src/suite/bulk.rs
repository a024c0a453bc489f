//! Cases for the calls that take many messages at once, as bulk jobs make them.

use std::collections::BTreeSet;

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::MessageId;
use hub_core::message::{AttemptOutcome, DeadReason, Status};
use hub_core::port::{CancelOutcome, Consistency, DeadLetterOutcome, StoreError};

use super::fixtures::{LEASE, message_id};
use super::order::TARGET;
use super::{CaseResult, Failure, Harness, ensure_eq};

const KEYS: [&str; 2] = ["a", "b"];

fn all_ok<T>(results: Vec<Result<T, StoreError>>) -> Result<Vec<T>, Failure> {
    Ok(results.into_iter().collect::<Result<_, _>>()?)
}

impl Harness {
    /// Blocks each of [`KEYS`]. Returns their strict dead letters, and the messages behind them.
    async fn block_keys(&self) -> Result<(Vec<MessageId>, Vec<MessageId>), Failure> {
        let (mut dead, mut behind) = (Vec::new(), Vec::new());
        for (number, key) in (1..).zip(KEYS) {
            let mut message = self.keyed(number, key)?;
            message.make_strict();
            dead.push(self.accept(message).await?.id);

            let claim = self.take_one(TARGET).await?.claim;
            let rejected = Settlement::without_attempt(claim, SettleOutcome::Dead(DeadReason::Rejected));
            self.consumers.settle_leases(vec![rejected], self.deadline()).await?;
            behind.push(self.send_keyed(10 + number, key).await?);
        }
        Ok((dead, behind))
    }

    async fn ensure_heads(&self, expected: &[MessageId]) -> CaseResult {
        let mut heads = BTreeSet::new();
        for _ in expected {
            heads.insert(self.take_one(TARGET).await?.message.id);
        }
        ensure_eq!(heads, expected.iter().copied().collect::<BTreeSet<_>>(), "the heads");
        ensure_eq!(self.take(TARGET, 5).await?, [], "taken past the heads");
        Ok(())
    }
}

pub(super) async fn a_read_of_many_messages_gives_each_with_its_attempts(harness: &Harness) -> CaseResult {
    let ids = harness.send(1..3, "one").await?;
    harness.deliver(&harness.claim_one("one").await?).await?;
    let missing = message_id(harness.now(), 999);

    let mut expected = vec![None];
    for id in &ids {
        expected.insert(0, Some(harness.get(*id).await?));
    }
    let attempts: usize = expected.iter().flatten().map(|record| record.attempts.len()).sum();
    ensure_eq!(attempts, 1, "attempts");

    let asked: Vec<_> = ids.into_iter().rev().chain([missing]).collect();
    let found = harness.store.get_many(&asked, Consistency::Linearizable, harness.deadline()).await;
    ensure_eq!(all_ok(found)?, expected, "records");
    Ok(())
}

pub(super) async fn a_cancel_of_many_messages_gives_each_its_own_outcome(harness: &Harness) -> CaseResult {
    let send = async |number, target| harness.accept(harness.message(number, "sender", target)?).await;

    let expired_lease = send(1, "expired").await?.id;
    harness.claim_one("expired").await?;
    harness.advance(LEASE).await?;

    let retrying = send(2, "one").await?.id;
    let retry = SettleOutcome::RetryAt { at: harness.now().plus(LEASE), counted: true };
    harness.settle(&harness.claim_one("one").await?.claim, retry, AttemptOutcome::Failed).await?;
    let delivered = send(3, "two").await?.id;
    harness.deliver(&harness.claim_one("two").await?).await?;
    let claimed = send(4, "two").await?.id;
    harness.claim_one("two").await?;
    let waiting = [send(5, "one").await?.id, send(6, "two").await?.id];

    let cancelled = |may_have_arrived| CancelOutcome::Cancelled { may_have_arrived };
    let (ids, expected): (Vec<_>, Vec<_>) = [
        (waiting[1], cancelled(false)),
        (claimed, CancelOutcome::Conflict(Status::Delivering)),
        (message_id(harness.now(), 999), CancelOutcome::NotFound),
        (retrying, cancelled(true)),
        (delivered, CancelOutcome::Conflict(Status::Delivered)),
        (expired_lease, cancelled(true)),
        (waiting[0], cancelled(false)),
    ]
    .into_iter()
    .unzip();
    ensure_eq!(all_ok(harness.store.cancel_many(&ids, harness.deadline()).await)?, expected, "outcomes");

    for (target, open) in [("expired", 0), ("one", 0), ("two", 1)] {
        let backlog = harness.backlog(target).await?;
        ensure_eq!((backlog.depth, backlog.in_flight), (open, open), target);
    }
    Ok(())
}

pub(super) async fn a_cancel_of_many_heads_promotes_the_next_message_of_each_key(
    harness: &Harness,
) -> CaseResult {
    let heads = [harness.send_keyed(1, "a").await?, harness.send_keyed(2, "b").await?];
    let next = [harness.send_keyed(3, "a").await?, harness.send_keyed(4, "b").await?];
    harness.send_keyed(5, "a").await?;

    all_ok(harness.store.cancel_many(&heads, harness.deadline()).await)?;

    harness.ensure_heads(&next).await
}

pub(super) async fn a_replay_of_many_strict_dead_letters_puts_each_at_the_front_of_its_key(
    harness: &Harness,
) -> CaseResult {
    let (dead, behind) = harness.block_keys().await?;

    let outcomes = harness.store.replay_many(&[dead.clone(), behind].concat(), harness.deadline()).await;

    let [done, conflict] =
        [DeadLetterOutcome::Done, DeadLetterOutcome::Conflict].map(|of| of(Status::Pending));
    ensure_eq!(all_ok(outcomes)?, [done, done, conflict, conflict], "outcomes");
    let backlog = harness.backlog(TARGET).await?;
    ensure_eq!((backlog.depth, backlog.dead_letters), (4, 0), "the backlog");
    harness.ensure_heads(&dead).await
}

pub(super) async fn a_discard_of_many_strict_dead_letters_frees_their_keys(harness: &Harness) -> CaseResult {
    let (dead, behind) = harness.block_keys().await?;

    let outcomes = harness.store.discard_many(&dead, harness.deadline()).await;

    ensure_eq!(all_ok(outcomes)?, [DeadLetterOutcome::Done(Status::Discarded); 2], "outcomes");
    let backlog = harness.backlog(TARGET).await?;
    ensure_eq!((backlog.depth, backlog.dead_letters), (2, 0), "the backlog");
    harness.ensure_heads(&behind).await
}
