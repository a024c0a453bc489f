//! Cases for ordering keys that wait: behind a strict dead letter, a late ack, a lease or retries.

use std::time::Duration;

use hub_core::delivery::{Ack, SettleOutcome, Settlement};
use hub_core::id::MessageId;
use hub_core::message::{BlockCause, BlockedKey, BlockedKeyCount, DeadReason, NewMessage, Status};
use hub_core::port::{AcceptMode, AcceptRefusal, AckOutcome};

use super::fixtures::{LEASE, MAX_AGE, service};
use super::order::TARGET;
use super::{CaseResult, Failure, Harness, MAX_BACKLOG, ensure, ensure_eq};

const HOUR: Duration = Duration::from_secs(3_600);
const REJECTED: SettleOutcome = SettleOutcome::Dead(DeadReason::Rejected);
const EXHAUSTED: SettleOutcome = SettleOutcome::Dead(DeadReason::Exhausted);

impl Harness {
    fn strict(&self, number: u64) -> Result<NewMessage, Failure> {
        let mut message = self.keyed(number, "a")?;
        message.make_strict();
        Ok(message)
    }

    async fn take_and_settle(&self, outcome: SettleOutcome) -> Result<MessageId, Failure> {
        let taken = self.take_one(TARGET).await?;
        self.consumers
            .settle_leases(vec![Settlement::without_attempt(taken.claim, outcome)], self.deadline())
            .await?;
        Ok(taken.message.id)
    }

    /// Returns a strict dead letter, and the message behind it.
    async fn block_key(&self) -> Result<[MessageId; 2], Failure> {
        self.accept(self.strict(1)?).await?;
        let dead = self.take_and_settle(REJECTED).await?;
        let behind = self.accept(self.strict(2)?).await?.id;
        ensure_eq!(self.take(TARGET, 5).await?, [], "taken past a dead letter");
        ensure_eq!(self.key_list("a").await?, [dead, behind], "the list of the key");
        ensure_eq!(self.consumers.late_acked().await?, [], "a dead letter among the late acks");
        Ok([dead, behind])
    }

    pub(super) async fn sweep_after(&self, time: Duration) -> CaseResult {
        self.advance(time).await?;
        Ok(self.store.sweep(&|_| true, MAX_AGE, 10, self.deadline()).await.map(drop)?)
    }

    async fn ack_attempt(&self, message: MessageId, attempt: u32) -> Result<Vec<AckOutcome>, Failure> {
        Ok(self
            .consumers
            .ack(vec![Ack { attempt: Some(attempt), ..Ack::new(message) }], self.deadline())
            .await?)
    }

    /// Returns a message whose first attempt has acked during the second, and the message behind it.
    pub(super) async fn ack_late(&self) -> Result<[MessageId; 2], Failure> {
        let head = self.send_keyed(1, "a").await?;
        self.take_one(TARGET).await?;
        self.advance(LEASE).await?;
        ensure_eq!(self.take_one(TARGET).await?.claim.attempt, 2, "the current attempt");

        ensure_eq!(self.ack_attempt(head, 1).await?, [AckOutcome::Delivered], "the late ack");
        ensure_eq!(self.ack_attempt(head, 1).await?, [AckOutcome::Repeated], "its repeat");
        ensure_eq!(self.consumers.late_acked().await?, [head], "listed before anything waits");
        let behind = self.send_keyed(2, "a").await?;
        ensure_eq!(self.take(TARGET, 5).await?, [], "taken under the current lease");
        Ok([head, behind])
    }
}

pub(super) async fn a_strict_dead_letter_is_replayed_in_its_place_until_it_is_discarded(
    harness: &Harness,
) -> CaseResult {
    let [dead, behind] = harness.block_key().await?;

    for _ in 0..2 {
        harness.store.replay(dead, harness.deadline()).await?;
        ensure_eq!(harness.key_list("a").await?, [dead, behind], "after a replay");
        ensure_eq!(harness.take_and_settle(REJECTED).await?, dead, "the head");
        ensure_eq!(harness.take(TARGET, 5).await?, [], "taken after it has died again");
        ensure_eq!(harness.backlog(TARGET).await?.depth, 2, "the backlog");
    }

    harness.store.discard(dead, harness.deadline()).await?;
    ensure_eq!(harness.take_and_settle(SettleOutcome::Delivered).await?, behind, "the next head");
    let backlog = harness.backlog(TARGET).await?;
    ensure_eq!((backlog.depth, backlog.bytes, backlog.dead_letters), (0, 0, 0), "the backlog at the end");
    Ok(())
}

