//! Releases the copies that have waited for a [backfill](hub_core::backfill::Backfill), once its job has
//! ended, and ends its phases.

use std::collections::BTreeSet;
use std::time::Duration;

use hub_core::backfill::BackfillPhase;
use hub_core::control::{Command, State, TopicCommand};
use hub_core::id::RequestId;
use hub_core::port::{HeldCopy, Submitted};
use hub_core::topic::SubscriptionId;
use uuid::Uuid;

use super::Ports;
use super::budget::BacklogBudget;
use crate::driver::StepError;
use crate::failure_log::log_failure;

/// How often to check whether a job has ended, or a backlog has capacity again.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the store is asked for held copies that the control state does not know of. A restore, a
/// recovery, or a database that went back in time can leave those.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn release(ports: &Ports) {
    let mut next_search = ports.clock.instant();
    loop {
        let state = ports.state.borrow().clone();
        let mut subscriptions = unfinished(&state);

        if ports.clock.instant() >= next_search {
            next_search = ports.clock.instant() + SEARCH_INTERVAL;
            match ports.backfills.holding_subscriptions().await {
                Ok(found) => subscriptions.extend(found),
                Err(error) => log_failure!(%error, "the store could not say which copies are held"),
            }
        }

        let mut has_more = false;
        for subscription in subscriptions.iter().filter(|subscription| may_release(&state, subscription)) {
            match release_batch(ports, &state, subscription).await {
                Ok(more) => has_more |= more,
                Err(error) => log_failure!(?subscription, %error, "held copies could not be released yet"),
            }
        }

        if !has_more {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn unfinished(state: &State) -> BTreeSet<SubscriptionId> {
    let mut found = BTreeSet::new();
    for (topic, backfills) in &state.backfills {
        let open = backfills.iter().filter(|(_, backfill)| backfill.phase != BackfillPhase::Done);
        found.extend(
            open.map(|(subscriber, _)| SubscriptionId {
                topic: topic.clone(),
                subscriber: subscriber.clone(),
            }),
        );
    }
    found
}

fn may_release(state: &State, SubscriptionId { topic, subscriber }: &SubscriptionId) -> bool {
    let backfill = state.backfill(topic, subscriber);
    let waits_for_job = backfill.is_some_and(|backfill| {
        backfill.phase == BackfillPhase::Holding && state.jobs.is_running(backfill.job)
    });

    state.restore_hold.is_none() && !waits_for_job
}

/// Releases the first copies, and ends the phase of `state` if they were the last. Returns whether more can
/// go at once.
async fn release_batch(
    ports: &Ports,
    state: &State,
    subscription: &SubscriptionId,
) -> Result<bool, StepError> {
    let SubscriptionId { topic, subscriber } = subscription;
    let mut copies =
        ports.backfills.held_copies(subscription, HeldCopy::BATCH_SIZE, ports.deadline()).await?;
    let found = copies.len();

    // A deposed leader may not know of a backfill that has begun since.
    ports.control.read_barrier(ports.deadline()).await?;
    if !may_release(&ports.state.borrow(), subscription) {
        return Ok(false);
    }

    if state.holds_copies(topic, subscriber) {
        let backlog = ports.store.backlog(subscriber).await?;
        let scheduled = ports.store.scheduled(subscriber).await?;
        let mut budget = BacklogBudget::new(&backlog, scheduled, ports.limits_with(scheduled));
        copies.truncate(copies.iter().take_while(|copy| budget.try_reserve(copy.bytes)).count());
    }
    ports.backfills.release_copies(&copies, ports.deadline()).await?;

    if copies.len() < found || found == HeldCopy::BATCH_SIZE as usize {
        return Ok(copies.len() == found);
    }

    if let Some(backfill) =
        state.backfill(topic, subscriber).filter(|backfill| backfill.phase != BackfillPhase::Done)
    {
        let command = Command::Topic(TopicCommand::EndBackfillPhase {
            topic: topic.clone(),
            service: subscriber.clone(),
            job: backfill.job,
            phase: backfill.phase,
        });
        ports
            .control
            .propose(Submitted { request: RequestId(Uuid::nil()), command }, ports.deadline())
            .await?;
    }
    Ok(false)
}
