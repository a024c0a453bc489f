//! Cases for accepting messages.

use std::time::Duration;

use hub_core::backlog::BacklogBound;
use hub_core::delivery::SettleOutcome;
use hub_core::id::ServiceName;
use hub_core::message::{AttemptOutcome, DeadReason, Fingerprint, IdempotencyKey, NewMessage, Status};
use hub_core::port::{AcceptMode, AcceptRefusal, Accepted, Consistency, KeyUse, QueueSignal};

use super::fixtures::{message_id, service};
use super::{BACKLOG, CaseResult, Failure, Harness, MAX_BACKLOG, ensure, ensure_eq};

fn with_key(mut message: NewMessage, key: &str, body: u8) -> NewMessage {
    message.idempotency = Some(IdempotencyKey {
        caller: "sender".to_owned(),
        key: key.to_owned(),
        fingerprint: Fingerprint([body; 16]),
    });
    message
}

pub(super) async fn keeps_what_came(harness: &Harness) -> CaseResult {
    let mut message = harness.message(1, "sender", "target")?;
    message.content = "{ \"b\": 1.00, \"a\": [1e3, \"\\u00e4\\u0000\"],\"a\":2 }".into();
    message.metadata = Some("{\"correlation_id\":\"c-1\",  \"z\":1}".into());
    message.correlation_id = Some("c-1".into());
    message.max_retries = Some(3);
    message.traceparent = Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into());
    let accepted = harness.accept(message.clone()).await?;
    ensure_eq!(
        (accepted.id, accepted.status, accepted.replayed),
        (message.id, Status::Pending, false),
        "answer"
    );
    let record = harness.get(message.id).await?;
    ensure_eq!(record.message.content, message.content, "content");
    ensure_eq!(record.message.metadata, message.metadata, "metadata");
    ensure_eq!(record.message.traceparent, message.traceparent, "traceparent");
    ensure_eq!(record.message.max_retries, message.max_retries, "max_retries");
    ensure_eq!((record.status, record.retry_count, record.processed_at), (Status::Pending, 0, None), "state");
    ensure!(record.attempts.is_empty(), "attempts before any");
    let other = message_id(harness.now(), 999);
    let missing = harness.store.get(other, Consistency::Stale, harness.deadline()).await?;
    ensure_eq!(missing, None, "a message that was never sent");
    Ok(())
}

pub(super) async fn repeats_an_id(harness: &Harness) -> CaseResult {
    let message = harness.message(1, "sender", "target")?;
    let first = harness.accept(message.clone()).await?;
    harness.advance(Duration::from_secs(1)).await?;
    let claimed = harness.claim_one("target").await?;
    ensure!(harness.deliver(&claimed).await?, "a settlement under its claim");
    let again = harness.accept(message.clone()).await?;
    ensure_eq!(again, first, "the same answer, whatever became of it");
    ensure_eq!(harness.status(message.id).await?, Status::Delivered, "state after the repeat");
    ensure_eq!(harness.backlog("target").await?.accepted_total, 1, "accepted_total");
    let twice = harness.message(2, "sender", "target")?;
    let results = harness.accept_all(vec![twice.clone(), twice], AcceptMode::Each).await?;
    ensure!(results.iter().all(Result::is_ok), "twice in one batch: {results:?}");
    ensure_eq!(harness.backlog("target").await?.depth, 1, "depth");
    Ok(())
}

pub(super) async fn knows_keys_for_a_day(harness: &Harness) -> CaseResult {
    let first = with_key(harness.message(1, "sender", "target")?, "k", 1);
    let same = with_key(harness.message(2, "sender", "target")?, "k", 1);
    let other = with_key(harness.message(3, "sender", "target")?, "k", 2);
    ensure!(!harness.accept(first.clone()).await?.replayed, "first use");
    harness.advance(Duration::from_secs(3_600)).await?;
    let replayed = harness.accept(same.clone()).await?;
    ensure_eq!((replayed.id, replayed.replayed), (first.id, true), "same body");
    ensure_eq!(replayed.created_at, first.created_at, "created_at of the first");
    let results = harness.accept_all(vec![other.clone()], AcceptMode::Each).await?;
    ensure_eq!(results, [Err(AcceptRefusal::KeyReused)], "other body");
    let mut stranger = other.clone();
    if let Some(key) = &mut stranger.idempotency {
        key.caller = "somebody".to_owned();
    }
    let keys: Vec<_> =
        [&same, &other, &stranger].into_iter().filter_map(|one| one.idempotency.clone()).collect();
    let repeats = harness.store.find_repeats(&keys, harness.deadline()).await?;
    ensure_eq!(
        repeats,
        [KeyUse::SameBody, KeyUse::OtherBody(first.id, Fingerprint([1; 16])), KeyUse::Unused],
        "repeats: the same body, another one, another caller"
    );
    harness.accept(stranger).await?;
    harness.advance(Duration::from_secs(23 * 3_600)).await?;
    let repeats = harness.store.find_repeats(&keys, harness.deadline()).await?;
    ensure_eq!(repeats, [KeyUse::Unused, KeyUse::Unused, KeyUse::SameBody], "repeats after a day");
    let mut late = with_key(harness.message(4, "sender", "target")?, "k", 2);
    late.too_old_at = late.created_at.plus(Duration::from_secs(3_600));
    ensure!(!harness.accept(late).await?.replayed, "after a day the key is free");
    Ok(())
}

