//! Cases for the messages that a consumer fetches ahead.

use std::time::Duration;

use hub_core::delivery::{Ahead, Nack, RetryPolicy};
use hub_core::id::{MessageId, SagaId};
use hub_core::message::NewMessage;
use hub_core::port::Take;

use super::fairness::of_tenant;
use super::fixtures::{LEASE, service};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

impl Harness {
    async fn take_ahead(&self, count: u32, max_bytes: u64) -> Result<Vec<MessageId>, Failure> {
        let take =
            Take { ahead: Ahead { count: 50, max_bytes }, ..Take::new(service("target")?, count, LEASE) };
        let taken = self.consumers.take(take, self.deadline()).await?;
        Ok(taken.iter().map(|one| one.message.id).collect())
    }
}

/// These cases expect exact takes, and a take skips the rows that are locked to be published to a broker.
const fn is_exact(harness: &Harness) -> bool {
    !harness.has_broker
}

pub(super) async fn a_take_ends_before_more_urgent_messages_than_start_at_once(
    harness: &Harness,
) -> CaseResult {
    if !is_exact(harness) {
        return Ok(());
    }
    // All have one tenant, so that they keep their order. Its name must not count as a saga.
    let plain = |number| of_tenant(harness, number, r#","saga":"#);
    let retry = harness.accept(plain(1)?).await?.id;
    harness.take_one("target").await?;
    let nack = Nack { delay: Some(Duration::ZERO), ..Nack::default() };
    let lease = harness.lease(retry, 1).await?;
    harness.settle_lease(lease.nack(nack, &RetryPolicy::default(), 5, harness.now(), |_| 0)).await?;
    harness.advance(Duration::from_secs(1)).await?;

    let mut of_saga = plain(5)?;
    of_saga.extras_mut().ended_saga = Some(SagaId(retry.0));
    let mut ids = Vec::new();
    for message in
        [plain(2)?, NewMessage { max_retries: Some(0), ..plain(3)? }, plain(4)?, of_saga, plain(6)?]
    {
        ids.push(harness.accept(message).await?.id);
    }

    ensure_eq!(harness.take_ahead(0, u64::MAX).await?, [], "before a retry");
    ensure_eq!(harness.take_ahead(1, u64::MAX).await?, [retry, ids[0]], "before a last attempt");
    ensure_eq!(harness.take_ahead(1, u64::MAX).await?, ids[1..3], "before the message of a saga");
    ensure_eq!(harness.take_ahead(1, u64::MAX).await?, ids[3..], "the rest");
    Ok(())
}

pub(super) async fn a_size_limits_only_what_is_fetched_ahead(harness: &Harness) -> CaseResult {
    if !is_exact(harness) {
        return Ok(());
    }
    let ids = harness.send(1..9, "target").await?;
    let size = harness.message(1, "sender", "target")?.bytes();

    ensure_eq!(harness.take_ahead(0, size - 1).await?, [], "with no room");
    ensure_eq!(harness.take_ahead(2, 1).await?, ids[..2], "those that start at once");
    ensure_eq!(harness.take_ahead(1, 3 * size).await?, ids[2..5], "with room for three");
    Ok(())
}

pub(super) async fn a_take_for_several_tenants_has_the_same_limits(harness: &Harness) -> CaseResult {
    if !is_exact(harness) {
        return Ok(());
    }
    let mut urgent = Vec::new();
    for number in 0..30 {
        let message = of_tenant(harness, number, ["acme", "globex"][usize::from(number >= 20)])?;
        let max_retries = (number % 3 == 0).then_some(0);
        let id = harness.accept(NewMessage { max_retries, ..message }).await?.id;
        urgent.extend(max_retries.map(|_| id));
    }

    let mut sizes = Vec::new();
    while sizes.iter().sum::<usize>() < 30 {
        let taken = harness.take_ahead(2, u64::MAX).await?;
        let count = taken.iter().filter(|id| urgent.contains(id)).count();
        ensure!(!taken.is_empty() && count <= 2, "a take of {} has {count} last attempts", taken.len());
        sizes.push(taken.len());
    }
    ensure!(sizes.len() <= 6, "too little was fetched ahead: {sizes:?}");
    Ok(())
}
