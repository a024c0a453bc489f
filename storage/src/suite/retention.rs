//! Cases for dead letters that are no longer kept.

use std::time::Duration;

use hub_core::delivery::{AttemptOutcome, DeadReason, SettleOutcome};
use hub_core::id::MessageId;
use hub_core::message::{DeadLetterBudget, NewMessage, Status};
use hub_core::port::{Consistency, DeadLetterOutcome, RetentionCutoff};

use super::fixtures::service;
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const HOUR: Duration = Duration::from_secs(3_600);

impl Harness {
    /// One dead letter for each target, an hour apart.
    async fn hourly_dead_letters(&self, targets: &[&str]) -> Result<Vec<MessageId>, Failure> {
        let mut ids = Vec::new();
        for (number, target) in (0..).zip(targets) {
            ids.push(
                self.send_dead_letter(number, "sender", target, DeadReason::Exhausted, Some("refused"))
                    .await?,
            );
            self.advance(HOUR).await?;
        }
        Ok(ids)
    }

    /// Drops dead letters; returns the number for each target.
    async fn drop_dead_letters(
        &self,
        cutoff: RetentionCutoff,
        limit: u32,
    ) -> Result<Vec<(String, u64)>, Failure> {
        let dropped = self.store.drop_dead_letters(cutoff, limit, self.deadline()).await?;
        Ok(dropped.into_iter().map(|(target, count)| (target.to_string(), count)).collect())
    }

    /// Which of these messages are still there.
    async fn remaining(&self, ids: &[MessageId]) -> Result<Vec<bool>, Failure> {
        let mut left = Vec::new();
        for id in ids {
            left.push(self.store.get(*id, Consistency::Linearizable, self.deadline()).await?.is_some());
        }
        Ok(left)
    }
}

fn counted(counts: &[(&str, u64)]) -> Vec<(String, u64)> {
    counts.iter().map(|(target, count)| ((*target).to_owned(), *count)).collect()
}

pub(super) async fn drops_old_dead_letters(harness: &Harness) -> CaseResult {
    let ids = harness.hourly_dead_letters(&["a", "b", "a", "a", "b"]).await?;
    let waiting = harness.send_one("a").await?;
    let discarded = harness.store.discard(ids[1], harness.deadline()).await?;
    ensure_eq!(discarded, DeadLetterOutcome::Done(Status::Discarded), "a discard");
    // They died five, three, two hours ago, and one.
    ensure_eq!(
        harness.drop_dead_letters(RetentionCutoff::OlderThan(6 * HOUR), 10).await?,
        counted(&[]),
        "before their time"
    );
    ensure_eq!(
        harness.drop_dead_letters(RetentionCutoff::OlderThan(2 * HOUR), 1).await?,
        counted(&[("a", 1)]),
        "the first"
    );
    ensure_eq!(harness.remaining(&ids).await?, [false, true, true, true, true], "one at a time");
    ensure_eq!(
        harness.drop_dead_letters(RetentionCutoff::OlderThan(2 * HOUR), 10).await?,
        counted(&[("a", 2)]),
        "all that are old"
    );
    ensure_eq!(
        harness.remaining(&ids).await?,
        [false, true, false, false, true],
        "a discarded and a young one"
    );
    ensure_eq!(
        harness.drop_dead_letters(RetentionCutoff::OlderThan(2 * HOUR), 10).await?,
        counted(&[]),
        "again"
    );
    ensure_eq!(harness.status(waiting).await?, Status::Pending, "a waiting message");
    let a = harness.backlog("a").await?;
    let b = harness.backlog("b").await?;
    ensure_eq!((a.dead_letters, a.depth, b.dead_letters), (0, 1, 1), "counters");
    let gone = harness.store.replay(ids[0], harness.deadline()).await?;
    ensure_eq!(gone, DeadLetterOutcome::NotFound, "a replay afterwards");
    Ok(())
}

