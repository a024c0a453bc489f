//! `POST /services/{name}/test`: one message, delivered while the caller waits.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use hub_core::control;
use hub_core::error::code;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{AttemptOutcome, Draft, MessageInput, NewMessage, Record, Status};
use hub_core::port::{AcceptMode, CancelOutcome, Consistency};
use hub_core::registry::{PauseCause, Service};
use hub_core::time::Timestamp;
use hub_types::message::AttemptView;
use hub_types::service::TestView;

use super::command::authorized_service;
use crate::extract::Params;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::circuit_breaker::ejected_instances;
use crate::v1::control::{ChangeRequest, no_service};
use crate::v1::message::service_blocker;

/// The type of test messages. Senders may use it, too: the hub recognises its tests by their ids.
const TEST_TYPE: &str = "hub.test";

/// How long to wait for an attempt after the service's own timeout.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

/// How often to check the message during the delivery. Only this call polls.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Send a test message
///
/// Sends a message of type `hub.test`, without retries, and shows its attempt. It is delivered like any other
/// message. A failed test leaves no dead letter, and no answer to it holds back other messages. If the
/// circuit breaker is open, all instances asked for a pause, or an answer 410 has paused the service, the
/// message is still sent, but not stored. Nothing is sent while an operator has paused the service.
#[utoipa::path(
    post,
    path = "/api/v1/services/{name}/test",
    operation_id = "testService",
    tag = "services",
    params(("name" = String, Path, description = "The service's name.")),
    responses((status = 200, description = "The result of the test.", body = TestView)),
)]
pub(super) async fn test(
    State(hub): State<Arc<Hub>>,
    Extension(trace): Extension<Trace>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<TestView>, Problem> {
    let name = authorized_service(&change, &name)?;
    change.require_path_only(&hub, params, body).await?;
    let deadline = hub.deadline();
    let service = hub.target(&name, deadline).await?.ok_or_else(|| no_service(&name))?;
    if !service.is_pushed() {
        let detail = format!(
            "{name} has the mode `{}`, so there is no instance to test",
            service.delivery.mode.into_str()
        );
        return Err(Problem::new(code::WRONG_MODE, detail));
    }
    let sender = change.caller.0.service.clone().unwrap_or_else(|| name.clone());
    let message = test_message(&hub, sender, &service, &trace)?;
    let id = message.id;
    if let Some(reason) = blocker(&name, &hub.view.current(), hub.clock.now()) {
        return Ok(Json(TestView {
            message_id: id.to_string(),
            status: Status::Cancelled.to_string(),
            attempt: None,
            error: Some(reason),
        }));
    }
    let is_held_back = service.paused || hub.breakers.retry_at(&name).is_some();
    if is_held_back || ejected_instances(&hub, &name).await.whole.is_some() {
        return Ok(Json(deliver_now(&hub, &service, &message).await));
    }
    let accepted = hub.accept(vec![message], AcceptMode::Each, deadline).await?;
    if let Some(Err(refusal)) = accepted.into_iter().next() {
        return Err(refusal.into());
    }
    let mut record = wait_until_settled(&hub, id, attempt_timeout(&service)).await?;
    let deadline = hub.deadline();
    // As a dead letter it would only repeat this answer.
    if record.status == Status::DeadLetter {
        let _tidy = hub.store_call(deadline, hub.store.discard(id, deadline)).await;
    } else if is_waiting(&record)
        && let Ok(CancelOutcome::Cancelled { .. }) =
            hub.store_call(deadline, hub.store.cancel(id, deadline)).await
    {
        record.status = Status::Cancelled;
    }
    Ok(Json(view(&hub, &record, &name)))
}

fn attempt_timeout(service: &Service) -> Duration {
    Duration::from_millis(service.delivery.timeout_ms.into()) + TIMEOUT_MARGIN
}

fn test_message(
    hub: &Hub,
    sender: ServiceName,
    service: &Service,
    trace: &Trace,
) -> Result<NewMessage, Problem> {
    let now = hub.clock.now();
    let draft = Draft::from(MessageInput {
        target_service: Some(service.name.to_string()),
        message_type: Some(TEST_TYPE.to_owned()),
        content: Some(r#"{"test":true}"#.into()),
        ttl_seconds: i64::try_from(attempt_timeout(service).as_secs()).ok(),
        max_retries: Some(0),
        priority: Some(9),
        ..MessageInput::default()
    });
    let options = hub.options.get();
    let entry = (hub.ids.message_id(now).for_test(), now, options.max_age);
    let message = draft.check(&options.limits, entry, Some(&sender)).map_err(Problem::fields)?;
    Ok(NewMessage { traceparent: trace.parent.clone(), ..message })
}

/// Whether the message would be tried again.
const fn is_waiting(record: &Record) -> bool {
    matches!(record.status, Status::Pending | Status::Retrying)
}

/// The message once its attempt has ended, or after the time limit.
async fn wait_until_settled(hub: &Hub, id: MessageId, timeout: Duration) -> Result<Record, Problem> {
    let until = hub.clock.instant() + timeout;
    loop {
        let deadline = hub.deadline();
        let found = hub.store_call(deadline, hub.store.get(id, Consistency::Linearizable, deadline)).await;
        match found {
            Ok(Some(record)) if record.status.is_final() || record.status == Status::DeadLetter => {
                return Ok(record);
            }
            // The target is gone, or this node could not call it.
            Ok(Some(record)) if is_waiting(&record) && !record.attempts.is_empty() => return Ok(record),
            Ok(Some(record)) if hub.clock.instant() >= until => return Ok(record),
            Ok(None) => return Err(Problem::new(code::NO_MESSAGE, "the test message is gone")),
            Err(error) if hub.clock.instant() >= until => return Err(read_problem(error)),
            Ok(_) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Why not even a test may go to the service, as a sentence.
fn blocker(name: &ServiceName, state: &control::State, now: Timestamp) -> Option<String> {
    let found = service_blocker(name, state, now)?;
    // Nobody asked for the pause after a response 410, and a test shows whether the service is back.
    let service = state.services.get(name);
    let pause = service.and_then(|service| service.pause.as_ref());
    let may_try = pause.is_some_and(|pause| pause.cause == PauseCause::Gone)
        && service.is_some_and(|service| service.deliverable().next().is_some())
        && state.restore_hold.is_none();
    (!may_try).then_some(found.explanation)
}

/// Delivers the message despite what holds back the service's other messages.
async fn deliver_now(hub: &Hub, service: &Service, message: &NewMessage) -> TestView {
    let tried = hub.direct.deliver(service, &message.to_message()).await;
    let arrived = tried.as_ref().is_some_and(|tried| tried.attempt.outcome == AttemptOutcome::Delivered);
    let status = if arrived { Status::Delivered } else { Status::DeadLetter };
    TestView {
        message_id: message.id.to_string(),
        status: status.to_string(),
        attempt: tried.as_ref().map(|tried| AttemptView::from(&tried.attempt)),
        error: tried.and_then(|tried| tried.error).map(|error| error.to_string()),
    }
}

fn view(hub: &Hub, record: &Record, service: &ServiceName) -> TestView {
    let attempt = record.attempts.last().map(AttemptView::from);
    let reason = || {
        let found = blocker(service, &hub.view.current(), hub.clock.now());
        found.unwrap_or_else(|| "no attempt was made in time".to_owned())
    };
    let error = match (&record.error_message, &attempt) {
        (Some(error), _) => Some(error.to_string()),
        (None, None) => Some(reason()),
        (None, Some(_)) => None,
    };
    TestView { message_id: record.message.id.to_string(), status: record.status.to_string(), attempt, error }
}

#[cfg(test)]
mod tests {
    use hub_core::control::{Command, Gone};
    use hub_core::registry::CheckKind;

    use super::*;
    use crate::v1::tests::{STOCK_URL, at, with_stock};

    #[test]
    fn only_a_pause_that_somebody_asked_for_stops_a_test() {
        let name: ServiceName = "stock".parse().unwrap();
        let hindrance = |commands: Vec<(i64, Command)>| {
            let state = with_stock(CheckKind::None, commands);
            (state.services[&name].paused, blocker(&name, &state, at(9)))
        };
        assert_eq!(hindrance(vec![]), (false, None));
        let service = name.clone();
        let instance = "a".parse().unwrap();
        let gone = Command::Gone(Gone { service, instance, url: STOCK_URL.into(), as_of: at(0) });
        assert_eq!(hindrance(vec![(1, gone.clone())]), (true, None));
        let pause = Command::SetPaused { service: name.clone(), paused: true };
        let reason = Some("deliveries to stock are paused".to_owned());
        assert_eq!(hindrance(vec![(1, gone), (2, pause)]), (true, reason));
    }
}
