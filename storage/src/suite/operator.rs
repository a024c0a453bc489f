//! Cases for the commands of senders and operators.

use std::time::Duration;

use hub_core::delivery::SettleOutcome;
use hub_core::id::MessageId;
use hub_core::message::{AttemptOutcome, DeadReason, Status};
use hub_core::port::{CancelOutcome, Claimed, DeadLetterOutcome};

use super::fixtures::{LEASE, MAX_AGE, message_id};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const CANCELLED_UNSENT: CancelOutcome = CancelOutcome::Cancelled { may_have_arrived: false };
const CANCELLED_MAY_HAVE_ARRIVED: CancelOutcome = CancelOutcome::Cancelled { may_have_arrived: true };

impl Harness {
    async fn cancel(&self, id: MessageId) -> Result<CancelOutcome, Failure> {
        Ok(self.store.cancel(id, self.deadline()).await?)
    }

    async fn fail(&self, claimed: &Claimed, attempt: AttemptOutcome) -> Result<bool, Failure> {
        let retry = SettleOutcome::RetryAt { at: self.now(), counted: true };
        self.settle(&claimed.claim, retry, attempt).await
    }

    async fn dead_letter_next(&self, target: &str) -> Result<bool, Failure> {
        let claimed = self.claim_one(target).await?;
        let dead = SettleOutcome::Dead(DeadReason::Exhausted);
        self.settle(&claimed.claim, dead, AttemptOutcome::Failed).await
    }
}

pub(super) async fn cancels_what_waits(harness: &Harness) -> CaseResult {
    let waiting = harness.send_one("one").await?;
    ensure_eq!(harness.cancel(waiting).await?, CANCELLED_UNSENT, "a waiting one");
    let record = harness.get(waiting).await?;
    ensure_eq!((record.status, record.processed_at), (Status::Cancelled, Some(harness.now())), "state");
    ensure_eq!(harness.cancel(waiting).await?, CancelOutcome::Conflict(Status::Cancelled), "another request");
    ensure!(harness.claim("one", 1).await?.is_empty(), "claimed after the cancel");
    ensure_eq!(harness.backlog("one").await?.depth, 0, "depth");

    harness.advance(Duration::from_secs(1)).await?;
    let failed = harness.send_one("two").await?;
    let claimed = harness.claim_one("two").await?;
    ensure_eq!(harness.cancel(failed).await?, CancelOutcome::Conflict(Status::Delivering), "a claimed one");
    ensure!(harness.fail(&claimed, AttemptOutcome::NotSent).await?, "a retry");
    ensure_eq!(harness.cancel(failed).await?, CANCELLED_UNSENT, "the target was not reached");

    for answered in [AttemptOutcome::Failed, AttemptOutcome::Rejected] {
        harness.advance(Duration::from_secs(1)).await?;
        let failed = harness.send_one("four").await?;
        let claimed = harness.claim_one("four").await?;
        ensure!(harness.fail(&claimed, answered).await?, "a retry");
        ensure_eq!(
            harness.cancel(failed).await?,
            CANCELLED_MAY_HAVE_ARRIVED,
            "a 500 can follow work that was done"
        );
    }

    harness.advance(Duration::from_secs(1)).await?;
    let delivered = harness.send_one("three").await?;
    let claimed = harness.claim_one("three").await?;
    ensure!(harness.deliver(&claimed).await?, "a delivery");
    ensure_eq!(
        harness.cancel(delivered).await?,
        CancelOutcome::Conflict(Status::Delivered),
        "a delivered one"
    );
    let missing = message_id(harness.now(), 999);
    ensure_eq!(harness.cancel(missing).await?, CancelOutcome::NotFound, "one that was never sent");
    Ok(())
}

pub(super) async fn cancels_untried_only_before_the_first_claim(harness: &Harness) -> CaseResult {
    let cancel = async |id| harness.store.cancel_untried(id, harness.deadline()).await;

    let untried = harness.send_one("one").await?;
    ensure_eq!(cancel(untried).await?, CANCELLED_UNSENT, "one without an attempt");
    ensure!(harness.claim("one", 1).await?.is_empty(), "claimed after the cancel");

    harness.advance(Duration::from_secs(1)).await?;
    let tried = harness.send_one("two").await?;
    let claimed = harness.claim_one("two").await?;
    ensure_eq!(cancel(tried).await?, CancelOutcome::Conflict(Status::Delivering), "a claimed one");
    ensure!(harness.fail(&claimed, AttemptOutcome::Failed).await?, "a retry");
    ensure_eq!(cancel(tried).await?, CancelOutcome::Conflict(Status::Retrying), "one after its attempt");
    ensure_eq!(harness.claim_one("two").await?.message.id, tried, "it is still delivered");
    Ok(())
}

