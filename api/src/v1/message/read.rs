//! Showing and cancelling messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control;
use hub_core::error::code;
use hub_core::id::{MessageId, NodeId};
use hub_core::job::Action;
use hub_core::message::{HoldKind, Record, Status};
use hub_core::port::{CancelOutcome, Consistency, StoreError, is_cacheable};
use hub_core::time::Timestamp;
use hub_types::command;
use hub_types::message::{CancelledView, MessagePage, MessageStatus, MessageView, WaitingFor};
use uuid::Uuid;

use super::filter::{READERS, list_query};
use super::search::{FoundMessages, Narrowing, search};
use super::view::{message_response, search_response};
use super::waiting::{HeldBy, explain_expiry, joined_transaction, service_blocker, waiting_for};
use crate::extract::{Caller, HalfClose, Params, message_id};
use crate::hub::Hub;
use crate::long_poll::{LongPoll, MAX_WAIT_SECONDS};
use crate::parameters::ConsistencyParam;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::circuit_breaker::ejected_instances;
use crate::v1::control::ChangeRequest;
use crate::v1::held_back_tenants::HeldBackTenants;
use crate::v1::limited_by::describe_limit;
use crate::v1::target_reason::load_failed_attempts;
use hub_types::stats::LimitedBy;

/// How long a message in a final state stays in the shared cache.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// A message that has been due for longer than this must be held back by something.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// Finds a message that the caller may see. For all other callers it does not exist.
pub(crate) async fn find(
    hub: &Hub,
    caller: &Caller,
    id: MessageId,
    consistency: Consistency,
    deadline: Instant,
) -> Result<Record, Problem> {
    let found =
        hub.store_call(deadline, hub.store.get(id, consistency, deadline)).await.map_err(read_problem)?;
    require_visible(caller, found)
}

/// The problem for a message that does not exist, or that the caller may not see.
pub(crate) fn require_visible(caller: &Caller, found: Option<Record>) -> Result<Record, Problem> {
    found.filter(|record| caller.can_see(&record.message)).ok_or_else(no_message)
}

/// Requires the right to do this to a message: as an operator, as its sender, or for its target.
pub(crate) async fn authorize_change(
    hub: &Hub,
    change: &ChangeRequest,
    action: Action,
    id: &str,
    params: Params,
    body: Body,
) -> Result<MessageId, Problem> {
    let caller = &change.caller;
    if !caller.repairs_any(action) {
        caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    }
    change.require_path_only(hub, params, body).await?;
    let id = message_id(id)?;
    if !caller.0.has_scope(Scope::MessagesAdmin) {
        let record = find(hub, caller, id, Consistency::Linearizable, hub.deadline()).await?;
        if !caller.may_repair(action, &record) && !caller.0.may_send_as(&record.message.sender) {
            if caller.0.manages(&record.message.target) {
                let detail = "a manager cannot cancel a held message, or the step of a saga: that needs the scope messages:admin";
                return Err(Problem::new(code::SCOPE, detail).required_scope(Scope::MessagesAdmin));
            }
            if caller.0.manages(&record.message.sender) {
                let target = &record.message.target;
                let detail = format!("the message is for {target}, so only its manager can do this");
                return Err(Problem::new(code::SCOPE, detail).required_scope(Scope::MessagesAdmin));
            }
            caller.require(Scope::MessagesSend)?;
            caller.require_sender(&record.message.sender)?;
        }
    }
    Ok(id)
}

/// Whether the caller sent this message, which it may change. Only administrators may change those of others.
async fn is_sender(hub: &Hub, caller: &Caller, id: MessageId) -> bool {
    if !caller.0.has_scope(Scope::MessagesAdmin) && !caller.is_manager() {
        return true;
    }
    let found = find(hub, caller, id, Consistency::Linearizable, hub.deadline()).await;
    found.is_ok_and(|record| caller.0.is_service(&record.message.sender))
}

/// Runs a change of a message. The audit log records it, unless the sender itself makes it.
pub(super) async fn audited_unless_sender<T>(
    hub: &Hub,
    change: &ChangeRequest,
    action: &'static str,
    (id, is_own): (MessageId, bool),
    work: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    if change.is_routine(is_own) {
        return work.await;
    }
    let done = change.audited(hub, action, id, work).await?;
    change.log_change();
    Ok(done)
}

pub(crate) fn no_message() -> Problem {
    Problem::new(code::NO_MESSAGE, "no message with this id exists, or it is not yours to see")
}

