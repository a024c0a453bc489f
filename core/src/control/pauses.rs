//! Commands that pause deliveries to a service, or resume them.

use std::sync::Arc;

use super::requests::CachedReply;
use super::services::{find, invalid, put, service_reply};
use super::{Gone, Refusal, State, recovery};
use crate::breaker::is_valid_comment;
use crate::error::FieldError;
use crate::id::{MessageId, ServiceName};
use crate::registry::{Pause, PauseCause, Service};

pub(super) fn set_paused(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    paused: bool,
) -> Result<CachedReply, Refusal> {
    let old = find(state, name)?;
    // Keep who asked for the pause. A pause because of an answer 410 loses its cause, so that the service
    // cannot end it by registering again.
    let kept = old.pause.clone().filter(|pause| paused && pause.cause == PauseCause::Asked);
    put(state, index, &old, Service { paused, pause: kept, ..(*old).clone() });
    if old.paused && !paused {
        recovery::recover(state, name);
    }
    Ok(service_reply(name.clone(), false, None))
}

pub(super) fn pause(
    state: &mut State,
    index: u64,
    name: &ServiceName,
    by: &Arc<str>,
    comment: Option<&Arc<str>>,
) -> Result<CachedReply, Refusal> {
    for (field, text) in [("/by", Some(by)), ("/comment", comment)] {
        if text.is_some_and(|text| !is_valid_comment(text)) {
            return Err(invalid(FieldError::invalid(
                field,
                "must be 1 to 200 bytes without control characters",
            )));
        }
    }
    let old = find(state, name)?;
    let since = old.pause.as_ref().map_or(state.clock, |pause| pause.since);
    let pause = Pause { cause: PauseCause::Asked, by: by.clone(), comment: comment.cloned(), since };
    put(state, index, &old, Service { paused: true, pause: Some(pause), ..(*old).clone() });
    Ok(service_reply(name.clone(), false, None))
}

/// `Gone`: only if the service has not changed since the instance was called. If it has, the answer to the
/// next delivery decides.
pub(super) fn pause_gone(
    state: &mut State,
    index: u64,
    gone: &Gone,
    message: Option<MessageId>,
) -> CachedReply {
    let Some(old) = state.services.get(&gone.service).cloned() else { return CachedReply::Changed(0) };
    let is_there = old.instances.get(&gone.instance).is_some_and(|instance| instance.url == gone.url);
    if old.paused || !is_there || old.updated_at != gone.as_of {
        return CachedReply::Changed(0);
    }
    let by = gone.instance.as_str().into();
    let comment = message.map(|id| format!("message {id}").into());
    let pause = Pause { cause: PauseCause::Gone, by, comment, since: state.clock };
    put(state, index, &old, Service { paused: true, pause: Some(pause), ..(*old).clone() });
    CachedReply::Changed(1)
}

/// `Register`: resumes a service that was paused because it was gone.
pub(super) fn resume_if_gone(service: &mut Service) {
    if service.pause.as_ref().is_some_and(|pause| pause.cause == PauseCause::Gone) {
        (service.paused, service.pause) = (false, None);
    }
}
