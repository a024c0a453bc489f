//! Fairness between the flows of one target, and the room of its scheduled messages.

use std::time::Duration;

use hub_core::backlog::BacklogBound;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::message::{Filter, NewMessage};
use hub_core::port::{AcceptMode, AcceptRefusal, Clock};

use super::fixtures::service;
use super::{CaseResult, Failure, Harness, MAX_BACKLOG, MAX_SCHEDULED, ensure, ensure_eq};

const DELAY: Duration = Duration::from_secs(60);

/// This does not apply to a broker, which delivers what it already holds in the order of arrival.
pub(super) async fn many_do_not_hold_up_few(harness: &Harness) -> CaseResult {
    if harness.has_broker {
        return Ok(());
    }
    // The store keeps no record of a very short queue.
    let batch = (0..10).map(|number| harness.message(number, "busy", "target")).collect::<Result<_, _>>()?;
    harness.accept_all(batch, AcceptMode::Each).await?;
    for number in 10..MAX_BACKLOG {
        harness.accept(harness.message(number, "busy", "target")?).await?;
        harness.advance(Duration::from_millis(10)).await?;
    }
    // The store looks at the backlog now and then. Until it has, it treats all senders alike.
    let deadline = harness.deadline();
    let mut newcomer = 0;
    let calm = loop {
        newcomer += 1;
        let name = format!("calm-{newcomer}");
        let message = harness.message(1_000 + newcomer, &name, "target")?;
        let id = message.id;
        match harness.accept_all(vec![message], AcceptMode::Each).await?.pop() {
            Some(Ok(_)) => break [id, harness.accept(harness.message(9_000, &name, "target")?).await?.id],
            Some(Err(AcceptRefusal::BacklogFull { .. })) => {
                tokio::time::sleep(Duration::from_millis(50)).await
            }
            other => return Err(Failure::new(format!("found {other:?}"))),
        }
        ensure!(harness.clock.instant() < deadline, "a full backlog has no room for another sender");
    };
    let more = harness.accept_all(vec![harness.message(200, "busy", "target")?], AcceptMode::Each).await?;
    ensure!(matches!(more[..], [Err(AcceptRefusal::BacklogFull { .. })]), "the busy sender: {more:?}");
    let first = harness.claim("target", 4).await?.into_iter().map(|one| one.message.id);
    let found: Vec<_> = first.filter(|id| calm.contains(id)).collect();
    ensure_eq!(found, calm, "the calm sender's messages among the first four");
    Ok(())
}

pub(super) fn of_tenant(harness: &Harness, number: u64, tenant: &str) -> Result<NewMessage, Failure> {
    let mut message = harness.message(number, "shop", "target")?;
    message.extras_mut().tenant = Some(tenant.into());
    Ok(message)
}

/// Schedules one message more than the limit allows, all for the same time.
async fn fill_scheduled(harness: &Harness) -> CaseResult {
    let deliver_at = Some(harness.now().plus(DELAY));
    let flood = (0..=MAX_SCHEDULED)
        .map(|number| Ok(NewMessage { deliver_at, ..of_tenant(harness, number, "flood")? }));

    let mut results = harness.accept_all(flood.collect::<Result<_, Failure>>()?, AcceptMode::Each).await?;
    results.retain(Result::is_err);
    ensure!(
        matches!(results[..], [Err(AcceptRefusal::BacklogFull { bound: BacklogBound::Scheduled, .. })]),
        "refused: {results:?}"
    );
    Ok(())
}

pub(super) async fn scheduled_messages_have_their_own_limit_and_are_not_due(harness: &Harness) -> CaseResult {
    let target = service("target")?;
    fill_scheduled(harness).await?;

    for number in 0..7 {
        let ordering_key = (number < 3).then(|| "key".into());
        harness.accept(NewMessage { ordering_key, ..of_tenant(harness, 1_000 + number, "flood")? }).await?;
    }
    ensure_eq!(harness.claim("target", 2).await?.len(), 2, "claimed");

    ensure_eq!(harness.store.scheduled(&target).await?.count, MAX_SCHEDULED, "scheduled");
    ensure_eq!(harness.store.count_due(&target).await?, 5, "claimed, or due and not behind a key's head");
    let flows = harness.store.sample_flows(&target).await?.largest_flows();
    let flows: Vec<_> = flows.iter().map(|(flow, count)| (flow.tenant.as_deref(), *count)).collect();
    ensure_eq!(flows, [(Some("flood"), 5)], "neither claimed nor scheduled");
    Ok(())
}

/// The store has not seen this flood join the queue, as after a restart.
pub(super) async fn small_tenants_pass_a_flood_that_has_become_due_at_once(harness: &Harness) -> CaseResult {
    if harness.has_broker {
        return Ok(());
    }
    fill_scheduled(harness).await?;
    harness.advance(DELAY * 2).await?;

    let plain = harness.accept(of_tenant(harness, 500, "plain")?).await?.id;
    let mut small = vec![plain];
    for number in [501, 502] {
        let message = NewMessage { ordering_key: Some("key".into()), ..of_tenant(harness, number, "keyed")? };
        small.push(harness.accept(message).await?.id);
    }

    // The flood stays ahead by its due times, because its claims are released. Only turns get past it.
    let deadline = harness.deadline();
    while !small.is_empty() {
        let claimed = harness.claim_one("target").await?;
        if claimed.message.tenant() == Some("flood") {
            harness.settle_raw(Settlement::without_attempt(claimed.claim, SettleOutcome::Released)).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        } else {
            small.retain(|id| *id != claimed.message.id);
            harness.deliver(&claimed).await?;
        }
        ensure!(harness.clock.instant() < deadline, "still behind the flood: {small:?}");
    }
    Ok(())
}

pub(super) async fn lists_filter_by_tenant(harness: &Harness) -> CaseResult {
    const TENANT: &str = r#"M\"ü%'"#;
    let wanted = harness.accept(of_tenant(harness, 1, TENANT)?).await?.id;
    harness.accept(of_tenant(harness, 2, "M")?).await?;
    harness.accept(harness.message(3, "shop", "target")?).await?;
    harness.get(wanted).await?;

    let page =
        harness.store.list(&Filter { tenant: Some(TENANT.into()), ..Filter::default() }, None, 10).await?;
    ensure_eq!(Vec::from_iter(page.items.iter().map(|record| record.message.id)), [wanted], "listed");
    Ok(())
}