pub(super) async fn an_ack_after_the_last_lease_delivers_the_dead_letter_and_frees_its_key(
    harness: &Harness,
) -> CaseResult {
    let dead = harness.accept(harness.strict(1)?).await?.id;
    let behind = harness.accept(harness.strict(2)?).await?.id;
    harness.take_one(TARGET).await?;
    harness.advance(LEASE).await?;
    harness.take_and_settle(EXHAUSTED).await?;
    let refusal = [AckOutcome::Conflict(Status::DeadLetter)];
    ensure_eq!(harness.ack_attempt(dead, 7).await?, refusal, "the ack of an attempt that never was");

    let ack = Ack { attempt: Some(1), reply: Some("42".into()), ..Ack::new(dead) };
    let outcomes = harness.consumers.ack(vec![ack.clone(), ack], harness.deadline()).await?;
    ensure_eq!(outcomes, [AckOutcome::Delivered, AckOutcome::Repeated], "the ack and its repeat");

    let record = harness.get(dead).await?;
    let reply = record.attempts.last().and_then(|attempt| attempt.response.as_deref());
    ensure_eq!((record.status, reply), (Status::Delivered, Some("42")), "after the ack");
    ensure_eq!((record.dead_reason, record.error_message), (None, None), "its failure");

    ensure_eq!(harness.take_and_settle(EXHAUSTED).await?, behind, "the next head");
    ensure_eq!(harness.ack_attempt(behind, 1).await?, refusal, "the ack of one whose lease did not expire");
    let backlog = harness.backlog(TARGET).await?;
    ensure_eq!((backlog.depth, backlog.delivered_total, backlog.dead_letters), (1, 1, 1), "the counters");
    Ok(())
}

pub(super) async fn no_age_or_retention_ends_a_strict_key(harness: &Harness) -> CaseResult {
    let [_, behind] = harness.block_key().await?;

    harness.sweep_after(2 * MAX_AGE).await?;
    ensure_eq!(harness.store.drop_dead_letters(HOUR, 10, harness.deadline()).await?, [], "dropped");

    ensure_eq!(
        harness.store.dead_letter_sizes(&service(TARGET)?, None, 10).await?,
        [],
        "counted for the byte limit"
    );
    ensure!(harness.get(behind).await?.is_behind(), "the second message does not wait any more");
    Ok(())
}

pub(super) async fn a_strict_dead_letter_blocks_its_key_only_until_its_ttl(harness: &Harness) -> CaseResult {
    harness.accept(NewMessage { expires_at: Some(harness.now().plus(HOUR)), ..harness.strict(1)? }).await?;
    let behind = harness.accept(harness.strict(2)?).await?.id;
    harness.take_and_settle(REJECTED).await?;

    harness.sweep_after(HOUR / 2).await?;
    ensure_eq!(harness.take(TARGET, 5).await?, [], "taken before the expiry");
    harness.sweep_after(HOUR / 2).await?;
    ensure_eq!(harness.take_one(TARGET).await?.message.id, behind, "the next head");
    ensure_eq!(harness.backlog(TARGET).await?.depth, 1, "the backlog");
    Ok(())
}

