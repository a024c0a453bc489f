//! Commands about sagas. This module finds the saga and stores the result; the saga itself decides what a command does.

use std::sync::Arc;

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::transactions::check_note;
use super::{Formats, Refusal, SagaCommand, State};
use crate::id::SagaId;
use crate::saga::{Definition, Refused, Saga};

pub(super) fn apply(state: &mut State, command: &SagaCommand) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_3)?;
    let now = state.clock;
    match command {
        SagaCommand::Start { id, definition } => start(state, *id, definition),
        SagaCommand::Advance { id, message, report } => {
            let advanced = update(state, *id, |saga| {
                saga.advance(*message, report.clone(), now).then_some(()).ok_or(Refused::OtherMove)
            });
            Ok(CachedReply::Changed(advanced.is_ok().into()))
        }
        SagaCommand::Abort { id } => update(state, *id, |saga| saga.abort(now)),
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
            Ok(CachedReply::Done)
        }
    }
}

fn start(state: &mut State, id: SagaId, definition: &Arc<Definition>) -> Result<CachedReply, Refusal> {
    let by_key = definition.key.as_ref().and_then(|(key, _)| state.sagas.get_by_key(&definition.owner, key));
    if let Some(first) = by_key.or_else(|| state.sagas.get(id)) {
        let is_repeat = first.definition.key == definition.key;
        return if is_repeat { Ok(CachedReply::Saga(first.id)) } else { Err(Refused::KeyReused.into()) };
    }
    if let Some(error) = definition.check().into_iter().next() {
        return Err(invalid(error));
    }
    let saga = Saga::start(id, Arc::clone(definition), state.clock);
    if !state.sagas.has_room_for(&saga) {
        return Err(Refused::TooMany.into());
    }
    state.sagas.put(saga);
    Ok(CachedReply::Saga(id))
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
