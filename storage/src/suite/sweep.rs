//! Cases for expired and too old messages, and for retention.

use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::message::Status;
use hub_core::port::{Consistency, SweepReport};

use super::fixtures::{LEASE, MAX_AGE};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

impl Harness {
    async fn sweep(&self, limit: u32) -> Result<SweepReport, Failure> {
        let registered = |name: &ServiceName| name.as_str() != "gone";
        Ok(self.store.sweep(&registered, RETENTION, limit, self.deadline()).await?)
    }
}

pub(super) async fn expires(harness: &Harness) -> CaseResult {
    let mut ids = Vec::new();
    for (number, target) in [(1, "one"), (2, "two"), (3, "three")] {
        let mut message = harness.message(number, "sender", target)?;
        message.expires_at = Some(harness.now().plus(Duration::from_secs(10)));
        ids.push(harness.accept(message).await?.id);
    }
    let claimed = harness.claim_one("three").await?;
    let report = harness.sweep(100).await?;
    ensure_eq!((report.expired, report.more), (0, false), "before the time");
    ensure_eq!(report.next, Some(harness.now().plus(Duration::from_secs(10))), "the next end");
    harness.advance(Duration::from_secs(10)).await?;
    ensure!(harness.claim("two", 1).await?.is_empty(), "an attempt would start after expires_at");
    harness.sweep(100).await?;
    let mut states = Vec::new();
    for id in &ids {
        states.push(harness.status(*id).await?);
    }
    ensure_eq!(states, [Status::Expired, Status::Expired, Status::Delivering], "states");
    ensure!(harness.deliver(&claimed).await?, "an attempt that started in time may end later");
    ensure_eq!(harness.backlog("one").await?.depth, 0, "depth");
    Ok(())
}

pub(super) async fn buries_the_old(harness: &Harness) -> CaseResult {
    let old = harness.accept(harness.message(1, "sender", "here")?).await?.id;
    let lost = harness.accept(harness.message(2, "sender", "gone")?).await?.id;
    harness.advance(MAX_AGE.saturating_sub(LEASE)).await?;
    let held = harness.accept(harness.message(3, "sender", "held")?).await?.id;
    harness.claim_one("held").await?;
    harness.advance(LEASE).await?;
    let young = harness.accept(harness.message(4, "sender", "here")?).await?.id;
    let mut buried = 0;
    let mut dead = Vec::new();
    for _ in 0..4 {
        let report = harness.sweep(1).await?;
        buried += report.dead_lettered;
        dead.extend(report.dead);
    }
    ensure_eq!(buried, 2, "buried");
    let dead: Vec<_> =
        dead.iter().map(|(target, reason, count)| (target.as_str(), reason.into_str(), *count)).collect();
    ensure_eq!(dead, [("here", "too_old", 1), ("gone", "no_target", 1)], "by target and reason");
    for (id, reason) in [(old, "too_old"), (lost, "no_target")] {
        let record = harness.get(id).await?;
        ensure_eq!(record.status, Status::DeadLetter, "state");
        ensure_eq!(record.dead_reason.as_deref(), Some(reason), "dead_reason");
    }
    ensure_eq!(harness.status(young).await?, Status::Pending, "a young one");
    ensure_eq!(harness.status(held).await?, Status::Pending, "one whose lease ran out");
    ensure_eq!(harness.backlog("here").await?.dead_letters, 1, "counter");
    Ok(())
}

pub(super) async fn prunes_what_is_final(harness: &Harness) -> CaseResult {
    let ids = harness.send(0..5, "target").await?;
    for one in harness.claim("target", 4).await? {
        ensure!(harness.deliver(&one).await?, "a delivery");
    }
    harness.advance(RETENTION.saturating_sub(Duration::from_millis(1))).await?;
    let report = harness.sweep(100).await?;
    ensure_eq!((report.pruned, report.dead_lettered), (0, 1), "before the retention has passed");
    harness.advance(Duration::from_millis(1)).await?;
    let report = harness.sweep(3).await?;
    ensure_eq!((report.pruned, report.more), (3, true), "the first part");
    let report = harness.sweep(3).await?;
    ensure_eq!((report.pruned, report.more), (1, false), "the rest");
    let mut left = 0;
    for id in ids {
        left += usize::from(
            harness.store.get(id, Consistency::Linearizable, harness.deadline()).await?.is_some(),
        );
    }
    ensure_eq!(left, 1, "the dead letter stays");
    ensure_eq!(harness.backlog("target").await?.delivered_total, 4, "totals stay");
    Ok(())
}

pub(super) async fn copies_stay_until_their_publication_has_finished(harness: &Harness) -> CaseResult {
    let publication = harness.send_one("orders").await?;
    let mut copies = Vec::new();
    for (number, subscriber) in [(11, "stock"), (12, "billing")] {
        let mut copy = harness.message(number, "sender", subscriber)?;
        copy.extras_mut().publication_id = Some(publication);
        copies.push(harness.accept(copy).await?.id);
    }
    ensure!(harness.deliver(&harness.claim_one("stock").await?).await?, "a delivery");
    harness.store.cancel(copies[1], harness.deadline()).await?;
    ensure_eq!(harness.status(copies[1]).await?, Status::Cancelled, "the other copy");

    harness.advance(RETENTION).await?;
    ensure_eq!(harness.sweep(100).await?.pruned, 0, "while a fan-out may be repeated");
    ensure_eq!(harness.status(publication).await?, Status::DeadLetter, "the publication");

    harness.store.discard(publication, harness.deadline()).await?;
    harness.advance(Duration::from_secs(3_600)).await?;
    ensure_eq!(harness.sweep(100).await?.pruned, 2, "afterwards");
    Ok(())
}