pub(super) async fn cancels_with_doubt(harness: &Harness) -> CaseResult {
    let unanswered = harness.send_one("one").await?;
    let claimed = harness.claim_one("one").await?;
    ensure!(harness.fail(&claimed, AttemptOutcome::NoAnswer).await?, "a retry");
    let claimed = harness.claim_one("one").await?;
    ensure!(harness.fail(&claimed, AttemptOutcome::NotSent).await?, "another retry");
    ensure_eq!(
        harness.cancel(unanswered).await?,
        CANCELLED_MAY_HAVE_ARRIVED,
        "an earlier attempt had no answer"
    );

    harness.advance(Duration::from_secs(1)).await?;
    let lapsed = harness.send_one("two").await?;
    harness.claim_one("two").await?;
    harness.advance(LEASE).await?;
    ensure_eq!(
        harness.cancel(lapsed).await?,
        CANCELLED_MAY_HAVE_ARRIVED,
        "its lease ran out: nobody knows what its node did"
    );
    let backlog = harness.backlog("two").await?;
    ensure_eq!((backlog.depth, backlog.in_flight), (0, 0), "counters");

    let reclaimed = harness.send_one("three").await?;
    harness.claim_one("three").await?;
    harness.advance(LEASE).await?;
    let claimed = harness.claim_one("three").await?;
    ensure!(harness.fail(&claimed, AttemptOutcome::NotSent).await?, "a retry");
    ensure_eq!(harness.cancel(reclaimed).await?, CANCELLED_MAY_HAVE_ARRIVED, "an earlier lease ran out");
    Ok(())
}

pub(super) async fn replays_a_dead_letter(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let claimed = harness.claim_one("target").await?;
    ensure!(harness.fail(&claimed, AttemptOutcome::NoAnswer).await?, "a retry");
    ensure_eq!(
        harness.store.replay(id, harness.deadline()).await?,
        DeadLetterOutcome::Conflict(Status::Retrying),
        "not dead yet"
    );
    ensure!(harness.dead_letter_next("target").await?, "a burial");
    harness.advance(MAX_AGE).await?;
    let done = DeadLetterOutcome::Done(Status::Pending);
    ensure_eq!(harness.store.replay(id, harness.deadline()).await?, done, "a dead letter");
    let record = harness.get(id).await?;
    ensure_eq!((record.status, record.retry_count, record.attempts.len()), (Status::Pending, 0, 2), "state");
    ensure_eq!((record.processed_at, record.dead_reason), (None, None), "its earlier end");
    let claimed = harness.claim_one("target").await?;
    ensure_eq!((claimed.claim.attempt, claimed.retry_count), (3, 0), "the number goes on");
    ensure!(harness.fail(&claimed, AttemptOutcome::NotSent).await?, "a retry after the replay");
    let backlog = harness.backlog("target").await?;
    ensure_eq!((backlog.depth, backlog.dead_letters), (1, 0), "counters");
    ensure_eq!(
        harness.cancel(id).await?,
        CANCELLED_MAY_HAVE_ARRIVED,
        "an attempt before the replay had no answer"
    );

    harness.advance(Duration::from_secs(1)).await?;
    let mut brief = harness.message(7, "sender", "brief")?;
    brief.expires_at = Some(harness.now().plus(Duration::from_secs(10)));
    let brief = harness.accept(brief).await?.id;
    ensure!(harness.dead_letter_next("brief").await?, "a burial");
    harness.advance(Duration::from_secs(10)).await?;
    let outcome = harness.store.replay(brief, harness.deadline()).await?;
    ensure_eq!(outcome, DeadLetterOutcome::Expired, "past its expires_at");
    let missing = message_id(harness.now(), 999);
    let outcome = harness.store.replay(missing, harness.deadline()).await?;
    ensure_eq!(outcome, DeadLetterOutcome::NotFound, "one that was never sent");
    Ok(())
}

pub(super) async fn discards_a_dead_letter(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let outcome = harness.store.discard(id, harness.deadline()).await?;
    ensure_eq!(outcome, DeadLetterOutcome::Conflict(Status::Pending), "an open one");
    ensure!(harness.dead_letter_next("target").await?, "a burial");
    let outcome = harness.store.discard(id, harness.deadline()).await?;
    ensure_eq!(outcome, DeadLetterOutcome::Done(Status::Discarded), "a dead letter");
    let record = harness.get(id).await?;
    ensure_eq!(record.status, Status::Discarded, "state");
    ensure_eq!(record.dead_reason.as_deref(), Some("exhausted"), "dead_reason");
    let outcome = harness.store.replay(id, harness.deadline()).await?;
    ensure_eq!(outcome, DeadLetterOutcome::Conflict(Status::Discarded), "replay of a discarded one");
    ensure_eq!(harness.backlog("target").await?.dead_letters, 0, "counter");
    Ok(())
}
