//! Cases for claims, leases and the ends of attempts.

use std::time::Duration;

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::ServiceName;
use hub_core::message::{AGING_INTERVAL, AttemptOutcome, DeadReason, NewMessage, Priority, Status};

use super::fixtures::{LEASE, foreign_claim};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

pub(super) async fn claims_by_priority_then_due(harness: &Harness) -> CaseResult {
    let mut wanted = Vec::new();
    for (number, priority) in [(1, 4), (2, 9), (3, 4), (4, 0), (5, 9)] {
        let mut message = harness.message(number, "sender", "target")?;
        message.priority = Priority::new(priority).unwrap_or_default();
        wanted.push((u8::MAX - priority, number, message.id));
        harness.accept(message).await?;
        harness.advance(Duration::from_millis(5)).await?;
    }
    harness.send(100..103, "other").await?;
    wanted.sort_unstable();
    let mut claimed = harness.claim("target", 2).await?;
    claimed.extend(harness.claim("target", 10).await?);
    let found: Vec<_> = claimed.iter().map(|one| one.message.id).collect();
    let wanted: Vec<_> = wanted.into_iter().map(|(_, _, id)| id).collect();
    ensure_eq!(found, wanted, "order of claims");
    let now = harness.now();
    let fits = claimed.iter().all(|one| one.claim.attempt == 1 && one.claim.lease_end == now.plus(LEASE));
    ensure!(fits, "claims {claimed:?}");
    Ok(())
}

pub(super) async fn lets_none_wait_for_ever(harness: &Harness) -> CaseResult {
    let send = async |number, priority| {
        let message = harness.message(number, "sender", "target")?;
        let priority = Priority::new(priority).unwrap_or_default();
        Ok::<_, Failure>(harness.accept(NewMessage { priority, ..message }).await?.id)
    };
    let lowest = send(1, 0).await?;
    // Longer than the head start of the usual priority, and shorter than that of the highest.
    harness.advance(AGING_INTERVAL * 4 + Duration::from_secs(30)).await?;
    let usual = send(2, 4).await?;
    let highest = send(3, 9).await?;
    let mut order = Vec::new();
    for _ in 0..3 {
        order.push(harness.claim_one("target").await?.message.id);
    }
    ensure_eq!(order, [highest, lowest, usual], "order of claims");
    Ok(())
}

pub(super) async fn waits_for_the_due_time(harness: &Harness) -> CaseResult {
    let mut later = harness.message(1, "sender", "target")?;
    later.priority = Priority::new(9).unwrap_or_default();
    later.deliver_at = Some(harness.now().plus(Duration::from_secs(60)));
    let now = harness.message(2, "sender", "target")?;
    harness.accept(later.clone()).await?;
    let (targets, next) = harness.queue.due().await?;
    ensure_eq!((targets.len(), next), (0, later.deliver_at), "due before");
    harness.accept(now.clone()).await?;
    let names = |targets: Vec<ServiceName>| targets.iter().map(ToString::to_string).collect::<Vec<_>>();
    ensure_eq!(names(harness.queue.due().await?.0), ["target"], "targets with due messages");
    let claimed = harness.claim("target", 10).await?;
    ensure_eq!(claimed.iter().map(|one| one.message.id).collect::<Vec<_>>(), [now.id], "due ones");
    let (targets, next) = harness.queue.due().await?;
    ensure!(targets.is_empty(), "nothing is due: {targets:?}");
    ensure_eq!(next, Some(harness.now().plus(LEASE)), "the lease is next");
    ensure_eq!(harness.get(later.id).await?.retry_at, later.deliver_at, "retry_at of a scheduled one");
    harness.advance(Duration::from_secs(60)).await?;
    ensure_eq!(names(harness.queue.due().await?.0), ["target"], "due at its time");
    let claimed = harness.claim("target", 1).await?;
    ensure_eq!(claimed.iter().map(|one| one.message.id).collect::<Vec<_>>(), [later.id], "at its time");
    Ok(())
}

