//! Cases for held messages.

use std::time::Duration;

use hub_core::backlog::BacklogSize;
use hub_core::id::MessageId;
use hub_core::message::{Filter, Fingerprint, HoldKind, IdempotencyKey, NewMessage, Priority, Status};
use hub_core::port::{
    AcceptMode, AcceptRefusal, CancelOutcome, DeadLetterOutcome, HeldMessage, HoldResolution, QueueSignal,
    SweepReport,
};
use hub_core::transaction::TransactionId;
use uuid::Uuid;

use super::fixtures::{MAX_AGE, message_id, service};
use super::{CaseResult, Failure, Harness, MAX_BACKLOG, ensure, ensure_eq};

const RETENTION: Duration = Duration::from_secs(365 * 24 * 3600);
const SECOND: Duration = Duration::from_secs(1);
const DROP: HoldResolution = HoldResolution::Drop { reason: "rolled_back" };

/// Holds the message until a transaction ends.
fn held(message: NewMessage) -> NewMessage {
    NewMessage { hold: Some(HoldKind::Transaction(TransactionId(Uuid::from_u128(7)))), ..message }
}

impl Harness {
    /// Accepts held messages with these numbers.
    async fn hold(&self, numbers: std::ops::Range<u64>, target: &str) -> Result<Vec<MessageId>, Failure> {
        let mut ids = Vec::new();
        for number in numbers {
            let accepted = self.accept(held(self.message(number, "sender", target)?)).await?;
            ensure_eq!(accepted.status, Status::Held, "as it was accepted");
            ids.push(accepted.id);
        }
        Ok(ids)
    }

    async fn end_holds(
        &self,
        ids: &[MessageId],
        hold_end: &HoldResolution,
    ) -> Result<Vec<Option<Status>>, Failure> {
        let hold_ends = ids.iter().map(|id| (*id, hold_end.clone())).collect();
        Ok(self.transactions.end_hold(hold_ends, self.deadline()).await?)
    }

    async fn sweep_all(&self) -> Result<SweepReport, Failure> {
        Ok(self.store.sweep(&|_| true, RETENTION, 100, self.deadline()).await?)
    }

    async fn waiting(&self, target: &str) -> Result<(u64, u64, u64), Failure> {
        let backlog = self.backlog(target).await?;
        Ok((backlog.accepted_total, backlog.depth, backlog.bytes))
    }
}

pub(super) async fn travels_when_it_is_released(harness: &Harness) -> CaseResult {
    harness.slots.grant(&service("target")?, 1);
    let message = held(harness.message(1, "sender", "target")?);
    let id = message.id;
    let bytes = message.bytes();
    ensure_eq!(harness.accept(message).await?.status, Status::Held, "as it was accepted");
    ensure_eq!(harness.slots.free(&service("target")?), 1, "it takes no slot");
    let record = harness.get(id).await?;
    ensure_eq!((record.status, record.retry_at, record.processed_at), (Status::Held, None, None), "held");
    ensure!(harness.claim("target", 5).await?.is_empty(), "it was claimed before its release");
    ensure_eq!(harness.waiting("target").await?, (1, 0, 0), "it is not in the backlog");
    let filter = Filter { status: Some(Status::Held), ..Filter::default() };
    let found = async || Ok::<_, Failure>(harness.store.list(&filter, None, 5).await?.items.len());
    ensure_eq!(found().await?, 1, "listed as held");

    ensure_eq!(
        harness.end_holds(&[id], &HoldResolution::Release).await?,
        [Some(Status::Pending)],
        "released"
    );
    ensure_eq!(
        harness.end_holds(&[id], &HoldResolution::Release).await?,
        [Some(Status::Pending)],
        "once more"
    );
    ensure_eq!(harness.end_holds(&[id], &DROP).await?, [Some(Status::Pending)], "too late");
    ensure_eq!(found().await?, 0, "held no longer");
    ensure_eq!(harness.status(id).await?, Status::Pending, "state");
    ensure_eq!(harness.waiting("target").await?, (1, 1, bytes), "in the backlog");
    let claimed = harness.claim_one("target").await?;
    ensure_eq!((claimed.message.id, claimed.claim.attempt), (id, 1), "claimed");
    ensure_eq!(
        harness.end_holds(&[id], &HoldResolution::Release).await?,
        [Some(Status::Delivering)],
        "while it travels"
    );
    ensure!(harness.deliver(&claimed).await?, "a delivery");
    ensure_eq!(
        harness.end_holds(&[id], &HoldResolution::Release).await?,
        [Some(Status::Delivered)],
        "at its end"
    );
    ensure_eq!(harness.waiting("target").await?, (1, 0, 0), "out of the backlog");
    Ok(())
}

