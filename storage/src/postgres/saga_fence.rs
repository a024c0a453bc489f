//! Keeps a database that went back in time from handing out the messages of sagas that have gone on since, or
//! are stuck. Every claim of a stored message passes through here, for push and pull, with and without a
//! broker.
//!
//! The messages of transactions need no fence: going back in time can only make them held again.

use std::time::{Duration, Instant};

use hub_core::control::State;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{MessageId, SagaId};
use hub_core::port::{Claimed, ControlReader, MarkerStatus, StoreError};

use super::commands::Command;
use super::inner::Inner;
use super::{commands, markers, settle};

/// The other messages of the same claim wait at most this long for the control state.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);

const UNVERIFIED: &str = "it waits until the cluster has confirmed that the database has lost no writes";
const STALE: &str =
    "its saga has gone on or is stuck since the database lost writes; it may have been delivered before";

/// Returns the claims that may be delivered. The others wait, or are cancelled.
pub(super) async fn filter(inner: &Inner, claimed: Vec<Claimed>, deadline: Instant) -> Vec<Claimed> {
    let has_sagas = claimed.iter().any(|one| saga_of(one).is_some());
    let Some(control) = inner.ports.control.as_ref().filter(|_| has_sagas) else { return claimed };

    let state = verified_state(inner, &**control, deadline).await;
    let (fenced, allowed): (Vec<_>, Vec<_>) =
        claimed.into_iter().partition(|one| match (saga_of(one), &state) {
            (None, _) => false,
            (Some(saga), Some(state)) => is_stale(state, saga, one.message.id),
            (Some(_), None) => true,
        });
    if fenced.is_empty() {
        return allowed;
    }

    let written = match state {
        Some(_) => cancel(inner, &fenced, deadline).await,
        None => postpone(inner, &fenced, UNVERIFIED, deadline).await,
    };
    if let Err(error) = written {
        tracing::warn!(%error, "messages of sagas could not be set aside; they are checked again with their next claim");
    }

    // The caller gets fewer than it asked for, although more may be due.
    inner.signals.notify_due(fenced.into_iter().map(|one| one.message.target), None);
    allowed
}

fn saga_of(claimed: &Claimed) -> Option<SagaId> {
    Some(claimed.message.extras.as_ref()?.saga.as_ref()?.origin.id)
}

/// The workers withhold the messages of stuck sagas, too, but their state may not show the loss yet.
fn is_stale(state: &State, saga: SagaId, message: MessageId) -> bool {
    let has_lost_writes = state.database.rewound_at.is_some();
    state.is_stale_saga_message(saga, message)
        || (has_lost_writes && state.withholds_saga_message(saga, message))
}

/// The current control state, if the database has its marker.
async fn verified_state(inner: &Inner, control: &dyn ControlReader, deadline: Instant) -> Option<State> {
    let state = control.read(deadline.min(inner.ports.clock.instant() + READ_TIMEOUT)).await;
    let state =
        state.inspect_err(|error| tracing::debug!(%error, "messages of sagas wait for a quorum")).ok()?;
    let Some(marker) = state.database.marker else { return Some(state) };

    let status = markers::find(&inner.work, marker, deadline).await;
    let status = status
        .inspect_err(|error| tracing::debug!(%error, "messages of sagas wait for the database"))
        .ok()?;
    (status == MarkerStatus::Present).then_some(state)
}

/// Ends the claims without using up a retry.
async fn postpone(
    inner: &Inner,
    claimed: &[Claimed],
    reason: &str,
    deadline: Instant,
) -> Result<(), StoreError> {
    let at = inner.ports.clock.now().plus(RETRY_DELAY);
    let settlement = |one: &Claimed| Settlement {
        error: Some(reason.into()),
        ..Settlement::without_attempt(one.claim.clone(), SettleOutcome::RetryAt { at, counted: false })
    };
    settle::settle(inner, &claimed.iter().map(settlement).collect::<Vec<_>>(), deadline).await.map(drop)
}

async fn cancel(inner: &Inner, claimed: &[Claimed], deadline: Instant) -> Result<(), StoreError> {
    // A claimed message cannot be cancelled.
    postpone(inner, claimed, STALE, deadline).await?;
    for one in claimed {
        commands::execute(inner, Command::Cancel, one.message.id, deadline).await?;
    }
    Ok(())
}
