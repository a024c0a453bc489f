//! Cases for snoozes: the attempts that they leave, and what ends them.

use std::time::Duration;

use hub_core::delivery::{Nack, RetryPolicy, Settlement};
use hub_core::message::{NewMessage, Status};
use hub_core::port::{Claimed, RetryScope};

use super::fixtures::MAX_AGE;
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const TARGET: &str = "puller";
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

fn snooze(delay: Duration) -> Nack {
    Nack { delay: Some(delay), snooze: true, ..Nack::default() }
}

/// Takes the next message, and returns it with this nack after `work`.
async fn take_and_nack(harness: &Harness, work: Duration, nack: Nack) -> Result<Settlement, Failure> {
    let claim = harness.take_one(TARGET).await?.claim;
    let lease = harness.lease(claim.message, claim.attempt).await?;
    harness.advance(work).await?;

    let settlement = lease.nack(nack, &RetryPolicy::default(), 5, harness.now(), |_| 0);
    ensure!(harness.settle_lease(settlement.clone()).await?, "the nack had no effect");
    Ok(settlement)
}

async fn sweep(harness: &Harness) -> CaseResult {
    harness.store.sweep(&|_| true, MAX_AGE, 10, harness.deadline()).await?;
    Ok(())
}

pub(super) async fn a_message_keeps_its_failures_and_only_its_last_snooze(harness: &Harness) -> CaseResult {
    let id = harness.send_one(TARGET).await?;

    for attempt in 1..=8 {
        let nack = Nack { snooze: attempt != 2 && attempt != 5, ..snooze(SECOND) };
        take_and_nack(harness, Duration::ZERO, nack).await?;
        harness.advance(SECOND).await?;
    }

    let record = harness.get(id).await?;
    let attempts: Vec<_> = record.attempts.iter().map(|row| (row.number, row.is_snooze())).collect();
    ensure_eq!(attempts, [(2, false), (5, false), (8, true)], "its attempts");
    ensure_eq!((record.status, record.retry_count), (Status::Retrying, 2), "its state");
    Ok(())
}

pub(super) async fn a_claim_counts_the_snoozes_but_not_the_failures(harness: &Harness) -> CaseResult {
    harness.send_one(TARGET).await?;

    let mut counts = Vec::new();
    for is_snooze in [false, true, true, false, true, false] {
        let Claimed { claim, snoozes, .. } = harness.take_one(TARGET).await?;
        counts.push(snoozes);
        let lease = harness.lease(claim.message, claim.attempt).await?;
        let nack = Nack { snooze: is_snooze, ..snooze(SECOND) };
        harness.settle_lease(lease.nack(nack, &RetryPolicy::default(), 5, harness.now(), |_| 0)).await?;
        harness.advance(SECOND).await?;
    }

    ensure_eq!(counts, [0, 0, 1, 2, 2, 3], "the snoozes of each lease");
    ensure_eq!(harness.claim_one(TARGET).await?.snoozes, 3, "the snoozes of a node's claim");
    Ok(())
}

pub(super) async fn neither_a_release_nor_a_replay_changes_the_count_of_snoozes(
    harness: &Harness,
) -> CaseResult {
    let id = harness.send_one(TARGET).await?;
    take_and_nack(harness, Duration::ZERO, snooze(SECOND)).await?;
    harness.advance(SECOND).await?;

    let claim = harness.take_one(TARGET).await?.claim;
    let release = harness.lease(id, claim.attempt).await?.release(harness.now());
    ensure!(harness.settle_lease(release).await?, "the release had no effect");
    take_and_nack(harness, Duration::ZERO, Nack { reject: true, ..Nack::default() }).await?;
    ensure_eq!(harness.status(id).await?, Status::DeadLetter, "its status");
    harness.store.replay(id, harness.deadline()).await?;

    ensure_eq!(harness.take_one(TARGET).await?.snoozes, 1, "its snoozes");
    Ok(())
}

pub(super) async fn a_repeated_snooze_takes_effect_once(harness: &Harness) -> CaseResult {
    let id = harness.send_one(TARGET).await?;
    let first = take_and_nack(harness, Duration::ZERO, snooze(SECOND)).await?;
    ensure!(harness.settle_lease(first.clone()).await?, "a repeat of its write was not recognised");
    harness.advance(SECOND).await?;
    take_and_nack(harness, Duration::ZERO, snooze(HOUR)).await?;

    ensure!(!harness.settle_lease(first).await?, "a replaced snooze was settled");

    let record = harness.get(id).await?;
    ensure_eq!((record.attempts.len(), record.retry_at), (1, Some(harness.now().plus(HOUR))), "its state");
    Ok(())
}

pub(super) async fn only_an_operator_ends_a_snooze_early(harness: &Harness) -> CaseResult {
    harness.send_one(TARGET).await?;
    take_and_nack(harness, Duration::ZERO, snooze(HOUR)).await?;

    for (scope, expected) in [(RetryScope::Nacked, 0), (RetryScope::Planned, 0), (RetryScope::All, 1)] {
        ensure_eq!(harness.expedite_retries(TARGET, scope, 10).await?, expected, "made due");
    }
    Ok(())
}

pub(super) async fn a_message_that_is_snoozed_after_its_max_age_waits_for_the_sweep(
    harness: &Harness,
) -> CaseResult {
    let too_old_at = harness.now().plus(SECOND);
    let id = harness.accept(NewMessage { too_old_at, ..harness.message(1, "sender", TARGET)? }).await?.id;

    take_and_nack(harness, 2 * SECOND, snooze(SECOND)).await?;
    harness.advance(5 * SECOND).await?;
    ensure_eq!(harness.take(TARGET, 1).await?, [], "taken after its max_age");
    sweep(harness).await?;

    let record = harness.get(id).await?;
    ensure_eq!(record.status, Status::DeadLetter, "its state");
    ensure_eq!(record.dead_reason.as_deref(), Some("too_old"), "its reason");
    Ok(())
}

pub(super) async fn a_snoozed_message_expires(harness: &Harness) -> CaseResult {
    let expires_at = Some(harness.now().plus(10 * SECOND));
    let id = harness.accept(NewMessage { expires_at, ..harness.message(1, "sender", TARGET)? }).await?.id;
    take_and_nack(harness, Duration::ZERO, snooze(HOUR)).await?;

    harness.advance(10 * SECOND).await?;
    sweep(harness).await?;

    ensure_eq!(harness.status(id).await?, Status::Expired, "its state");
    Ok(())
}