pub(super) async fn one_correction_replaces_a_strict_dead_letter_in_a_full_backlog(
    harness: &Harness,
) -> CaseResult {
    let [dead, behind] = harness.block_key().await?;
    let rest = (3..=MAX_BACKLOG).map(|number| harness.strict(number)).collect::<Result<_, _>>()?;
    harness.accept_all(rest, AcceptMode::Atomic).await?;
    ensure!(
        harness.accept(harness.strict(100)?).await.is_err(),
        "the dead letter does not count towards the backlog"
    );
    let refusal = harness.consumers.backlog_refusal(&service(TARGET)?, 1, harness.deadline()).await?;
    ensure!(refusal.is_some(), "publishers would not be refused");

    let [mut first, mut second] = [harness.strict(101)?, harness.strict(102)?];
    first.extras_mut().replaces = Some(dead);
    second.extras_mut().replaces = Some(dead);
    harness.accept(first.clone()).await?;
    ensure_eq!(harness.accept(first.clone()).await?.id, first.id, "a repeat");
    ensure_eq!(
        harness.accept_all(vec![second], AcceptMode::Each).await?,
        [Err(AcceptRefusal::NotReplaceable)],
        "another one"
    );

    ensure_eq!(harness.status(dead).await?, Status::Discarded, "the dead letter");
    ensure_eq!(harness.backlog(TARGET).await?.depth, MAX_BACKLOG, "the backlog");
    for id in [first.id, behind] {
        ensure_eq!(harness.take_and_settle(SettleOutcome::Delivered).await?, id, "the head");
    }
    Ok(())
}

pub(super) async fn after_a_late_ack_the_key_waits_for_the_ack_of_the_holder(
    harness: &Harness,
) -> CaseResult {
    let [head, behind] = harness.ack_late().await?;

    harness.ack_attempt(head, 2).await?;

    ensure_eq!(harness.take_one(TARGET).await?.message.id, behind, "the next head");
    Ok(())
}

pub(super) async fn retention_keeps_a_message_whose_key_waits_for_its_holder(
    harness: &Harness,
) -> CaseResult {
    harness.send_keyed(3, "other").await?;
    harness.take_and_settle(SettleOutcome::Delivered).await?;
    let [head, _] = harness.ack_late().await?;
    harness.advance(LEASE / 2).await?;

    let report = harness.store.sweep(&|_| true, Duration::from_millis(1), 10, harness.deadline()).await?;

    ensure_eq!(report.pruned, 1, "pruned");
    ensure_eq!(harness.get(head).await?.status, Status::Delivered, "the head");
    Ok(())
}

pub(super) async fn after_a_late_ack_the_key_waits_no_longer_than_the_lease(harness: &Harness) -> CaseResult {
    let [_, behind] = harness.ack_late().await?;

    harness.sweep_after(LEASE).await?;

    ensure_eq!(harness.take_one(TARGET).await?.message.id, behind, "the next head");
    ensure_eq!(harness.backlog(TARGET).await?.depth, 1, "the backlog");
    Ok(())
}

pub(super) async fn blocked_keys_are_listed_with_their_causes(harness: &Harness) -> CaseResult {
    let target = service(TARGET)?;
    let until = harness.now().plus(HOUR);
    let [dead, _] = harness.block_key().await?;
    let leased = harness.send_keyed(3, "leased").await?;
    harness.take_and_settle(SettleOutcome::Extend { until }).await?;
    let failing = harness.send_keyed(4, "failing").await?;
    harness.take_and_settle(SettleOutcome::RetryAt { at: until, counted: true }).await?;
    harness.send_keyed(5, "alone").await?;
    harness.take_and_settle(SettleOutcome::Extend { until }).await?;
    for (number, key) in (6..).zip(["leased", "leased", "failing", "due", "due"]) {
        harness.send_keyed(number, key).await?;
    }
    ensure_eq!(harness.consumers.blocked_keys(&target, 10).await?.len(), 1, "blocked at once");

    let blocked_for = BlockedKey::MIN_WAIT;
    harness.advance(blocked_for).await?;

    let blocked = |key: &str, head, cause, waiting| BlockedKey {
        key: key.into(),
        head,
        cause,
        attempt: Some(1),
        blocked_for,
        until: Some(until),
        waiting,
    };
    let expected = [
        BlockedKey { attempt: None, until: None, ..blocked("a", dead, BlockCause::DeadLetter, 1) },
        blocked("leased", leased, BlockCause::Lease, 2),
        blocked("failing", failing, BlockCause::Retry, 1),
    ];
    ensure_eq!(harness.consumers.blocked_keys(&target, 10).await?, expected, "the list");
    let count = BlockedKeyCount { target, keys: 3, dead_letters: 1, longest: blocked_for };
    ensure_eq!(harness.consumers.blocked_key_counts().await?, [count], "the counts");
    Ok(())
}
