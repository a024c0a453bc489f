//! `POST /sagas`.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::LOCATION;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{Command, Refusal, SagaCommand};
use hub_core::id::{SagaId, ServiceName};
use hub_core::message::Priority;
use hub_core::saga::{MAX_DEFINITION_BYTES, RETENTION, Refused};
use hub_types::saga::{SagaInput, SagaView};

use super::input::{admit, parse};
use super::lookup::FoundSaga;
use crate::extract::{
    Caller, HalfClose, Params, fingerprint, idempotency_key, read_body, reject_preconditions, tenant_of,
    without_tenants,
};
use crate::hub::Hub;
use crate::load::ShedClass;
use crate::long_poll::{LongPoll, MAX_WAIT_SECONDS};
use crate::prefix::PREFIX;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::admission::{Admission, check_rate_limits, mark_replayed, require_same_tenant};
use crate::v1::control::submit;
use crate::v1::request_hash::RequestHash;
use crate::v1::transaction_lookup::SCOPES;

/// Start a saga
///
/// The hub sends the actions one after the other. If one fails before the pivot, it sends the compensations
/// in reverse order. The token also needs `messages:send` or `messages:admin`, and each action counts under
/// the rate limits. With an `Idempotency-Key`, the request can be repeated safely: the same key and body
/// refer to the same saga, for at least 7 days after its end. A step with `wait` also needs a signal.
#[utoipa::path(
    post,
    path = "/api/v1/sagas",
    operation_id = "startSaga",
    tag = "sagas",
    params(
        ("wait" = Option<u32>, Query, description = "Seconds to wait until the saga has ended, or is stuck.", minimum = 0, maximum = 60),
        ("Hub-Correlation-Id" = Option<String>, Header, description = "Percent-encoded. Becomes `metadata.correlation_id` of each message that has none."),
        ("Idempotency-Key" = Option<String>, Header, description = "Up to 255 characters, quoted or not."),
    ),
    request_body = SagaInput,
    responses(
        (status = 202, description = "The saga is on stable storage, and has not ended.", body = SagaView, headers(
            ("Location" = String, description = "Path of the saga."),
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had started it."),
        )),
        (status = 200, description = "It has ended: `completed` or `compensated`.", body = SagaView, headers(
            ("Location" = String, description = "Path of the saga."),
            ("Idempotent-Replayed" = Option<String>, description = "As with 202."),
        )),
    ),
)]
pub(super) async fn start(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Extension(trace): Extension<Trace>,
    half_close: HalfClose,
    mut params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    caller.require_any(&SCOPES)?;
    caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    let wait = params.number("wait", 0, MAX_WAIT_SECONDS).unwrap_or(0);
    params.finish()?;
    reject_preconditions(&headers)?;
    let key = idempotency_key(&headers)?;
    let body = read_body(&hub, &headers, body, MAX_DEFINITION_BYTES, false).await?;
    let input = parse(&body.bytes)?;
    let hashed = without_tenants(&body.bytes);
    let tenant = key.as_ref().and_then(|_| tenant_of(&body.bytes));
    let key = key.map(|key| (Arc::from(key), RequestHash::new(&hashed, fingerprint).to_store()));
    hub.shed(ShedClass::of(Priority::default()))?;
    let long_poll = LongPoll::begin(&hub, &caller, half_close, wait)?;

    // Look for a repeat first: a service may have left the registry since the first request. The state
    // machine recognises a key that another request uses from now on, but perhaps only for a minute.
    let deadline = hub.deadline().min(hub.clock.instant() + RETENTION / 2);
    if let Some((name, _)) = &key
        && let Some(first) = FoundSaga::by_idempotency_key(&hub, &caller.0.subject, name, deadline).await?
    {
        let same_bodies = equivalent_bodies(&hashed, caller.0.service.as_ref());
        let first_key = first.saga.definition.idempotency_key.as_ref();
        if !same_bodies.iter().any(|body| RequestHash::new(body, fingerprint).matches(first_key)) {
            return Err(Refused::KeyReused.into());
        }
        require_same_tenant(tenant.as_deref(), tenant_of_saga(&first))?;
        drop(body);
        return respond(&hub, &caller, first, true, long_poll).await;
    }

    let admission = Admission::immediate(&hub, &caller, &trace);
    let definition = Arc::new(admit(input, &admission, key).await.map_err(|mut problem| {
        admission.attribute(&mut problem, &String::from_utf8_lossy(&body.bytes));
        problem
    })?);
    drop(body);

    let newest = match definition.sender().zip(definition.key.as_deref()) {
        Some((sender, key)) => FoundSaga::newest_with_key(&hub, sender, key, deadline).await?,
        None => None,
    };
    let holder = newest.map(|newest| newest.saga).filter(|saga| saga.holds_key());
    let equal_holder =
        holder.as_ref().filter(|holder| definition.repeats(&holder.definition)).map(|holder| holder.id);

    // As above, the state machine knows the holder of a key only until a minute after its end.
    if let Some(holder) = holder.filter(|holder| holder.ended_at().is_some()) {
        return Err(Problem::from(Refused::key_held_by(&holder)).saga_equal(equal_holder.is_some()));
    }

    let actions = definition.steps.iter().filter_map(|step| step.action.as_ref());
    let targets: Vec<_> = actions.map(|action| &action.target).collect();
    let rate_limits = check_rate_limits(&hub, &caller, targets.into_iter(), true).await?;
    let id = SagaId(hub.ids.message_id(hub.clock.now()).0);
    let command = Command::Saga(SagaCommand::Start { id, definition, limits: hub.options.get().saga_limits });
    let found = match submit(&hub, hub.ids.request_id(), command, deadline).await? {
        Err(Refusal::Saga(refused @ Refused::KeyHeld { holder, .. })) => {
            return Err(Problem::from(refused).saga_equal(equal_holder == Some(holder)));
        }
        changed => FoundSaga::from_change(changed?)?,
    };
    let is_repeat = found.saga.id != id;
    require_same_tenant(tenant.as_deref(), tenant_of_saga(&found))?;
    rate_limits.add_headers(respond(&hub, &caller, found, is_repeat, long_poll).await)
}