pub(super) async fn never_travels_when_it_is_dropped(harness: &Harness) -> CaseResult {
    let ids = harness.hold(1..4, "target").await?;
    let missing = message_id(harness.now(), 999);
    harness.advance(SECOND).await?;
    let found = harness.end_holds(&[ids[1], missing, ids[0]], &DROP).await?;
    ensure_eq!(found, [Some(Status::Cancelled), None, Some(Status::Cancelled)], "in the order asked");
    let record = harness.get(ids[0]).await?;
    ensure_eq!((record.status, record.processed_at), (Status::Cancelled, Some(harness.now())), "its end");
    ensure_eq!(record.error_message.as_deref(), Some("rolled_back"), "why");
    ensure!(record.may_be_unreleased(), "its target could read it");
    let filter = Filter { status: Some(Status::Cancelled), ..Filter::default() };
    let listed = harness.store.list(&filter, None, 5).await?.items;
    ensure_eq!(listed.iter().filter(|record| record.may_be_unreleased()).count(), 2, "private in lists, too");
    harness.advance(SECOND).await?;
    ensure_eq!(harness.end_holds(&ids[..1], &DROP).await?, [Some(Status::Cancelled)], "once more");
    ensure_eq!(
        harness.end_holds(&ids[..1], &HoldResolution::Release).await?,
        [Some(Status::Cancelled)],
        "too late"
    );
    ensure_eq!(harness.get(ids[0]).await?, record, "nothing changed");
    // Each message gets its own decision. If a message appears twice, the first one counts.
    let hold_ends =
        vec![(ids[2], HoldResolution::Release), (ids[2], DROP), (ids[1], HoldResolution::Release)];
    let found = harness.transactions.end_hold(hold_ends, harness.deadline()).await?;
    let pending = Some(Status::Pending);
    ensure_eq!(found, [pending, pending, Some(Status::Cancelled)], "different decisions");
    ensure_eq!(harness.claim("target", 5).await?.len(), 1, "only what was released");
    ensure_eq!(harness.end_holds(&[], &DROP).await?, [], "on nothing");
    Ok(())
}

pub(super) async fn nobody_else_moves_a_held_one(harness: &Harness) -> CaseResult {
    let id = harness.hold(1..2, "target").await?[0];
    let deadline = harness.deadline();
    let conflict = CancelOutcome::Conflict(Status::Held);
    ensure_eq!(harness.store.cancel(id, deadline).await?, conflict, "a cancel");
    let conflict = DeadLetterOutcome::Conflict(Status::Held);
    ensure_eq!(harness.store.replay(id, deadline).await?, conflict, "a replay");
    ensure_eq!(harness.store.discard(id, deadline).await?, conflict, "a discard");
    ensure_eq!(harness.status(id).await?, Status::Held, "state");
    harness.end_holds(&[id], &HoldResolution::Release).await?;
    let cancelled = CancelOutcome::Cancelled { may_have_arrived: false };
    ensure_eq!(harness.store.cancel(id, harness.deadline()).await?, cancelled, "a cancel after the release");
    ensure!(!harness.get(id).await?.may_be_unreleased(), "its target cannot read it");
    Ok(())
}

