//! Cases for the age and the sizes of dead letters.

use std::time::Duration;

use hub_core::delivery::SettleOutcome;
use hub_core::id::MessageId;
use hub_core::message::{AttemptOutcome, DeadReason, Status};
use hub_core::port::{Consistency, DeadLetterOutcome};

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
    async fn drop_dead_letters(&self, age: Duration, limit: u32) -> Result<Vec<(String, u64)>, Failure> {
        let dropped = self.store.drop_dead_letters(age, limit, self.deadline()).await?;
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
    ensure_eq!(harness.drop_dead_letters(6 * HOUR, 10).await?, counted(&[]), "before their time");
    ensure_eq!(harness.drop_dead_letters(2 * HOUR, 1).await?, counted(&[("a", 1)]), "the first");
    ensure_eq!(harness.remaining(&ids).await?, [false, true, true, true, true], "one at a time");
    ensure_eq!(harness.drop_dead_letters(2 * HOUR, 10).await?, counted(&[("a", 2)]), "all that are old");
    ensure_eq!(
        harness.remaining(&ids).await?,
        [false, true, false, false, true],
        "a discarded and a young one"
    );
    ensure_eq!(harness.drop_dead_letters(2 * HOUR, 10).await?, counted(&[]), "again");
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
    ensure_eq!(harness.drop_dead_letters(2 * HOUR, 10).await?, counted(&[]), "one that waits again");
    let claim = harness.claim_one("a").await?.claim;
    let dead = SettleOutcome::Dead(DeadReason::Exhausted);
    ensure!(harness.settle(&claim, dead, AttemptOutcome::Failed).await?, "a burial");
    ensure_eq!(harness.drop_dead_letters(HOUR, 10).await?, counted(&[("a", 1)]), "the other");
    ensure_eq!(harness.remaining(&ids).await?, [true, false], "what is left");
    Ok(())
}

pub(super) async fn lists_the_sizes_of_dead_letters_in_pages(harness: &Harness) -> CaseResult {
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
    Ok(())
}