/// Show a message
///
/// Includes its attempts. Every node shows a message by its id as soon as the sender has the answer.
#[utoipa::path(
    get,
    path = "/api/v1/messages/{id}",
    operation_id = "getMessage",
    tag = "messages",
    params(
        ("id" = String, Path, description = "The message's id.", format = "uuid"),
        ("wait" = Option<u32>, Query, description = "Seconds to wait until the message has ended, or is a dead letter.", minimum = 0, maximum = 60),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The message.", body = MessageView)),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(id): Path<String>,
    half_close: HalfClose,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.reach(&READERS)?;
    let consistency = params.consistency();
    let wait = params.number("wait", 0, MAX_WAIT_SECONDS).unwrap_or(0);
    params.finish()?;
    let id = message_id(&id)?;
    // Messages in the cache are final, so even a fresh read of the store would return the same.
    if let Ok(Some(record)) = hub.cache.get_finished(id).await {
        let record = require_visible(&caller, Some(record))?;
        return message_response(&caller, &hub.view.current(), &record, None, None, consistency);
    }
    let record = find(&hub, &caller, id, consistency, hub.deadline()).await?;
    if wait == 0 || !record.status.is_open() {
        return show(&hub, &caller, record, consistency).await;
    }
    drop(record);
    let long_poll = LongPoll::begin(&hub, &caller, half_close, wait)?;
    // An end that this node has seen needs no read barrier.
    let fresh = if wait_for_end(&hub, id, &long_poll).await { Consistency::Stale } else { consistency };
    let record = find(&hub, &caller, id, fresh, hub.deadline()).await?;
    Ok(long_poll.finish(show(&hub, &caller, record, fresh).await?))
}

/// Waits until the message has ended or is a dead letter, and returns `false` if the wait is over first.
pub(super) async fn wait_for_end(hub: &Hub, id: MessageId, long_poll: &LongPoll<'_>) -> bool {
    let has_ended = tokio::select! {
        () = hub.watcher.ended(id) => true,
        () = long_poll.over() => false,
    };
    hub.metrics.waited(has_ended);
    has_ended
}

/// The response with a message, and with what it waits for.
pub(crate) async fn show(
    hub: &Hub,
    caller: &Caller,
    mut record: Record,
    consistency: Consistency,
) -> Result<Response, Problem> {
    // A node that lags may still have a content that is erased.
    if consistency == Consistency::Linearizable {
        cache_if_final(hub, &record).await;
    }

    let (held_back_by, waiting_for) = explain_wait(hub, &mut record).await?;
    message_response(caller, &hub.view.current(), &record, held_back_by, waiting_for, consistency)
}

/// What holds a message back, and what it waits for. Corrects the time of its next attempt accordingly.
pub(crate) async fn explain_wait(
    hub: &Hub,
    record: &mut Record,
) -> Result<(Option<&'static str>, Option<WaitingFor>), Problem> {
    let planned = record.retry_at.or(record.deliver_at);
    let held_back_by = held_back_by(hub, record).await;
    let state = hub.view.current();
    let now = hub.clock.now();
    let held_by = if record.status == Status::Held { held_by(hub, record, &state).await? } else { None };
    let mut waiting_for = waiting_for(record, held_by.as_ref(), planned, held_back_by, &state, now);
    if waiting_for.as_ref().is_some_and(|wait| matches!(&*wait.reason, "turn" | "consumer"))
        && let Some(wait) = tenant_wait(hub, record, &state).await.map_err(read_problem)?
    {
        waiting_for = Some(wait);
    }
    if let Some(wait) = waiting_for.as_mut().filter(|wait| wait.reason == "turn")
        && let Some(limit) = limited_by(hub, record, &state).await
    {
        wait.explanation = format!("it is due, but {}", limit.explanation);
        wait.action = Some(limit.action);
    }

    if let Some(wait) = &mut waiting_for {
        explain_expiry(record, wait);
    }
    clear_overdue_attempt_time(record, &state, now);
    Ok((held_back_by, waiting_for))
}

/// What holds a message; `None` if that ended meanwhile. Asks the store only if the control state does not
/// know.
async fn held_by(hub: &Hub, record: &Record, state: &control::State) -> Result<Option<HeldBy>, Problem> {
    if record.message.publication().is_some() {
        return Ok(Some(HeldBy::Hold(HoldKind::Backfill)));
    }

    let id = record.message.id;
    match joined_transaction(id, state) {
        Some(transaction) => Ok(Some(HeldBy::Joined(transaction))),
        None => Ok(read_hold(hub, id, hub.deadline()).await?.map(HeldBy::Hold)),
    }
}

/// Whose decision a held message waits for; `None` if it was made meanwhile. This never changes.
pub(super) async fn read_hold(
    hub: &Hub,
    id: MessageId,
    deadline: Instant,
) -> Result<Option<HoldKind>, Problem> {
    // Held messages are read in the order of their ids, so start right before this one.
    let before = MessageId(Uuid::from_u128(id.0.as_u128().saturating_sub(1)));
    let found = hub.transactions.held(Timestamp::MAX, Some(before), 1);
    let found = hub.store_call(deadline, found).await.map_err(read_problem)?;
    Ok(found.into_iter().find(|held| held.id == id).map(|held| held.hold))
}