pub(super) async fn replays_a_repeat_beside_another_body_with_its_key(harness: &Harness) -> CaseResult {
    let first = harness.accept(with_key(harness.message(1, "sender", "target")?, "k", 1)).await?;
    let other = with_key(harness.message(2, "sender", "target")?, "k", 2);
    let repeat = with_key(harness.message(3, "sender", "target")?, "k", 1);

    let results = harness.accept_all(vec![other, repeat], AcceptMode::Each).await?;

    let ids: Vec<_> =
        results.into_iter().map(|result| result.map(|accepted| (accepted.id, accepted.replayed))).collect();
    ensure_eq!(ids, [Err(AcceptRefusal::KeyReused), Ok((first.id, true))], "the other body, and the repeat");
    Ok(())
}

pub(super) async fn judges_a_batch_one_by_one(harness: &Harness) -> CaseResult {
    harness.accept(with_key(harness.message(1, "sender", "target")?, "k", 1)).await?;
    let mut batch = Vec::new();
    for number in 10..200 {
        batch.push(harness.message(number, "sender", &format!("target-{}", number % 10))?);
    }
    batch.insert(5, with_key(harness.message(500, "sender", "target")?, "k", 2));
    let wanted: Vec<_> = batch.iter().map(|message| message.id).collect();
    let results = harness.accept_all(batch, AcceptMode::Each).await?;
    ensure_eq!(results.len(), wanted.len(), "answers");
    for (at, (result, id)) in results.iter().zip(wanted).enumerate() {
        match result {
            Ok(accepted) => ensure_eq!(accepted.id, id, "order of the answers"),
            Err(AcceptRefusal::KeyReused) => ensure_eq!(at, 5, "place of the refusal"),
            Err(other) => ensure!(false, "refused: {other}"),
        }
    }
    let large = harness.message(300, "sender", "large")?;
    let larger: Vec<_> = (301..310)
        .map(|number| {
            let content = format!("\"{}\"", "x".repeat(200_000)).into();
            NewMessage { id: message_id(harness.now(), number), content, ..large.clone() }
        })
        .collect();
    let results = harness.accept_all(larger, AcceptMode::Each).await?;
    ensure!(results.len() == 9 && results.iter().all(Result::is_ok), "a batch of more than one entry");
    Ok(())
}

pub(super) async fn takes_an_atomic_batch_whole_or_not(harness: &Harness) -> CaseResult {
    harness.accept(with_key(harness.message(1, "sender", "target")?, "k", 1)).await?;
    let good = harness.message(2, "sender", "target")?;
    let bad = with_key(harness.message(3, "sender", "target")?, "k", 2);
    let results = harness.accept_all(vec![good.clone(), bad], AcceptMode::Atomic).await?;
    ensure_eq!(results, [Err(AcceptRefusal::BatchRefused), Err(AcceptRefusal::KeyReused)], "refusals");
    let missing = harness.store.get(good.id, Consistency::Linearizable, harness.deadline()).await?;
    ensure_eq!(missing, None, "a message of a refused batch");
    ensure_eq!(harness.backlog("target").await?.depth, 1, "depth after a refused batch");
    let mut full = Vec::new();
    for number in 10..(10 + MAX_BACKLOG) {
        full.push(harness.message(number, "sender", "target")?);
    }
    let results = harness.accept_all(full, AcceptMode::Atomic).await?;
    ensure!(results.iter().all(Result::is_err), "a batch that would pass the bound: {results:?}");
    ensure_eq!(harness.backlog("target").await?.depth, 1, "depth after a batch too many");
    let results =
        harness.accept_all(vec![good, harness.message(4, "sender", "target")?], AcceptMode::Atomic).await?;
    ensure!(results.iter().all(Result::is_ok), "a good batch: {results:?}");
    ensure_eq!(harness.backlog("target").await?.depth, 3, "depth after a good batch");
    Ok(())
}

