//! Stores the messages of a batch.

use std::time::Instant;

use hub_core::id::MessageId;
use hub_core::message::NewMessage;
use hub_core::port::{AcceptMode, StoreError};

use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::admission::{AcceptOutcome, accept, attach_accepted};

/// Stores the valid messages in one call, and puts the results back in their places.
pub(super) async fn accept_each(
    hub: &Hub,
    admitted: Vec<Result<NewMessage, Problem>>,
    deadline: Instant,
) -> Result<Vec<AcceptOutcome>, Problem> {
    let ids = admitted.iter().map(|item| item.as_ref().ok().map(|message| message.id)).collect();
    let mut slots = Vec::with_capacity(admitted.len());
    let mut messages = Vec::with_capacity(admitted.len());
    for item in admitted {
        slots.push(item.map(|message| messages.push(message)));
    }
    if messages.is_empty() {
        return Ok(slots.into_iter().map(|slot| slot.and_then(|()| Err(Problem::internal()))).collect());
    }
    let mut results = store_messages(hub, messages, AcceptMode::Each, deadline, ids).await?.into_iter();
    let mut next = || results.next().unwrap_or_else(|| Err(Problem::internal()));
    Ok(slots.into_iter().map(|slot| slot.and_then(|()| next())).collect())
}

/// Stores all messages atomically.
pub(super) async fn accept_all(
    hub: &Hub,
    admitted: Vec<Result<NewMessage, Problem>>,
    deadline: Instant,
) -> Result<Vec<AcceptOutcome>, Problem> {
    let messages: Vec<NewMessage> = admitted.into_iter().flatten().collect();
    if messages.is_empty() {
        return Ok(Vec::new());
    }
    let ids = messages.iter().map(|message| Some(message.id)).collect();
    let outcomes = store_messages(hub, messages, AcceptMode::Atomic, deadline, ids).await?;
    let mut problems = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    // Whether they were stored is unknown, so the batch cannot be called refused.
    if let Some(unknown) = problems.find(|problem| !problem.had_no_effect()) {
        return Err(unknown.clone());
    }
    Ok(outcomes)
}

/// Stores the messages, and adds them to their transactions. If the outcome is unknown, the problem lists
/// `ids`.
async fn store_messages(
    hub: &Hub,
    messages: Vec<NewMessage>,
    mode: AcceptMode,
    deadline: Instant,
    ids: Vec<Option<MessageId>>,
) -> Result<Vec<AcceptOutcome>, Problem> {
    let count = messages.len();
    let transactions: Vec<_> = messages.iter().map(NewMessage::transaction).collect();
    let written = accept(hub, messages, mode, deadline).await;
    let written = written.and_then(|results| {
        let fits = results.len() == count;
        if fits { Ok(results) } else { Err(StoreError::Unknown("the store gave too few results".into())) }
    });
    match written {
        Ok(mut outcomes) => {
            attach_accepted(hub, &transactions, &mut outcomes, deadline).await;
            Ok(outcomes)
        }
        Err(error @ StoreError::Unknown(_)) => {
            Err(Problem::from(error).message_ids(ids.iter().map(|id| id.map(|id| id.to_string())).collect()))
        }
        Err(error) => Err(error.into()),
    }
}