pub(super) async fn expires_while_it_is_held(harness: &Harness) -> CaseResult {
    let mut short = held(harness.message(1, "sender", "target")?);
    short.expires_at = Some(harness.now().plus(SECOND * 10));
    let short = harness.accept(short).await?.id;
    let long = harness.hold(2..3, "target").await?[0];
    let report = harness.sweep_all().await?;
    ensure_eq!((report.expired, report.next), (0, Some(harness.now().plus(SECOND * 10))), "before its end");
    harness.advance(SECOND * 10).await?;
    ensure_eq!(harness.sweep_all().await?.expired, 1, "at its end");
    let record = harness.get(short).await?;
    ensure_eq!((record.status, record.processed_at), (Status::Expired, Some(harness.now())), "its end");
    ensure_eq!(record.error_message.as_deref(), Some(hub_core::hold::NEVER_RELEASED), "its error");
    ensure!(record.may_be_unreleased(), "its target could read it");
    ensure_eq!(
        harness.end_holds(&[short], &HoldResolution::Release).await?,
        [Some(Status::Expired)],
        "too late"
    );

    // The time it was held does not count towards its age.
    harness.advance(MAX_AGE + SECOND).await?;
    let report = harness.sweep_all().await?;
    ensure_eq!((report.expired, report.dead_lettered), (0, 0), "held for long");
    ensure_eq!(
        harness.end_holds(&[long], &HoldResolution::Release).await?,
        [Some(Status::Pending)],
        "released late"
    );
    ensure_eq!(harness.sweep_all().await?.dead_lettered, 0, "it has its whole time");
    let plain = harness.message(3, "sender", "target")?;
    harness.accept(plain).await?;
    harness.advance(MAX_AGE).await?;
    ensure_eq!(harness.sweep_all().await?.dead_lettered, 2, "and no more than that");
    Ok(())
}

pub(super) async fn keeps_its_priority_and_its_schedule(harness: &Harness) -> CaseResult {
    let mut ids = Vec::new();
    for (number, priority) in [(1, 2), (2, 9), (3, 5)] {
        let priority = Priority::new(priority).unwrap_or_default();
        let message = NewMessage { priority, ..harness.message(number, "sender", "target")? };
        // The last one is not held.
        ids.push(harness.accept(if number < 3 { held(message) } else { message }).await?.id);
    }
    let mut later = held(harness.message(4, "sender", "later")?);
    later.deliver_at = Some(harness.now().plus(SECOND * 60));
    let later = harness.accept(later).await?.id;
    harness.advance(SECOND).await?;
    harness.end_holds(&[ids[0], ids[1], later], &HoldResolution::Release).await?;
    let claimed = harness.claim("target", 5).await?;
    let order: Vec<_> = claimed.iter().map(|one| one.message.id).collect();
    ensure_eq!(order, [ids[1], ids[2], ids[0]], "highest priority first");
    ensure!(harness.claim("later", 5).await?.is_empty(), "claimed before its time");
    let record = harness.get(later).await?;
    ensure_eq!(record.retry_at, record.deliver_at, "due when it was scheduled for");
    harness.advance(SECOND * 59).await?;
    ensure_eq!(harness.claim_one("later").await?.message.id, later, "at its time");
    Ok(())
}

pub(super) async fn is_held_once_however_often_it_comes(harness: &Harness) -> CaseResult {
    let key = IdempotencyKey {
        caller: "caller".to_owned(),
        key: "k".to_owned(),
        fingerprint: Fingerprint([1; 16]),
    };
    let keyed = |message| NewMessage { idempotency: Some(key.clone()), ..held(message) };
    let first = keyed(harness.message(1, "sender", "target")?);
    let accepted = harness.accept(first.clone()).await?;
    ensure_eq!(harness.accept(first.clone()).await?, accepted, "the same again");
    let replayed = harness.accept(keyed(harness.message(2, "sender", "target")?)).await?;
    ensure_eq!(
        (replayed.id, replayed.replayed, replayed.status),
        (first.id, true, Status::Held),
        "by its key"
    );
    harness.end_holds(&[first.id], &HoldResolution::Release).await?;
    ensure_eq!(harness.accept(first.clone()).await?.id, first.id, "after the release");
    ensure_eq!(harness.status(first.id).await?, Status::Pending, "it is not held again");
    ensure_eq!(harness.claim("target", 5).await?.len(), 1, "it travels once");
    Ok(())
}