/// Whether one message was refused because of this limit of the backlog of `target`.
fn is_full(results: &[Result<Accepted, AcceptRefusal>], which: BacklogBound) -> bool {
    matches!(results, [Err(AcceptRefusal::BacklogFull { target, bound, retry_after })]
        if target.as_str() == "target" && *bound == which && !retry_after.is_zero())
}

pub(super) async fn bounds_the_backlog(harness: &Harness) -> CaseResult {
    harness.send(0..MAX_BACKLOG, "target").await?;
    let more = harness.message(1_000, "sender", "target")?;
    let results = harness.accept_all(vec![more.clone()], AcceptMode::Each).await?;
    ensure!(is_full(&results, BacklogBound::Count), "one too many: {results:?}");
    harness.send(2_000..2_001, "another").await?;
    let claimed = harness.claim_one("target").await?;
    ensure!(harness.deliver(&claimed).await?, "a settlement under its claim");
    harness.accept(more).await?;
    Ok(())
}

fn of_bytes(message: NewMessage, bytes: u64) -> NewMessage {
    let metadata = "{\"m\":\"ä\"}";
    let rest = usize::try_from(bytes).unwrap_or(0).saturating_sub(metadata.len() + 2);
    let content = format!("\"{}\"", "x".repeat(rest)).into();
    NewMessage { content, metadata: Some(metadata.into()), ..message }
}

pub(super) async fn bounds_the_backlog_in_bytes(harness: &Harness) -> CaseResult {
    let part = BACKLOG.bytes / 12;
    for number in 0..12 {
        harness.accept(of_bytes(harness.message(number, "sender", "target")?, part)).await?;
    }
    ensure_eq!(harness.backlog("target").await?.bytes, BACKLOG.bytes, "bytes of what is open");
    let small = harness.message(1_000, "sender", "target")?;
    let results = harness.accept_all(vec![small.clone()], AcceptMode::Each).await?;
    ensure!(is_full(&results, BacklogBound::Bytes), "a few bytes too many: {results:?}");
    harness.accept(harness.message(2_000, "sender", "another")?).await?;
    let again = of_bytes(harness.message(3, "sender", "target")?, part);
    ensure_eq!(harness.accept(again.clone()).await?.id, again.id, "a repeat needs no room");
    // A message that ends frees room; a replayed one takes it again.
    let claimed = harness.claim("target", 2).await?;
    let [delivered, dead] = claimed.as_slice() else { return Err(Failure::new(format!("{claimed:?}"))) };
    ensure!(harness.deliver(delivered).await?, "a settlement under its claim");
    ensure_eq!(harness.backlog("target").await?.bytes, BACKLOG.bytes - part, "bytes without a delivered one");
    let reason = SettleOutcome::Dead(DeadReason::Rejected);
    ensure!(harness.settle(&dead.claim, reason, AttemptOutcome::Rejected).await?, "a burial");
    ensure_eq!(harness.backlog("target").await?.bytes, BACKLOG.bytes - 2 * part, "bytes without a dead one");
    harness.store.replay(dead.message.id, harness.deadline()).await?;
    ensure_eq!(harness.backlog("target").await?.bytes, BACKLOG.bytes - part, "bytes with one sent again");
    harness.store.cancel(dead.message.id, harness.deadline()).await?;
    ensure_eq!(
        harness.backlog("target").await?.bytes,
        BACKLOG.bytes - 2 * part,
        "bytes without a cancelled one"
    );
    harness.accept(small.clone()).await?;
    let bytes = BACKLOG.bytes - 2 * part + small.bytes();
    ensure_eq!(harness.backlog("target").await?.bytes, bytes, "bytes in the end");
    Ok(())
}

