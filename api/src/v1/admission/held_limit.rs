//! Limits the held messages of a target to as much as its backlog may have. They are not in the backlog, and
//! their release is never refused, so nothing else would bound them.

use std::collections::HashMap;
use std::time::Instant;

use hub_core::backlog::BacklogBound;
use hub_core::id::MessageId;
use hub_core::message::NewMessage;
use hub_core::port::{AcceptRefusal, KeyUse, StoreError};

use super::repeat::match_repeats;
use crate::held_counts::{HeldCounts, MAX_AGE};
use crate::hub::Hub;
use crate::problem::Problem;

/// The problem of each held message for which there is no room.
pub(super) async fn held_refusals(
    hub: &Hub,
    messages: &[NewMessage],
    deadline: Instant,
) -> Result<HashMap<MessageId, Problem>, StoreError> {
    let held: Vec<_> = messages.iter().filter(|message| message.hold.is_some()).collect();
    if held.is_empty() {
        return Ok(HashMap::new());
    }

    let (mut excess, bounds): (Vec<_>, Vec<_>) =
        hub.store_call(deadline, find_excess(hub, &held, deadline)).await?.into_iter().unzip();

    // A message that was accepted before is not refused for lack of room.
    let uses = match_repeats(hub, &mut excess, deadline).await?;
    let new = excess.into_iter().zip(bounds).zip(uses).filter(|(_, key_use)| *key_use == KeyUse::Unused);
    Ok(new.map(|((message, bound), _)| (message.id, problem(message, bound))).collect())
}

async fn find_excess(
    hub: &Hub,
    held: &[&NewMessage],
    deadline: Instant,
) -> Result<Vec<(NewMessage, BacklogBound)>, StoreError> {
    let limits = hub.options.get().backlog;

    // The lock makes concurrent requests share one count.
    let mut counts = hub.held_counts.lock().await;
    if counts.is_stale_for(held, &limits, hub.clock.instant()) {
        *counts = HeldCounts::new(hub.transactions.held_sizes(deadline).await?, hub.clock.instant());
    }

    let exceeds =
        |&message| counts.try_add(message, &limits).map(|bound| (NewMessage::clone(message), bound));
    Ok(held.iter().filter_map(exceeds).collect())
}

fn problem(message: NewMessage, bound: BacklogBound) -> Problem {
    let detail = format!(
        "{bound} are held for {0}, and wait for a decision: see `message-hub messages list --status held --target {0}`",
        message.target
    );
    Problem::from(AcceptRefusal::BacklogFull { target: message.target, bound, retry_after: MAX_AGE })
        .with_detail(detail)
}