/// Whether the target's breaker holds the message back. If so, the message is not tried before the breaker
/// allows a call, even if it is due.
fn apply_breaker_delay(hub: &Hub, record: &mut Record) -> bool {
    let waits = is_queued(record);
    let Some(at) = hub.breakers.retry_at(&record.message.target).filter(|_| waits) else { return false };
    delay_until(record, at);
    true
}

/// Whether the message waits for its next attempt, and not for an earlier message with its ordering key.
fn is_queued(record: &Record) -> bool {
    matches!(record.status, Status::Pending | Status::Retrying) && !record.is_behind()
}

fn delay_until(record: &mut Record, at: Timestamp) {
    let own = record.retry_at.or(record.deliver_at);
    record.retry_at = Some(own.map_or(at, |own| own.max(at)));
}

/// Removes the time of the next attempt if it has passed while something other than time holds the message
/// back, such as a pause.
fn clear_overdue_attempt_time(record: &mut Record, state: &control::State, now: Timestamp) {
    if record.retry_at.is_some_and(|at| at <= now)
        && service_blocker(&record.message.target, state, now).is_some()
    {
        record.retry_at = None;
    }
}

/// What holds back a waiting message, apart from its own schedule.
async fn held_back_by(hub: &Hub, record: &mut Record) -> Option<&'static str> {
    let waits = is_queued(record);
    if waits && hub.view.current().services.get(&record.message.target).is_some_and(|service| service.paused)
    {
        return Some("pause");
    }
    if apply_breaker_delay(hub, record) {
        return Some("circuit_breaker");
    }
    if !waits || !is_overdue(hub, record) {
        return None;
    }
    let rest = ejected_instances(hub, &record.message.target).await.whole?;
    delay_until(record, rest.until);
    Some(rest.cause.into_str())
}

/// Whether the message should have been sent by now. Only then are the other nodes asked about it.
fn is_overdue(hub: &Hub, record: &Record) -> bool {
    let due = record.retry_at.or(record.deliver_at).unwrap_or(record.message.created_at);
    due.plus(OVERDUE_AFTER) <= hub.clock.now()
}

/// The limit that a due message waits for, if it is known.
async fn limited_by(hub: &Hub, record: &Record, state: &control::State) -> Option<LimitedBy> {
    let target = &record.message.target;
    let bottleneck = if is_overdue(hub, record) {
        hub.cached_stats().await.bottlenecks.get(target).copied()
    } else {
        hub.stats.bottleneck(target)
    };
    Some(describe_limit(bottleneck?, state.services.get(target)?))
}

/// What a due message waits for if its tenant is paused or at its limit.
async fn tenant_wait(
    hub: &Hub,
    record: &Record,
    state: &control::State,
) -> Result<Option<WaitingFor>, StoreError> {
    let message = &record.message;
    let Some((tenant, service)) = message.tenant().zip(state.services.get(&message.target)) else {
        return Ok(None);
    };

    // Most messages are delivered before it is worth asking the other nodes.
    let stats =
        if service.is_pushed() && is_overdue(hub, record) { Some(hub.cached_stats().await) } else { None };
    let paused = stats.as_ref().map_or(&[][..], |stats| stats.paused_tenants(&service.name));
    Ok(HeldBackTenants::read(hub, service, paused).await?.explain(tenant))
}

/// Caches a final message, since clients often ask for it again. It is not cached for longer than the store
/// keeps it.
async fn cache_if_final(hub: &Hub, record: &Record) {
    let Some(ended) = record.processed_at.filter(|_| is_cacheable(record.status)) else { return };
    let left = ended.plus(hub.options.get().retention).since(hub.clock.now());
    if let Err(error) = hub.cache.put_finished(record, left.min(CACHE_TTL)).await {
        tracing::debug!(%error, "a message was not kept in the cache");
    }
}