fn tenant_of_saga(found: &FoundSaga) -> Option<&str> {
    found.saga.definition.templates().find_map(|template| template.tenant.as_deref())
}

/// The body with and without the default sender as its first field. The SDKs name it in a direct call, but
/// not in their outbox.
fn equivalent_bodies(body: &[u8], default_sender: Option<&ServiceName>) -> Vec<Vec<u8>> {
    let Some((sender, fields)) = default_sender.zip(body.strip_prefix(b"{")) else {
        return vec![body.to_vec()];
    };

    let sender = format!(r#""sender_service":"{sender}","#).into_bytes();
    let others = fields.strip_prefix(&*sender).unwrap_or(fields);
    vec![[b"{", others].concat(), [b"{", &*sender, others].concat()]
}

async fn respond(
    hub: &Hub,
    caller: &Caller,
    mut found: FoundSaga,
    is_repeat: bool,
    long_poll: LongPoll<'_>,
) -> Result<Response, Problem> {
    found.wait(hub, &long_poll).await;
    let status = if found.saga.ended_at().is_some() { StatusCode::OK } else { StatusCode::ACCEPTED };
    let mut response = found.respond(hub, caller, status).await?;
    if let Ok(location) = HeaderValue::from_str(&format!("{PREFIX}/sagas/{}", found.saga.id)) {
        response.headers_mut().insert(LOCATION, location);
    }
    if is_repeat {
        mark_replayed(&mut response);
    }
    Ok(long_poll.finish(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeat_may_add_or_leave_out_only_the_default_sender() {
        let shop = "shop".parse().unwrap();
        let same = [r#"{"steps":[]}"#, r#"{"sender_service":"shop","steps":[]}"#].map(Vec::from);

        for body in &same {
            assert_eq!(equivalent_bodies(body, Some(&shop)), same);
        }
        let other_sender = equivalent_bodies(br#"{"sender_service":"mail","steps":[]}"#, Some(&shop));
        assert!(other_sender.iter().all(|body| !same.contains(body)));
    }
}
