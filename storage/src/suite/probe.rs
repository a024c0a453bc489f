//! Cases for the message that probes a target, and for what a claim says about earlier attempts.

use std::time::Duration;

use hub_core::delivery::SettleOutcome;
use hub_core::id::MessageId;
use hub_core::message::{AttemptOutcome, NewMessage, Priority, Status};
use hub_core::port::{Claimed, RetryScope};

use super::fixtures::{LEASE, service};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

impl Harness {
    async fn claim_untried(&self, target: &str) -> Result<Option<Claimed>, Failure> {
        Ok(self.queue.claim_untried(&service(target)?, None, LEASE, self.deadline()).await?)
    }

    async fn untried_id(&self, target: &str) -> Result<Option<MessageId>, Failure> {
        Ok(self.claim_untried(target).await?.map(|claimed| claimed.message.id))
    }
}

pub(super) async fn a_probe_is_the_newest_due_message_that_has_not_failed(harness: &Harness) -> CaseResult {
    let message = |number| harness.message(number, "sender", "target");
    let priority = Priority::new(9).ok_or_else(|| Failure::new("a priority".to_owned()))?;
    let urgent = harness.accept(NewMessage { priority, ..message(1)? }).await?.id;
    let plain = harness.accept(message(2)?).await?.id;
    let failing = harness.accept(message(3)?).await?.id;
    let later = Some(harness.now().plus(Duration::from_secs(3_600)));
    harness.accept(NewMessage { deliver_at: later, ..message(4)? }).await?;
    let soon = Some(harness.now().plus(Duration::from_secs(1)));
    harness.accept(NewMessage { expires_at: soon, ..message(5)? }).await?;
    harness.accept(harness.message(6, "sender", "other")?).await?;
    harness.advance(Duration::from_secs(1)).await?;

    let first = harness.claim_untried("target").await?.ok_or_else(|| Failure::new("no probe".to_owned()))?;
    ensure_eq!((first.message.id, first.claim.attempt), (failing, 1), "the first probe");
    ensure_eq!(harness.status(failing).await?, Status::Delivering, "its state");
    ensure_eq!(harness.backlog("target").await?.in_flight, 1, "in flight");
    let retry = SettleOutcome::RetryAt { at: harness.now(), counted: true };
    ensure!(harness.settle(&first.claim, retry, AttemptOutcome::Failed).await?, "its failure");

    ensure_eq!(harness.untried_id("target").await?, Some(plain), "the second probe");
    ensure_eq!(harness.untried_id("target").await?, Some(urgent), "the third probe");
    ensure_eq!(harness.untried_id("target").await?, None, "the others have failed, expired or are not due");
    Ok(())
}

pub(super) async fn a_message_that_was_a_probe_is_not_claimed_again(harness: &Harness) -> CaseResult {
    let ids = harness.send(1..3, "target").await?;
    let probe = harness.claim_untried("target").await?.ok_or_else(|| Failure::new("no probe".to_owned()))?;
    ensure!(harness.deliver(&probe).await?, "its end");
    let rest = harness.claim("target", 10).await?;
    let rest: Vec<MessageId> = rest.iter().map(|claimed| claimed.message.id).collect();
    ensure_eq!(Some(rest.as_slice()), ids.get(..1), "claimed afterwards");
    Ok(())
}

pub(super) async fn a_claim_carries_the_error_of_the_previous_attempt(harness: &Harness) -> CaseResult {
    harness.send_one("fresh").await?;
    ensure_eq!(harness.claim_one("fresh").await?.last_error, None, "of a first attempt");
    harness.fail_for_an_hour("target", None).await?;
    harness.expedite_retries("target", RetryScope::Planned, 1).await?;
    ensure_eq!(harness.untried_id("target").await?, None, "it has failed, although it has used no retry");
    let again = harness.claim_one("target").await?;
    ensure_eq!(again.last_error.as_deref(), Some("it failed"), "of a retry");
    Ok(())
}