pub(super) async fn bounds_the_backlog_in_age(harness: &Harness) -> CaseResult {
    const MINUTE: Duration = Duration::from_secs(60);
    let limit = BACKLOG.age.unwrap_or_default();
    // A message that does not become too old while it waits.
    let lasting = |number, target| {
        let message = harness.message(number, "sender", target)?;
        Ok::<_, Failure>(NewMessage { too_old_at: message.created_at.plus(10 * limit), ..message })
    };
    let later = lasting(1, "later")?;
    harness.accept(NewMessage { deliver_at: Some(harness.now().plus(2 * limit)), ..later }).await?;
    let first = harness.accept(lasting(2, "target")?).await?;
    harness.advance(limit.saturating_sub(MINUTE)).await?;
    harness.accept(lasting(3, "target")?).await?;
    harness.advance(MINUTE).await?;
    let more = lasting(4, "target")?;
    let results = harness.accept_all(vec![more.clone()], AcceptMode::Each).await?;
    ensure!(is_full(&results, BacklogBound::Age), "behind one that waits too long: {results:?}");
    let results = harness.accept_all(vec![lasting(5, "target")?, more.clone()], AcceptMode::Atomic).await?;
    ensure!(results.iter().all(Result::is_err), "a batch behind it: {results:?}");
    // A message that is not due yet does not count as waiting, and a retried one starts waiting anew.
    harness.accept(lasting(6, "later")?).await?;
    let claimed = harness.claim_one("target").await?;
    ensure_eq!(claimed.message.id, first.id, "the first");
    let again = SettleOutcome::RetryAt { at: harness.now().plus(MINUTE), counted: true };
    ensure!(harness.settle(&claimed.claim, again, AttemptOutcome::Failed).await?, "a retry");
    harness.accept(more).await?;
    Ok(())
}

pub(super) async fn hands_over_what_found_a_slot(harness: &Harness) -> CaseResult {
    let target = service("target")?;
    ensure_eq!(harness.queue.next().await, QueueSignal::Started, "first signal");
    if harness.has_broker {
        return says_what_came_through_the_broker(harness, &target).await;
    }

    // This comes first, because a store that polls also signals pending messages and the ends of leases.
    harness.slots.grant(&target, 1);
    let mut later = harness.message(3, "sender", "target")?;
    later.deliver_at = Some(harness.now().plus(Duration::from_secs(60)));
    harness.accept(later.clone()).await?;
    ensure_eq!(harness.slots.free(&target), 1, "slots after a scheduled one");
    ensure_eq!(harness.queue.next().await, QueueSignal::Later(later.due_at()), "signal of a scheduled one");

    let first = harness.message(1, "sender", "target")?;
    harness.accept(first.clone()).await?;
    let signal = next_signal_of_work(harness).await;
    let QueueSignal::Claimed(claimed) = signal else {
        ensure!(false, "found {signal:?} instead of a claimed message");
        return Ok(());
    };
    let [claimed] = claimed.as_slice() else {
        ensure!(false, "claimed {claimed:?}");
        return Ok(());
    };
    ensure_eq!((claimed.message.id, claimed.claim.attempt), (first.id, 1), "claimed");
    ensure_eq!(claimed.message.content, first.content, "content");
    ensure_eq!(harness.status(first.id).await?, Status::Delivering, "state");
    ensure!(harness.claim("target", 5).await?.is_empty(), "claimed twice");
    let second = harness.message(2, "sender", "target")?;
    harness.accept(second.clone()).await?;
    ensure_eq!(next_signal_of_work(harness).await, QueueSignal::Due(target.clone()), "without a slot");
    ensure_eq!(harness.status(second.id).await?, Status::Pending, "state without a slot");
    harness.slots.grant(&target, 1);
    harness.accept(second).await?;
    ensure_eq!(harness.slots.free(&target), 1, "slots after a repeat");
    ensure!(harness.deliver(claimed).await?, "a settlement of what was handed over");
    Ok(())
}

/// Skips `Later`, which each poll repeats.
async fn next_signal_of_work(harness: &Harness) -> QueueSignal {
    loop {
        match harness.queue.next().await {
            QueueSignal::Later(_) => {}
            signal => return signal,
        }
    }
}