pub(super) async fn an_old_message_that_died_lately_is_no_old_dead_letter(harness: &Harness) -> CaseResult {
    let ids = harness.hourly_dead_letters(&["a", "a"]).await?;
    harness.store.replay(ids[0], harness.deadline()).await?;
    ensure_eq!(
        harness.drop_dead_letters(RetentionCutoff::UpTo(service("a")?, ids[0]), 10).await?,
        counted(&[]),
        "one that waits again"
    );
    let claim = harness.claim_one("a").await?.claim;
    let dead = SettleOutcome::Dead(DeadReason::Exhausted);
    ensure!(harness.settle(&claim, dead, AttemptOutcome::Failed).await?, "a burial");
    ensure_eq!(
        harness.drop_dead_letters(RetentionCutoff::OlderThan(HOUR), 10).await?,
        counted(&[("a", 1)]),
        "the other"
    );
    ensure_eq!(harness.remaining(&ids).await?, [true, false], "what is left");
    Ok(())
}

pub(super) async fn drops_the_first_dead_letters_up_to_one(harness: &Harness) -> CaseResult {
    let ids = harness.hourly_dead_letters(&["a", "b", "a", "a", "a"]).await?;
    let a = service("a")?;
    let sizes = harness.store.dead_letter_sizes(&a, None, 10).await?;
    ensure_eq!(
        sizes.iter().map(|(id, _)| *id).collect::<Vec<_>>(),
        [ids[4], ids[3], ids[2], ids[0]],
        "all of one"
    );
    // {"number":0}, and what a store needs to keep it.
    ensure!(sizes.iter().all(|(_, bytes)| (12..20).contains(bytes)), "sizes {sizes:?}");
    let page = harness.store.dead_letter_sizes(&a, Some(ids[3]), 1).await?;
    ensure_eq!(page.first().map(|(id, _)| *id), Some(ids[2]), "the next");
    ensure_eq!(page.len(), 1, "how many");

    let cutoff = RetentionCutoff::UpTo(a, ids[3]);
    ensure_eq!(harness.drop_dead_letters(cutoff.clone(), 2).await?, counted(&[("a", 2)]), "the first two");
    ensure_eq!(harness.remaining(&ids).await?, [false, true, false, true, true], "after the first two");
    ensure_eq!(harness.drop_dead_letters(cutoff, 2).await?, counted(&[("a", 1)]), "the rest");
    ensure_eq!(harness.remaining(&ids).await?, [false, true, false, false, true], "what is left");
    ensure_eq!(harness.backlog("a").await?.dead_letters, 1, "the counter");
    let dead = service("b")?;
    ensure_eq!(harness.store.dead_groups(Some(&dead), None, 10).await?.groups.len(), 1, "groups");
    Ok(())
}

pub(super) async fn the_target_with_the_most_bytes_loses_its_dead_letters_first(
    harness: &Harness,
) -> CaseResult {
    const PAGE: u32 = 3;
    let mut ids = harness.hourly_dead_letters(&["small"; 4]).await?;
    for number in 4..8 {
        // Too short for a store to compress it.
        let content = format!("\"{}\"", "x".repeat(1_000)).into();
        ids.push(
            harness.accept(NewMessage { content, ..harness.message(number, "sender", "large")? }).await?.id,
        );
        let claim = harness.claim_one("large").await?.claim;
        let dead = SettleOutcome::Dead(DeadReason::Exhausted);
        ensure!(harness.settle(&claim, dead, AttemptOutcome::Failed).await?, "a burial");
    }
    let targets = harness.store.backlogs().await?.into_iter().map(|(target, _)| target);
    let mut budget = DeadLetterBudget::new(2_500, targets);
    while let Some((target, before)) = budget.next_page() {
        let sizes = harness.store.dead_letter_sizes(target, before, PAGE).await?;
        budget.add_page(sizes, PAGE);
    }
    for cutoff in budget.cutoffs() {
        ensure_eq!(harness.drop_dead_letters(cutoff, 10).await?, counted(&[("large", 2)]), "dropped");
    }
    ensure_eq!(
        harness.remaining(&ids).await?,
        [true, true, true, true, false, false, true, true],
        "what is left"
    );
    Ok(())
}
