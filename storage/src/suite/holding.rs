//! Cases for held messages.

use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::message::{Filter, Fingerprint, Hold, IdempotencyKey, NewMessage, Priority, Status};
use hub_core::port::{
    AcceptMode, AcceptRefusal, CancelOutcome, DeadLetterOutcome, Held, HoldEnd, QueueSignal, SweepReport,
};
use hub_core::transaction::TransactionId;
use uuid::Uuid;

use super::kit::{MAX_AGE, message_id, service};
use super::{BACKLOG_BOUND, Failure, Stage, Verdict, ensure, ensure_eq};

const RETENTION: Duration = Duration::from_secs(365 * 24 * 3600);
const SECOND: Duration = Duration::from_secs(1);
const DROP: HoldEnd = HoldEnd::Drop { reason: "rolled_back" };

/// Holds the message until a transaction ends.
fn held(message: NewMessage) -> NewMessage {
    NewMessage { hold: Some(Hold::Transaction(TransactionId(Uuid::from_u128(7)))), ..message }
}

impl Stage {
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

    async fn give(&self, ids: &[MessageId], hold_end: &HoldEnd) -> Result<Vec<Option<Status>>, Failure> {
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

pub(super) async fn travels_when_it_is_released(stage: &Stage) -> Verdict {
    stage.slots.grant(&service("target")?, 1);
    let message = held(stage.message(1, "sender", "target")?);
    let id = message.id;
    let bytes = message.bytes();
    ensure_eq!(stage.accept(message).await?.status, Status::Held, "as it was accepted");
    ensure_eq!(stage.slots.free(&service("target")?), 1, "it takes no slot");
    let record = stage.get(id).await?;
    ensure_eq!((record.status, record.retry_at, record.processed_at), (Status::Held, None, None), "held");
    ensure!(stage.claim("target", 5).await?.is_empty(), "it was claimed before its release");
    ensure_eq!(stage.waiting("target").await?, (1, 0, 0), "it is not in the backlog");
    let filter = Filter { status: Some(Status::Held), ..Filter::default() };
    let found = async || Ok::<_, Failure>(stage.store.list(&filter, None, 5).await?.items.len());
    ensure_eq!(found().await?, 1, "listed as held");

    ensure_eq!(stage.give(&[id], &HoldEnd::Release).await?, [Some(Status::Pending)], "released");
    ensure_eq!(stage.give(&[id], &HoldEnd::Release).await?, [Some(Status::Pending)], "once more");
    ensure_eq!(stage.give(&[id], &DROP).await?, [Some(Status::Pending)], "too late");
    ensure_eq!(found().await?, 0, "held no longer");
    ensure_eq!(stage.status(id).await?, Status::Pending, "state");
    ensure_eq!(stage.waiting("target").await?, (1, 1, bytes), "in the backlog");
    let claimed = stage.claim_one("target").await?;
    ensure_eq!((claimed.message.id, claimed.claim.attempt), (id, 1), "claimed");
    ensure_eq!(stage.give(&[id], &HoldEnd::Release).await?, [Some(Status::Delivering)], "while it travels");
    ensure!(stage.deliver(&claimed).await?, "a delivery");
    ensure_eq!(stage.give(&[id], &HoldEnd::Release).await?, [Some(Status::Delivered)], "at its end");
    ensure_eq!(stage.waiting("target").await?, (1, 0, 0), "out of the backlog");
    Ok(())
}

pub(super) async fn never_travels_when_it_is_dropped(stage: &Stage) -> Verdict {
    let ids = stage.hold(1..4, "target").await?;
    let missing = message_id(stage.now(), 999);
    stage.advance(SECOND).await?;
    let found = stage.give(&[ids[1], missing, ids[0]], &DROP).await?;
    ensure_eq!(found, [Some(Status::Cancelled), None, Some(Status::Cancelled)], "in the order asked");
    let record = stage.get(ids[0]).await?;
    ensure_eq!((record.status, record.processed_at), (Status::Cancelled, Some(stage.now())), "its end");
    ensure_eq!(record.error_message.as_deref(), Some("rolled_back"), "why");
    ensure!(record.may_be_unreleased(), "its target could read it");
    let filter = Filter { status: Some(Status::Cancelled), ..Filter::default() };
    let listed = stage.store.list(&filter, None, 5).await?.items;
    ensure_eq!(listed.iter().filter(|record| record.may_be_unreleased()).count(), 2, "private in lists, too");
    stage.advance(SECOND).await?;
    ensure_eq!(stage.give(&ids[..1], &DROP).await?, [Some(Status::Cancelled)], "once more");
    ensure_eq!(stage.give(&ids[..1], &HoldEnd::Release).await?, [Some(Status::Cancelled)], "too late");
    ensure_eq!(stage.get(ids[0]).await?, record, "nothing changed");
    // Each message gets its own decision. If a message appears twice, the first one counts.
    let hold_ends = vec![(ids[2], HoldEnd::Release), (ids[2], DROP), (ids[1], HoldEnd::Release)];
    let found = stage.transactions.end_hold(hold_ends, stage.deadline()).await?;
    let pending = Some(Status::Pending);
    ensure_eq!(found, [pending, pending, Some(Status::Cancelled)], "different decisions");
    ensure_eq!(stage.claim("target", 5).await?.len(), 1, "only what was released");
    ensure_eq!(stage.give(&[], &DROP).await?, [], "on nothing");
    Ok(())
}

pub(super) async fn nobody_else_moves_a_held_one(stage: &Stage) -> Verdict {
    let id = stage.hold(1..2, "target").await?[0];
    let deadline = stage.deadline();
    let conflict = CancelOutcome::Conflict(Status::Held);
    ensure_eq!(stage.store.cancel(id, deadline).await?, conflict, "a cancel");
    let conflict = DeadLetterOutcome::Conflict(Status::Held);
    ensure_eq!(stage.store.replay(id, deadline).await?, conflict, "a replay");
    ensure_eq!(stage.store.discard(id, deadline).await?, conflict, "a discard");
    ensure_eq!(stage.status(id).await?, Status::Held, "state");
    stage.give(&[id], &HoldEnd::Release).await?;
    let cancelled = CancelOutcome::Cancelled { may_have_arrived: false };
    ensure_eq!(stage.store.cancel(id, stage.deadline()).await?, cancelled, "a cancel after the release");
    ensure!(!stage.get(id).await?.may_be_unreleased(), "its target cannot read it");
    Ok(())
}

pub(super) async fn expires_while_it_is_held(stage: &Stage) -> Verdict {
    let mut short = held(stage.message(1, "sender", "target")?);
    short.expires_at = Some(stage.now().plus(SECOND * 10));
    let short = stage.accept(short).await?.id;
    let long = stage.hold(2..3, "target").await?[0];
    let report = stage.sweep_all().await?;
    ensure_eq!((report.expired, report.next), (0, Some(stage.now().plus(SECOND * 10))), "before its end");
    stage.advance(SECOND * 10).await?;
    ensure_eq!(stage.sweep_all().await?.expired, 1, "at its end");
    let record = stage.get(short).await?;
    ensure_eq!((record.status, record.processed_at), (Status::Expired, Some(stage.now())), "its end");
    ensure!(record.may_be_unreleased(), "its target could read it");
    ensure_eq!(stage.give(&[short], &HoldEnd::Release).await?, [Some(Status::Expired)], "too late");

    // The time it was held does not count towards its age.
    stage.advance(MAX_AGE + SECOND).await?;
    let report = stage.sweep_all().await?;
    ensure_eq!((report.expired, report.buried), (0, 0), "held for long");
    ensure_eq!(stage.give(&[long], &HoldEnd::Release).await?, [Some(Status::Pending)], "released late");
    ensure_eq!(stage.sweep_all().await?.buried, 0, "it has its whole time");
    let plain = stage.message(3, "sender", "target")?;
    stage.accept(plain).await?;
    stage.advance(MAX_AGE).await?;
    ensure_eq!(stage.sweep_all().await?.buried, 2, "and no more than that");
    Ok(())
}

pub(super) async fn keeps_its_priority_and_its_schedule(stage: &Stage) -> Verdict {
    let mut ids = Vec::new();
    for (number, priority) in [(1, 2), (2, 9), (3, 5)] {
        let priority = Priority::new(priority).unwrap_or_default();
        let message = NewMessage { priority, ..stage.message(number, "sender", "target")? };
        // The last one is not held.
        ids.push(stage.accept(if number < 3 { held(message) } else { message }).await?.id);
    }
    let mut later = held(stage.message(4, "sender", "later")?);
    later.deliver_at = Some(stage.now().plus(SECOND * 60));
    let later = stage.accept(later).await?.id;
    stage.advance(SECOND).await?;
    stage.give(&[ids[0], ids[1], later], &HoldEnd::Release).await?;
    let claimed = stage.claim("target", 5).await?;
    let order: Vec<_> = claimed.iter().map(|one| one.message.id).collect();
    ensure_eq!(order, [ids[1], ids[2], ids[0]], "highest priority first");
    ensure!(stage.claim("later", 5).await?.is_empty(), "claimed before its time");
    let record = stage.get(later).await?;
    ensure_eq!(record.retry_at, record.deliver_at, "due when it was scheduled for");
    stage.advance(SECOND * 59).await?;
    ensure_eq!(stage.claim_one("later").await?.message.id, later, "at its time");
    Ok(())
}

pub(super) async fn is_held_once_however_often_it_comes(stage: &Stage) -> Verdict {
    let key = IdempotencyKey {
        caller: "caller".to_owned(),
        key: "k".to_owned(),
        fingerprint: Fingerprint([1; 16]),
    };
    let keyed = |message| NewMessage { idempotency: Some(key.clone()), ..held(message) };
    let first = keyed(stage.message(1, "sender", "target")?);
    let accepted = stage.accept(first.clone()).await?;
    ensure_eq!(stage.accept(first.clone()).await?, accepted, "the same again");
    let replayed = stage.accept(keyed(stage.message(2, "sender", "target")?)).await?;
    ensure_eq!(
        (replayed.id, replayed.replayed, replayed.status),
        (first.id, true, Status::Held),
        "by its key"
    );
    stage.give(&[first.id], &HoldEnd::Release).await?;
    ensure_eq!(stage.accept(first.clone()).await?.id, first.id, "after the release");
    ensure_eq!(stage.status(first.id).await?, Status::Pending, "it is not held again");
    ensure_eq!(stage.claim("target", 5).await?.len(), 1, "it travels once");
    Ok(())
}

pub(super) async fn tells_what_is_held_and_for_whom(stage: &Stage) -> Verdict {
    let list =
        async |before, after, limit| Ok::<_, Failure>(stage.transactions.held(before, after, limit).await?);
    let start = stage.now();
    let mut wanted = Vec::new();
    for number in 1..6 {
        let message = stage.message(number, "sender", "target")?;
        let check_at = stage.now().plus(SECOND * 30);
        let asked = Hold::Sender { path: "/check?a=b".into(), check_at };
        let hold = if number % 2 == 0 { asked } else { Hold::Transaction(TransactionId(message.id.0)) };
        let id = message.id;
        let created_at = message.created_at;
        stage.accept(NewMessage { hold: Some(hold.clone()), ..message }).await?;
        wanted.push(Held { id, sender: service("sender")?, hold, created_at });
        stage.advance(SECOND).await?;
    }
    stage.send(10..12, "target").await?;
    let now = stage.now();
    ensure_eq!(list(start, None, 10).await?, [], "from before the first");
    ensure_eq!(list(now, None, 10).await?, wanted, "all, oldest first");
    ensure_eq!(list(wanted[3].created_at, None, 10).await?, wanted[..3], "from before the fourth");
    ensure_eq!(list(now, None, 2).await?, wanted[..2], "the first page");
    ensure_eq!(list(now, Some(wanted[1].id), 2).await?, wanted[2..4], "the next page");
    stage.give(&[wanted[0].id], &HoldEnd::Release).await?;
    stage.give(&[wanted[2].id], &DROP).await?;
    let left = [wanted[1].clone(), wanted[3].clone(), wanted[4].clone()];
    ensure_eq!(list(now, None, 10).await?, left, "those that are held still");
    Ok(())
}

/// Held messages are refused while the backlog is full, but take no room in it, so accepted ones can always be released.
pub(super) async fn releases_more_than_the_backlog_may_hold(stage: &Stage) -> Verdict {
    let mut ids = Vec::new();
    for part in 0..3 {
        let numbers = part * 500..(part + 1) * 500;
        let messages = numbers.map(|number| Ok(held(stage.message(number, "sender", "target")?)));
        let messages = messages.collect::<Result<Vec<_>, Failure>>()?;
        let mode = if part == 0 { AcceptMode::Atomic } else { AcceptMode::Each };
        for accepted in stage.accept_all(messages, mode).await? {
            ids.push(accepted.map_err(|refusal| Failure::new(format!("refused: {refusal}")))?.id);
        }
    }
    ensure!(ids.len() as u64 > BACKLOG_BOUND, "too few to show anything");
    ensure_eq!(stage.waiting("target").await?.1, 0, "depth before");
    let found = stage.give(&ids, &HoldEnd::Release).await?;
    ensure!(found.iter().all(|status| *status == Some(Status::Pending)), "released: {found:?}");
    ensure_eq!(stage.waiting("target").await?.1, 1_500, "depth after");
    let late = held(stage.message(2_000, "sender", "target")?);
    let refused = stage.accept_all(vec![late], AcceptMode::Each).await?;
    ensure!(matches!(refused[..], [Err(AcceptRefusal::BacklogFull { .. })]), "a full backlog: {refused:?}");
    Ok(())
}

pub(super) async fn wakes_the_dispatcher_when_it_is_released(stage: &Stage) -> Verdict {
    let target = service("target")?;
    // This registers interest in the target.
    ensure!(stage.claim("target", 1).await?.is_empty(), "there is nothing yet");
    let id = stage.hold(1..2, "target").await?[0];
    let told = async { while stage.queue.next().await != QueueSignal::Due(target.clone()) {} };
    stage.give(&[id], &HoldEnd::Release).await?;
    let told = tokio::time::timeout(Duration::from_secs(60), told).await;
    ensure!(told.is_ok(), "there was no signal");
    Ok(())
}
