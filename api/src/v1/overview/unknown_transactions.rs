//! Finds the held messages whose transaction is known nowhere: a restore, a recovery or a loss of writes has
//! erased its outcome. They wait for an operator. The finding is read from the store, so it lasts as long as
//! they do.

use std::collections::BTreeMap;
use std::time::Instant;

use hub_core::control::State;
use hub_core::message::HoldKind;
use hub_core::port::{HeldMessage, StoreError};
use hub_core::transaction::{RETENTION, TransactionId};
use hub_types::command;
use hub_types::overview::{Finding, Severity};

use crate::hub::Hub;

/// Most held messages in one read.
const PAGE_SIZE: u32 = 500;
/// Most transactions that the finding lists.
const MAX_TRANSACTIONS: usize = 100;

/// Held messages by their transaction, the oldest first.
type HeldByTransaction = BTreeMap<TransactionId, Vec<HeldMessage>>;

pub(super) async fn finding(hub: &Hub, state: &State) -> Option<Finding> {
    let deadline = hub.deadline();
    let unknown = match hub.store_call(deadline, find_unknown(hub, state, deadline)).await {
        Ok(unknown) => unknown,
        Err(error) => {
            tracing::warn!(%error, "the overview lacks the held messages of unknown transactions");
            return None;
        }
    };

    let messages = unknown.values().flatten();
    let oldest = messages.clone().min_by_key(|message| message.id)?;
    let count = messages.count();
    let subject = match (count, unknown.len()) {
        (1, _) => format!("message {} is held for a transaction", oldest.id),
        (_, MAX_TRANSACTIONS) => {
            format!("at least {count} messages, such as {}, are held for transactions", oldest.id)
        }
        _ => format!("{count} messages, such as {}, are held for transactions", oldest.id),
    };
    let explanation = format!(
        "{subject} whose outcome the hub no longer knows; ask the sender or the participants whether it committed, and the \
         target whether the message has arrived before, then confirm or discard it"
    );

    let action = command::messages_get(oldest.id);
    Some(Finding {
        messages: count as u64,
        since: Some(oldest.created_at),
        transactions: unknown.keys().map(|id| id.0).collect(),
        ..Finding::new("unknown_transactions", Severity::Critical, explanation, &action)
    })
}

async fn find_unknown(hub: &Hub, state: &State, deadline: Instant) -> Result<HeldByTransaction, StoreError> {
    let mut unknown = HeldByTransaction::new();
    let candidates = held_without_transaction(hub, state).await?;
    if candidates.is_empty() || hub.control.leadership().leader.is_none() {
        return Ok(unknown);
    }

    // This node may lag. The archive gets a transaction before the state forgets it, so it is read second.
    let state = hub.read_control(true, deadline).await;
    let state =
        state.map_err(|error| StoreError::Unavailable { reason: error.to_string(), retryable: true })?;

    for (id, messages) in candidates {
        if state.transactions.get(id).is_none() && hub.transactions.archived(id, deadline).await?.is_none() {
            unknown.insert(id, messages);
        }
        if unknown.len() == MAX_TRANSACTIONS {
            break;
        }
    }
    Ok(unknown)
}

/// The messages that have been held for a minute, for a transaction that this state does not have.
async fn held_without_transaction(hub: &Hub, state: &State) -> Result<HeldByTransaction, StoreError> {
    let before = hub.clock.now().minus(RETENTION);
    let mut found = HeldByTransaction::new();
    let mut after = None;

    loop {
        let page = hub.transactions.held(before, after, PAGE_SIZE).await?;
        let Some(last) = page.last() else { return Ok(found) };
        after = Some(last.id);

        for message in page {
            if let HoldKind::Transaction(id) = message.hold
                && state.transactions.get(id).is_none()
            {
                found.entry(id).or_default().push(message);
            }
        }
    }
}
