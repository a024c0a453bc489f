//! Commands about sagas. This module finds the saga and stores the result; the saga itself decides what a
//! command does.

use std::sync::Arc;
use std::time::Duration;

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::transactions::check_note;
use super::{Refusal, SagaCommand, State};
use crate::delivery::{SettleOutcome, Settlement};
use crate::formats::Formats;
use crate::id::{MessageId, SagaId};
use crate::port::Claimed;
use crate::saga::{Definition, Limits, Refused, Saga};

const WITHHELD_ERROR: &str =
    "a restore, a recovery or a loss of writes has stopped its saga; it may have been delivered before";
const ABORTED_ERROR: &str = "its saga was aborted";

impl State {
    /// Whether a saga has sent this message before a restore stopped it. The lost part may have undone the
    /// saga, so the message must not be delivered. A state that lags never says so of a later message.
    #[must_use]
    pub fn withholds_saga_message(&self, id: SagaId, message: MessageId) -> bool {
        let saga = self.sagas.open().get(&id);

        // The store may be newer than the control state, and have messages that the saga does not know.
        let is_current = saga.is_some_and(|saga| saga.current.message == message);
        let is_older = self.restored_sagas.get(&id).is_some_and(|resumed_at| message.time() < *resumed_at);

        (is_older && !is_current) || saga.is_some_and(|saga| saga.withholds(message))
    }

    /// The settlement that ends a claimed message in place of an attempt, if [its saga withholds
    /// it](Self::withholds_saga_message), or only waits to cancel it.
    #[must_use]
    pub fn settlement_if_withheld(&self, claimed: &Claimed) -> Option<Settlement> {
        let (saga, message) = (claimed.message.saga()?.origin.id, claimed.message.id);

        // The leader can cancel only between two attempts, and a short backoff leaves it no time for that.
        let error = if self.withholds_saga_message(saga, message) {
            WITHHELD_ERROR
        } else if self.sagas.by_message().get(&message)?.is_aborting() {
            ABORTED_ERROR
        } else {
            return None;
        };

        Some(Settlement {
            error: Some(error.into()),
            ..Settlement::without_attempt(claimed.claim.clone(), SettleOutcome::Expired)
        })
    }
}

/// Notes that deliveries begin again after a restore or a recovery.
pub(super) fn record_restored(state: &mut State) {
    if state.formats >= Formats::V0_4 {
        state.restored_at = Some(state.clock);

        let sagas = state.sagas.open().values().chain(state.sagas.ended().values());
        state.restored_sagas =
            sagas.filter(|saga| saga.was_restored).map(|saga| (saga.id, state.clock)).collect();
    }
}

pub(super) fn apply(state: &mut State, command: &SagaCommand) -> Result<CachedReply, Refusal> {
    // The text of a refusal is a part of the state, and older versions name these formats first.
    check_formats(state, Formats::V0_3)?;
    check_formats(state, command.required_formats())?;

    let (now, formats) = (state.clock, state.formats);
    match command {
        SagaCommand::Start { id, definition, limits } => start(state, *id, definition, *limits),
        SagaCommand::Advance { id, message, report } => {
            let advanced = update(state, *id, |saga| {
                saga.advance(*message, report.clone(), now).then_some(()).ok_or(Refused::OtherMove)
            });
            Ok(CachedReply::Changed(advanced.is_ok().into()))
        }
        SagaCommand::Signal { id, signal } => update(state, *id, |saga| saga.signal(signal.clone(), now)),
        SagaCommand::TimeOutWaits { ids } => {
            Ok(CachedReply::Changed(ids.iter().map(|id| u32::from(time_out_if_due(state, *id))).sum()))
        }
        SagaCommand::ExpireWait { id, step } => update(state, *id, |saga| saga.time_out(*step, now)),
        SagaCommand::RefuseAbort { id, message } => {
            let refused = update(state, *id, |saga| {
                saga.refuse_abort(*message).then_some(()).ok_or(Refused::OtherMove)
            });
            Ok(CachedReply::Changed(refused.is_ok().into()))
        }
        SagaCommand::Abort { id } => update(state, *id, |saga| saga.abort_under(formats, now)),
        SagaCommand::RequestAbort { id } => update(state, *id, |saga| saga.request_abort(now)),
        SagaCommand::Retry { id, message } => update(state, *id, |saga| saga.retry(*message, now)),
        SagaCommand::Resolve { id, message, resolution } => {
            check_note(&resolution.note)?;
            update(state, *id, |saga| saga.resolve(*message, resolution.clone(), now))
        }
        SagaCommand::Forget { ids } => {
            Ok(CachedReply::Changed(ids.iter().map(|id| u32::from(state.sagas.evict(*id, now))).sum()))
        }
        SagaCommand::MarkRestored => {
            state.sagas.mark_restored(now);
            record_restored(state);
            Ok(CachedReply::Done)
        }
        SagaCommand::Erase { id, at } => {
            if let Some(saga) = state.sagas.ended().get(id) {
                let mut saga = Saga::clone(saga);
                saga.erase(*at);
                state.sagas.put(saga);
            }
            Ok(CachedReply::Done)
        }
    }
}

fn start(
    state: &mut State,
    id: SagaId,
    definition: &Arc<Definition>,
    limits: Limits,
) -> Result<CachedReply, Refusal> {
    let sagas = &state.sagas;
    let idempotency_key = definition.idempotency_key.as_ref();
    let repeated = idempotency_key.and_then(|(key, _)| sagas.get_by_idempotency_key(&definition.owner, key));
    if let Some(first) = repeated.or_else(|| sagas.get(id)) {
        let is_repeat = first.definition.idempotency_key == definition.idempotency_key;
        return if is_repeat { Ok(CachedReply::Saga(first.id)) } else { Err(Refused::KeyReused.into()) };
    }
    if let Some(error) = definition.check().into_iter().next() {
        return Err(invalid(error));
    }

    let mut saga = Saga::start(id, Arc::clone(definition), state.clock);
    let key = definition.sender().zip(definition.key.as_deref());
    if let Some(previous) = key.and_then(|(sender, key)| sagas.newest_with_key(sender, key)) {
        if previous.holds_key() {
            return Err(Refused::key_held_by(previous).into());
        }
        // This time orders the sagas of a key, and the clock stands still while a leader's is behind.
        saga.created_at = saga.created_at.max(previous.created_at.plus(Duration::from_millis(1)));
    }

    if !sagas.has_room_for(&saga, state.limit_owner(&definition.owner), limits) {
        return Err(Refused::TooMany.into());
    }
    state.sagas.put(saga);
    Ok(CachedReply::Saga(id))
}

/// Returns whether the saga's wait has timed out now.
fn time_out_if_due(state: &mut State, id: SagaId) -> bool {
    let now = state.clock;
    let is_due = state.sagas.get(id).and_then(|saga| saga.waits_until()).is_some_and(|end| end <= now);
    is_due && update(state, id, |saga| saga.time_out(saga.current.step, now)).is_ok()
}

/// Changes one saga. A refused command changes nothing.
fn update(
    state: &mut State,
    id: SagaId,
    change: impl FnOnce(&mut Saga) -> Result<(), Refused>,
) -> Result<CachedReply, Refusal> {
    let mut saga = Saga::clone(state.sagas.get(id).ok_or(Refused::Missing)?);
    change(&mut saga)?;
    state.sagas.put(saga);
    Ok(CachedReply::Saga(id))
}

#[cfg(test)]
mod tests;