pub(super) async fn delivers_once(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let claimed = harness.claim_one("target").await?;
    let foreign = foreign_claim(&claimed.claim);
    ensure!(
        !harness.settle(&foreign, SettleOutcome::Delivered, AttemptOutcome::Delivered).await?,
        "a claim of another node took effect"
    );
    let next = hub_core::delivery::Claim { attempt: 2, ..claimed.claim.clone() };
    ensure!(
        !harness.settle(&next, SettleOutcome::Delivered, AttemptOutcome::Delivered).await?,
        "a claim of another attempt took effect"
    );
    ensure_eq!(harness.status(id).await?, Status::Delivering, "state before");
    ensure!(harness.deliver(&claimed).await?, "its own claim");
    let record = harness.get(id).await?;
    ensure_eq!((record.status, record.processed_at), (Status::Delivered, Some(harness.now())), "state");
    ensure_eq!(record.attempts.len(), 1, "attempts");
    ensure!(harness.deliver(&claimed).await?, "a repeat of the settlement was refused");
    ensure!(
        !harness
            .settle(&claimed.claim, SettleOutcome::Dead(DeadReason::Gone), AttemptOutcome::Rejected)
            .await?,
        "a second end took effect"
    );
    let record = harness.get(id).await?;
    ensure_eq!((record.status, record.attempts.len()), (Status::Delivered, 1), "state after late ones");
    Ok(())
}

pub(super) async fn retries(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let claimed = harness.claim_one("target").await?;
    let at = harness.now().plus(Duration::from_secs(5));
    let retry = SettleOutcome::RetryAt { at, counted: true };
    ensure!(harness.settle(&claimed.claim, retry, AttemptOutcome::Failed).await?, "a retry");
    let record = harness.get(id).await?;
    ensure_eq!(
        (record.status, record.retry_count, record.retry_at),
        (Status::Retrying, 1, Some(at)),
        "state"
    );
    ensure_eq!(record.error_message.as_deref(), Some("it failed"), "error_message");
    ensure!(harness.claim("target", 1).await?.is_empty(), "claimed before its time");
    harness.advance(Duration::from_secs(5)).await?;
    let claimed = harness.claim_one("target").await?;
    ensure_eq!((claimed.claim.attempt, claimed.retry_count), (2, 1), "second attempt");
    let retry = SettleOutcome::RetryAt { at: harness.now(), counted: false };
    ensure!(harness.settle(&claimed.claim, retry, AttemptOutcome::HubFault).await?, "an uncounted retry");
    let claimed = harness.claim_one("target").await?;
    ensure_eq!((claimed.claim.attempt, claimed.retry_count), (3, 1), "third attempt");
    ensure!(harness.deliver(&claimed).await?, "the end");
    let record = harness.get(id).await?;
    let numbers: Vec<_> = record.attempts.iter().map(|attempt| (attempt.number, attempt.outcome)).collect();
    let wanted = [(1, AttemptOutcome::Failed), (2, AttemptOutcome::HubFault), (3, AttemptOutcome::Delivered)];
    ensure_eq!(numbers, wanted, "attempts");
    ensure_eq!((record.retry_count, record.error_message), (1, None), "at the end");
    Ok(())
}

pub(super) async fn gives_back_a_claim(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let claimed = harness.claim_one("target").await?;
    let release = Settlement {
        claim: claimed.claim.clone(),
        outcome: SettleOutcome::Released,
        attempt: None,
        error: None,
        urgent: false,
    };
    ensure!(harness.settle_raw(release.clone()).await?, "a release");
    let record = harness.get(id).await?;
    ensure_eq!((record.status, record.attempts.len()), (Status::Pending, 0), "state");
    let again = harness.claim_one("target").await?;
    ensure!(again.claim.attempt > claimed.claim.attempt, "the new claim has the number of the old one");
    ensure!(!harness.settle_raw(release).await?, "the old release took the new claim away");
    ensure_eq!(harness.status(id).await?, Status::Delivering, "state under the new claim");
    Ok(())
}