pub(super) async fn tells_what_is_held_and_for_whom(harness: &Harness) -> CaseResult {
    let list =
        async |before, after, limit| Ok::<_, Failure>(harness.transactions.held(before, after, limit).await?);
    let start = harness.now();
    let mut wanted = Vec::new();
    for number in 1..6 {
        let message = harness.message(number, "sender", "target")?;
        let check_at = harness.now().plus(SECOND * 30);
        let asked = HoldKind::Sender { path: "/check?a=b".into(), check_at };
        let hold = if number % 2 == 0 { asked } else { HoldKind::Transaction(TransactionId(message.id.0)) };
        let id = message.id;
        let created_at = message.created_at;
        harness.accept(NewMessage { hold: Some(hold.clone()), ..message }).await?;
        wanted.push(HeldMessage { id, sender: service("sender")?, key: None, hold, created_at });
        harness.advance(SECOND).await?;
    }
    harness.send(10..12, "target").await?;
    let now = harness.now();
    ensure_eq!(list(start, None, 10).await?, [], "from before the first");
    ensure_eq!(list(now, None, 10).await?, wanted, "all, oldest first");
    ensure_eq!(list(wanted[3].created_at, None, 10).await?, wanted[..3], "from before the fourth");
    ensure_eq!(list(now, None, 2).await?, wanted[..2], "the first page");
    ensure_eq!(list(now, Some(wanted[1].id), 2).await?, wanted[2..4], "the next page");
    harness.end_holds(&[wanted[0].id], &HoldResolution::Release).await?;
    harness.end_holds(&[wanted[2].id], &DROP).await?;
    let left = [wanted[1].clone(), wanted[3].clone(), wanted[4].clone()];
    ensure_eq!(list(now, None, 10).await?, left, "those that are held still");
    Ok(())
}

pub(super) async fn counts_what_is_still_held_for_each_target(harness: &Harness) -> CaseResult {
    let released = harness.hold(1..2, "target").await?;
    harness.hold(2..4, "target").await?;
    harness.hold(4..5, "other").await?;
    harness.end_holds(&released, &HoldResolution::Release).await?;

    let mut sizes = harness.transactions.held_sizes(harness.deadline()).await?;
    sizes.sort_by_key(|(_, size)| size.count);

    let bytes = harness.message(1, "sender", "target")?.bytes();
    let size = |count| BacklogSize { count, bytes: count * bytes };
    ensure_eq!(sizes, [(service("other")?, size(1)), (service("target")?, size(2))], "what is held");
    Ok(())
}

/// Held messages are refused while the backlog is full, but take no room in it, so accepted ones can always
/// be released.
pub(super) async fn releases_more_than_the_backlog_may_hold(harness: &Harness) -> CaseResult {
    let mut ids = Vec::new();
    for part in 0..3 {
        let numbers = part * 500..(part + 1) * 500;
        let messages = numbers.map(|number| Ok(held(harness.message(number, "sender", "target")?)));
        let messages = messages.collect::<Result<Vec<_>, Failure>>()?;
        let mode = if part == 0 { AcceptMode::Atomic } else { AcceptMode::Each };
        for accepted in harness.accept_all(messages, mode).await? {
            ids.push(accepted.map_err(|refusal| Failure::new(format!("refused: {refusal}")))?.id);
        }
    }
    ensure!(ids.len() as u64 > MAX_BACKLOG, "too few to show anything");
    ensure_eq!(harness.waiting("target").await?.1, 0, "depth before");
    let found = harness.end_holds(&ids, &HoldResolution::Release).await?;
    ensure!(found.iter().all(|status| *status == Some(Status::Pending)), "released: {found:?}");
    ensure_eq!(harness.waiting("target").await?.1, 1_500, "depth after");
    let late = held(harness.message(2_000, "sender", "target")?);
    let refused = harness.accept_all(vec![late], AcceptMode::Each).await?;
    ensure!(matches!(refused[..], [Err(AcceptRefusal::BacklogFull { .. })]), "a full backlog: {refused:?}");
    Ok(())
}

pub(super) async fn wakes_the_dispatcher_when_it_is_released(harness: &Harness) -> CaseResult {
    let target = service("target")?;
    // This registers interest in the target.
    ensure!(harness.claim("target", 1).await?.is_empty(), "there is nothing yet");
    let id = harness.hold(1..2, "target").await?[0];
    let told = async { while harness.queue.next().await != QueueSignal::Due(target.clone()) {} };
    harness.end_holds(&[id], &HoldResolution::Release).await?;
    let told = tokio::time::timeout(Duration::from_secs(60), told).await;
    ensure!(told.is_ok(), "there was no signal");
    Ok(())
}
