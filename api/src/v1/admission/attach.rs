//! Messages in transactions. They are stored and held before they join the transaction, and dropped if they
//! cannot join.

use std::collections::BTreeMap;
use std::time::Instant;

use futures::future::join_all;
use hub_core::control::{Command, Refusal, TransactionCommand};
use hub_core::error::code;
use hub_core::hold::NOT_ATTACHED;
use hub_core::id::MessageId;
use hub_core::message::{HoldKind, IdempotencyKey, NewMessage};
use hub_core::port::{AcceptMode, Consistency, HoldResolution, StoreError};
use hub_core::transaction::{Refused, RequestedPhase, TransactionId};
use hub_types::message::AcceptedView;

use super::accept::{AcceptOutcome, accept};
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::control::submit;
use crate::v1::transaction_lookup::{self, FoundTransaction};

/// Binds a message to a transaction. It is not delivered before the commit.
pub(super) fn bind_to_transaction(message: &mut NewMessage, id: TransactionId) {
    message.hold = Some(HoldKind::Transaction(id));
    message.idempotency = message.idempotency.take().map(|key| scope_key_to_transaction(key, id));
}

/// The same key, but it applies only within the transaction, so that a message that was rolled back can be
/// sent again.
fn scope_key_to_transaction(key: IdempotencyKey, id: TransactionId) -> IdempotencyKey {
    IdempotencyKey { key: format!("{id}#{}", key.key), ..key }
}

/// Stores all messages or none, and adds them to the transaction. The transaction then takes `next_step`.
pub(crate) async fn accept_and_attach(
    hub: &Hub,
    id: TransactionId,
    mut messages: Vec<NewMessage>,
    next_step: Option<RequestedPhase>,
    deadline: Instant,
) -> Result<(FoundTransaction, Vec<AcceptedView>), Problem> {
    let count = messages.len();
    messages.iter_mut().for_each(|message| bind_to_transaction(message, id));
    let results = accept(hub, messages, AcceptMode::Atomic, deadline).await?;
    let mut accepted = Vec::with_capacity(count);
    let mut refusals = Vec::new();
    for result in results {
        match result {
            Ok(message) => accepted.push(message),
            Err(refusal) => refusals.push(refusal),
        }
    }
    // The other refusals only say that some message was refused.
    let cause = refusals.iter().position(|refusal| refusal.code() != code::BATCH_REFUSED);
    if !refusals.is_empty() {
        return Err(refusals.swap_remove(cause.unwrap_or_default()));
    }
    if accepted.len() != count {
        return Err(StoreError::Unknown("the store gave too few results".into()).into());
    }
    let found = attach(hub, id, &accepted, next_step, deadline).await?;
    hub.metrics.accepted.inc_by(count as u64);
    Ok((found, accepted))
}

/// Adds stored and held messages to their transaction. If it accepts no more messages, they are dropped.
/// Messages that have joined before are accepted again, no matter how long ago the transaction ended.
pub(crate) async fn attach(
    hub: &Hub,
    id: TransactionId,
    accepted: &[AcceptedView],
    next_step: Option<RequestedPhase>,
    deadline: Instant,
) -> Result<FoundTransaction, Problem> {
    let messages: Vec<MessageId> = accepted.iter().map(|message| message.id).collect();
    let command = Command::Transaction(TransactionCommand::Attach {
        id,
        messages: messages.clone(),
        requested_phase: next_step,
    });
    let refusal = match submit(hub, hub.ids.request_id(), command, deadline).await? {
        Ok(changed) => return FoundTransaction::from_change(changed),
        // The transaction has ended, and only the archive still has it.
        Err(Refusal::Transaction(Refused::Missing)) => {
            let ended = transaction_lookup::find(hub, id, Consistency::Linearizable, deadline).await?;
            if messages.iter().all(|message| ended.transaction.messages.contains(message)) {
                return Ok(ended);
            }
            Refusal::Transaction(Refused::NotActive { status: ended.transaction.status() })
        }
        Err(refusal) => refusal,
    };
    // Messages that an earlier request stored may have joined with it. After a temporary refusal, a repeated
    // request may let them join. If none comes, they are cleaned up when the transaction is over.
    if matches!(refusal, Refusal::Transaction(_) | Refusal::Invalid { .. }) {
        let fresh = accepted.iter().filter(|message| !message.replayed);
        drop_unattached(hub, fresh.map(|message| message.id).collect()).await;
    }
    Err(refusal.into())
}

async fn drop_unattached(hub: &Hub, messages: Vec<MessageId>) {
    let resolutions =
        messages.into_iter().map(|id| (id, HoldResolution::Drop { reason: NOT_ATTACHED })).collect();
    let deadline = hub.deadline();
    if let Err(error) = hub.store_call(deadline, hub.transactions.end_hold(resolutions, deadline)).await {
        tracing::debug!(%error, "messages that could not join are dropped later");
    }
}

/// Adds the accepted messages of a batch to their transactions. `transactions` has the transaction of each
/// message, if any.
pub(crate) async fn attach_accepted(
    hub: &Hub,
    transactions: &[Option<TransactionId>],
    outcomes: &mut [AcceptOutcome],
    deadline: Instant,
) {
    let mut joining: BTreeMap<TransactionId, Vec<AcceptedView>> = BTreeMap::new();
    for (transaction, outcome) in transactions.iter().zip(&*outcomes) {
        if let (Some(id), Ok(accepted)) = (transaction, outcome) {
            joining.entry(*id).or_default().push(accepted.clone());
        }
    }
    let attached =
        joining.iter().map(async |(id, accepted)| (*id, attach(hub, *id, accepted, None, deadline).await));
    for (id, result) in join_all(attached).await {
        let Err(problem) = result else { continue };
        for (transaction, outcome) in transactions.iter().zip(&mut *outcomes) {
            if *transaction == Some(id)
                && let Ok(accepted) = &*outcome
            {
                *outcome = Err(problem.clone().message_id(accepted.id));
            }
        }
    }
}