pub(super) async fn lets_a_lease_run_out(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let old = harness.claim_one("target").await?;
    harness.advance(LEASE.saturating_sub(Duration::from_millis(1))).await?;
    ensure!(harness.claim("target", 1).await?.is_empty(), "claimed under a live lease");
    harness.advance(Duration::from_millis(1)).await?;
    ensure_eq!(harness.queue.due().await?.0.len(), 1, "targets with due messages");
    let new = harness.claim_one("target").await?;
    ensure_eq!((new.message.id, new.claim.attempt, new.retry_count), (id, 2, 0), "the new claim");
    ensure!(!harness.deliver(&old).await?, "a settlement that came too late took effect");
    ensure_eq!(harness.status(id).await?, Status::Delivering, "state");
    let record = harness.get(id).await?;
    let attempts: Vec<_> = record.attempts.iter().map(|attempt| (attempt.number, attempt.outcome)).collect();
    ensure_eq!(attempts, [(1, AttemptOutcome::NoAnswer)], "attempts");
    ensure!(harness.deliver(&new).await?, "the new claim");
    ensure_eq!(harness.status(id).await?, Status::Delivered, "state at the end");
    Ok(())
}

pub(super) async fn buries(harness: &Harness) -> CaseResult {
    let id = harness.send_one("target").await?;
    let claimed = harness.claim_one("target").await?;
    let dead = SettleOutcome::Dead(DeadReason::Rejected);
    ensure!(harness.settle(&claimed.claim, dead, AttemptOutcome::Rejected).await?, "a burial");
    let record = harness.get(id).await?;
    ensure_eq!(record.status, Status::DeadLetter, "state");
    ensure_eq!(record.dead_reason.as_deref(), Some("rejected"), "dead_reason");
    ensure_eq!(record.error_message.as_deref(), Some("it failed"), "error_message");
    ensure_eq!(record.processed_at, Some(harness.now()), "processed_at");
    Ok(())
}

pub(super) async fn counts(harness: &Harness) -> CaseResult {
    let first = harness.now();
    harness.send(0..6, "target").await?;
    harness.advance(Duration::from_secs(1)).await?;
    let later = harness.message(6, "sender", "later")?;
    harness
        .accept(NewMessage { deliver_at: Some(harness.now().plus(Duration::from_secs(60))), ..later })
        .await?;
    let waits = harness.store.head_wait_times().await?;
    let [(waiting, wait)] = &waits[..] else {
        return Err(Failure::new(format!("only one target has messages that are due: {waits:?}")));
    };
    ensure_eq!(waiting.as_str(), "target", "who waits");
    ensure!(*wait >= Duration::from_secs(1), "waits for {wait:?}");
    let claimed = harness.claim("target", 4).await?;
    let backlog = harness.backlog("target").await?;
    ensure_eq!((backlog.depth, backlog.in_flight, backlog.accepted_total), (6, 4, 6), "while claimed");
    ensure_eq!(backlog.oldest, Some(first), "oldest");
    for (at, one) in claimed.iter().enumerate() {
        let (outcome, attempt) = match at {
            0 | 1 => (SettleOutcome::Delivered, AttemptOutcome::Delivered),
            2 => (SettleOutcome::Dead(DeadReason::Gone), AttemptOutcome::Rejected),
            _ => (SettleOutcome::RetryAt { at: harness.now(), counted: true }, AttemptOutcome::Failed),
        };
        ensure!(harness.settle(&one.claim, outcome, attempt).await?, "settlement {at}");
    }
    let backlog = harness.backlog("target").await?;
    let found = (backlog.depth, backlog.in_flight, backlog.delivered_total, backlog.dead_letters);
    ensure_eq!(found, (3, 0, 2, 1), "after the settlements");
    let all = harness.store.backlogs().await?;
    ensure_eq!(all.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["later", "target"], "targets");
    ensure_eq!(harness.backlog("unknown").await?, hub_core::backlog::Backlog::default(), "an unknown target");
    Ok(())
}

pub(super) async fn only_a_broker_waits_for_results(harness: &Harness) -> CaseResult {
    ensure_eq!(harness.queue.waits_for_results(), harness.has_broker, "waits for results");
    Ok(())
}
