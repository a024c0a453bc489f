//! Cases for retries that are made due before their time.

use std::time::Duration;

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::MessageId;
use hub_core::message::{Attempt, AttemptOutcome, Status};
use hub_core::port::RetryScope;

use super::fixtures::service;
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const HOUR: Duration = Duration::from_secs(3_600);

impl Harness {
    pub(super) async fn expedite_retries(
        &self,
        target: &str,
        retries: RetryScope,
        limit: u32,
    ) -> Result<u32, Failure> {
        Ok(self.store.expedite_retries(&service(target)?, retries, limit, self.deadline()).await?)
    }

    /// Sends a message that fails and waits an hour for its retry.
    pub(super) async fn fail_for_an_hour(
        &self,
        target: &str,
        error_class: Option<&str>,
    ) -> Result<MessageId, Failure> {
        // So that it gets an id of its own.
        self.advance(Duration::from_millis(5)).await?;
        let id = self.send_one(target).await?;
        self.fail_next(target, AttemptOutcome::Failed, error_class).await?;
        Ok(id)
    }

    /// Lets the attempt of a due message end like this, with a retry in an hour.
    async fn fail_next(
        &self,
        target: &str,
        outcome: AttemptOutcome,
        error_class: Option<&str>,
    ) -> CaseResult {
        let claimed = self.claim_one(target).await?;
        let attempt = Attempt {
            number: claimed.claim.attempt,
            node: claimed.claim.owner,
            instance: None,
            started_at: self.now(),
            duration_ms: 1,
            outcome,
            http_status: Some(503),
            error_class: error_class.map(Into::into),
            response: None,
        };
        let outcome = SettleOutcome::RetryAt { at: self.now().plus(HOUR), counted: true };
        let settlement = Settlement {
            claim: claimed.claim,
            outcome,
            attempt: Some(attempt),
            error: Some("it failed".into()),
            urgent: false,
        };
        ensure!(self.settle_raw(settlement).await?, "a retry");
        Ok(())
    }
}

pub(super) async fn makes_planned_retries_due(harness: &Harness) -> CaseResult {
    let id = harness.fail_for_an_hour("one", None).await?;
    let other = harness.fail_for_an_hour("other", None).await?;
    ensure!(harness.claim("one", 1).await?.is_empty(), "claimed before its time");
    ensure_eq!(harness.expedite_retries("one", RetryScope::Planned, 10).await?, 1, "made due");
    let record = harness.get(id).await?;
    ensure_eq!(
        (record.status, record.retry_count, record.retry_at),
        (Status::Retrying, 0, Some(harness.now())),
        "state, with the retry given back"
    );
    ensure_eq!(harness.expedite_retries("one", RetryScope::Planned, 10).await?, 0, "a second time");
    ensure_eq!(harness.queue.due().await?.0, [service("one")?], "targets with due messages");
    let claimed = harness.claim_one("one").await?;
    ensure_eq!(
        (claimed.message.id, claimed.claim.attempt, claimed.retry_count),
        (id, 2, 0),
        "second attempt"
    );
    ensure_eq!(harness.expedite_retries("one", RetryScope::All, 10).await?, 0, "while an attempt runs");
    ensure!(harness.deliver(&claimed).await?, "the end");
    ensure_eq!(harness.get(other).await?.retry_at, Some(harness.now().plus(HOUR)), "another target's");
    Ok(())
}

pub(super) async fn leaves_times_that_others_have_set(harness: &Harness) -> CaseResult {
    let mut later = harness.message(500, "sender", "target")?;
    later.deliver_at = Some(harness.now().plus(HOUR));
    let scheduled = harness.accept(later).await?.id;
    let asked = harness.fail_for_an_hour("target", Some(Attempt::RETRY_AFTER)).await?;
    ensure_eq!(harness.expedite_retries("target", RetryScope::Planned, 10).await?, 0, "planned ones");
    ensure_eq!(harness.expedite_retries("target", RetryScope::All, 10).await?, 1, "all");
    ensure_eq!(harness.claim_one("target").await?.message.id, asked, "the one that the target asked to wait");
    ensure_eq!(harness.status(scheduled).await?, Status::Pending, "the scheduled one");
    ensure!(harness.claim("target", 1).await?.is_empty(), "the scheduled one was claimed before its time");
    Ok(())
}

pub(super) async fn does_a_part_at_a_time(harness: &Harness) -> CaseResult {
    for _ in 0..3 {
        harness.fail_for_an_hour("target", None).await?;
    }
    let mut counts = Vec::new();
    for _ in 0..3 {
        counts.push(harness.expedite_retries("target", RetryScope::Planned, 2).await?);
    }
    ensure_eq!(counts, [2, 1, 0], "made due by each call");
    ensure_eq!(harness.claim("target", 10).await?.len(), 3, "claimed");
    Ok(())
}

pub(super) async fn a_starting_consumer_gets_only_nacked_messages_and_only_so_often(
    harness: &Harness,
) -> CaseResult {
    harness.send_one("target").await?;
    harness.fail_next("target", AttemptOutcome::NoAnswer, None).await?;
    harness.fail_for_an_hour("target", Some(Attempt::RETRY_AFTER)).await?;
    harness.fail_for_an_hour("target", None).await?;

    for start in 0..RetryScope::MAX_FREE_ATTEMPTS {
        let count = harness.expedite_retries("target", RetryScope::Nacked, 10).await?;
        ensure!(count == 1, "start {start} made {count} due");
        harness.fail_next("target", AttemptOutcome::Failed, None).await?;
    }

    ensure_eq!(harness.expedite_retries("target", RetryScope::Nacked, 10).await?, 0, "one more start");
    ensure_eq!(harness.expedite_retries("target", RetryScope::All, 10).await?, 3, "a person's request");
    Ok(())
}