/// List messages
///
/// Newest first, without attempts. Lists may lag slightly behind writes. A page may hold fewer than `limit`
/// messages although more follow: only a null `next_cursor` marks the end. If matches are rare, a call
/// searches for about a second, and `searched_to` says how far it has got.
#[utoipa::path(
    get,
    path = "/api/v1/messages",
    operation_id = "listMessages",
    tag = "messages",
    params(
        ("status" = Option<crate::enums::MessageStatus>, Query, description = "In this state."),
        ("target_service" = Option<String>, Query, description = "For this target."),
        ("sender_service" = Option<String>, Query, description = "From this sender."),
        ("message_type" = Option<String>, Query, description = "Of this type."),
        ("tenant" = Option<String>, Query, description = "Of this tenant."),
        ("correlation_id" = Option<String>, Query, description = "With this `metadata.correlation_id`."),
        ("ordering_key" = Option<String>, Query, description = "The open messages of this key, head first, even if that is a strict dead letter. Needs `target_service`, and allows other filters only with `history`."),
        ("history" = Option<bool>, Query, description = "With `ordering_key`: all stored messages of the key, newest first."),
        ("created_after" = Option<String>, Query, description = "Accepted at or after.", format = DateTime),
        ("created_before" = Option<String>, Query, description = "Accepted before.", format = DateTime),
        ("limit" = Option<u32>, Query, description = "1 to 500; default 50.", minimum = 1, maximum = 500),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
    ),
    responses((status = 200, description = "A page.", body = MessagePage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    let ordering_key = params.text("ordering_key");
    let history = params.flag("history");
    if history && ordering_key.is_none() {
        params.invalid("`history` needs `ordering_key`");
    }
    let query = list_query(&hub, params, &caller, "target_service", None).await?;
    let key = ordering_key.as_deref();
    let target = key.map(|key| query.key_target(key, history)).transpose()?;

    let mut found = match target.zip(key) {
        Some((target, key)) if !history => {
            let page = hub.consumer_queue.list_key(target, key, query.after, query.limit);
            let page = hub.store_call(hub.deadline(), page).await.map_err(read_problem)?;
            FoundMessages { page, searched_to: None }
        }
        _ => search(&hub, &query, key.map_or(Narrowing::None, Narrowing::OrderingKey)).await?,
    };
    load_failed_attempts(&hub, &mut found.page.items).await.map_err(read_problem)?;

    let state = hub.view.current();
    let now = hub.clock.now();
    for record in &mut found.page.items {
        apply_breaker_delay(&hub, record);
        clear_overdue_attempt_time(record, &state, now);
    }
    search_response(&caller, &state, &found)
}

/// Cancel a message
///
/// Possible only while no node has claimed it for delivery. A `held` message cannot be cancelled: its sender
/// or its transaction decides. `may_have_arrived: false` guarantees that the target never gets the message.
#[utoipa::path(
    delete,
    path = "/api/v1/messages/{id}",
    operation_id = "cancelMessage",
    tag = "messages",
    params(("id" = String, Path, description = "The message's id.", format = "uuid")),
    responses((status = 200, description = "Cancelled.", body = CancelledView)),
)]
pub(super) async fn cancel(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<CancelledView>, Problem> {
    let id = authorize_change(&hub, &change, Action::Cancel, &id, params, body).await?;
    let is_own = is_sender(&hub, &change.caller, id).await;
    let work = async {
        let deadline = hub.deadline();
        match hub.store_call(deadline, hub.store.cancel(id, deadline)).await? {
            CancelOutcome::Cancelled { may_have_arrived } => {
                let may_have_arrived = may_have_arrived || hub.view.current().may_have_lost_writes(id);
                Ok(Json(CancelledView { id, status: MessageStatus::Cancelled, may_have_arrived }))
            }
            CancelOutcome::Conflict(Status::Delivering) => Err(delivering_conflict(&hub, id, deadline).await),
            CancelOutcome::Conflict(status) => Err(conflict(id, status, "cancelled")),
            CancelOutcome::NotFound => Err(no_message()),
        }
    };
    audited_unless_sender(&hub, &change, "message.cancel", (id, is_own), work).await
}

/// The problem of a cancellation during an attempt. A consumer's lease may last for hours, so it says how to
/// end that.
async fn delivering_conflict(hub: &Hub, id: MessageId, deadline: Instant) -> Problem {
    let found = hub
        .store_call(deadline, hub.consumer_queue.statuses(&[id], Consistency::Linearizable, deadline))
        .await;
    match found.as_deref() {
        Ok([Some(summary)]) if summary.claim.is_some_and(|claim| claim.owner == NodeId::CONSUMER) => {
            let nack = command::messages_nack(id, summary.attempt);
            let detail = format!(
                "the message is delivering and cannot be cancelled: if its consumer is gone, first end the lease with `{nack} --delay 1m`"
            );
            Problem::new(code::MESSAGE_CONFLICT, detail)
                .message_id(id)
                .message_status(summary.status.into_str())
        }
        _ => conflict(id, Status::Delivering, "cancelled"),
    }
}

/// The problem for a message whose state does not allow the action.
pub(crate) fn conflict(id: MessageId, status: Status, what: &str) -> Problem {
    let detail = match status {
        status if status.into_str() == what => format!("the message is already {what}"),
        Status::DeadLetter => {
            format!("the message is a dead letter and cannot be {what}: replay or discard it")
        }
        status => format!("the message is {status} and cannot be {what}"),
    };
    Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id).message_status(status.into_str())
}