/// With a broker, no message is claimed before it has come through its queue, even if there is a free slot.
async fn says_what_came_through_the_broker(harness: &Harness, target: &ServiceName) -> CaseResult {
    harness.slots.grant(target, 1);
    let message = harness.message(1, "sender", "target")?;
    harness.accept(message.clone()).await?;
    ensure_eq!(harness.queue.next().await, QueueSignal::Due(target.clone()), "signal");
    ensure_eq!(harness.status(message.id).await?, Status::Pending, "state before it is claimed");
    ensure_eq!(harness.slots.free(target), 1, "slots");
    let claimed = harness.claim_one("target").await?;
    ensure_eq!((claimed.message.id, claimed.claim.attempt), (message.id, 1), "claimed");
    ensure_eq!(claimed.message.content, message.content, "content");
    ensure!(harness.claim("target", 5).await?.is_empty(), "claimed twice");
    ensure!(harness.deliver(&claimed).await?, "a settlement");
    let mut later = harness.message(2, "sender", "target")?;
    later.deliver_at = Some(harness.now().plus(Duration::from_secs(60)));
    harness.accept(later.clone()).await?;
    loop {
        match harness.queue.next().await {
            // This message came through the broker before it was claimed.
            QueueSignal::Due(_) => {}
            signal => {
                ensure_eq!(signal, QueueSignal::Later(later.due_at()), "signal of a scheduled one");
                return Ok(());
            }
        }
    }
}

pub(super) async fn a_full_backlog_makes_a_dead_letter_if_asked(harness: &Harness) -> CaseResult {
    harness.send(0..MAX_BACKLOG, "full").await?;
    let keyed = NewMessage { ordering_key: Some("key".into()), ..harness.message(100, "sender", "full")? };
    let copies = vec![keyed.clone(), harness.message(101, "sender", "other")?];
    let results = harness.accept_all(copies.clone(), AcceptMode::DeadLetterIfFull).await?;
    let statuses: Vec<_> = results.into_iter().map(|result| result.map(|accepted| accepted.status)).collect();
    ensure_eq!(statuses, [Ok(Status::DeadLetter), Ok(Status::Pending)], "the results");
    let record = harness.get(keyed.id).await?;
    ensure_eq!(
        (record.status, record.dead_reason.as_deref()),
        (Status::DeadLetter, Some("backlog_full")),
        "its state"
    );
    ensure_eq!(record.processed_at, Some(harness.now()), "when it was given up");

    let repeated = harness.accept_all(copies, AcceptMode::DeadLetterIfFull).await?;
    ensure!(repeated.iter().all(Result::is_ok), "a repeat was refused: {repeated:?}");
    let backlog = harness.backlog("full").await?;
    ensure_eq!(
        (backlog.depth, backlog.dead_letters, backlog.accepted_total),
        (MAX_BACKLOG, 1, MAX_BACKLOG + 1),
        "counters"
    );
    ensure_eq!(harness.backlog("other").await?.depth, 1, "the other backlog");

    harness.store.replay(keyed.id, harness.deadline()).await?;
    let taken = harness.take("full", 100).await?;
    ensure!(
        taken.iter().any(|one| one.message == keyed.to_message()),
        "it was not handed out after its replay"
    );
    Ok(())
}

pub(super) async fn a_denied_copy_is_a_dead_letter_until_its_replay(harness: &Harness) -> CaseResult {
    harness.send(0..MAX_BACKLOG, "full").await?;
    let mut copies = vec![harness.message(100, "sender", "full")?, harness.message(101, "sender", "free")?];
    for copy in &mut copies {
        copy.extras_mut().denied = true;
    }

    for mode in [AcceptMode::DeadLetterIfFull, AcceptMode::Always] {
        let results = harness.accept_all(copies.clone(), mode).await?;
        ensure!(results.iter().all(Result::is_ok), "a copy was refused: {results:?}");
    }
    for copy in &copies {
        let record = harness.get(copy.id).await?;
        ensure_eq!(
            (record.status, record.dead_reason.as_deref()),
            (Status::DeadLetter, Some("access_denied")),
            "its state"
        );
    }
    let backlog = harness.backlog("free").await?;
    ensure_eq!((backlog.depth, backlog.dead_letters, backlog.accepted_total), (0, 1, 1), "counters");
    ensure!(harness.take("free", 1).await?.is_empty(), "it was handed out");

    for copy in &copies {
        harness.store.replay(copy.id, harness.deadline()).await?;
    }
    ensure_eq!(harness.take("free", 1).await?.len(), 1, "messages after its replay");
    Ok(())
}

pub(super) async fn a_full_backlog_takes_the_messages_of_sagas(harness: &Harness) -> CaseResult {
    harness.send(0..MAX_BACKLOG, "full").await?;
    let message = harness.message(100, "sender", "full")?;
    for _ in 0..2 {
        let results = harness.accept_all(vec![message.clone()], AcceptMode::Always).await?;
        ensure!(results.iter().all(Result::is_ok), "it was refused: {results:?}");
    }
    ensure_eq!(harness.backlog("full").await?.depth, MAX_BACKLOG + 1, "the depth");
    Ok(())
}
