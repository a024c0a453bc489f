//! `GET /services/{name}/blocked-keys`.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::message::{BlockCause, BlockedKey};
use hub_core::time::Timestamp;
use hub_types::command;
use hub_types::service::{BlockedKeyList, BlockedKeyView};

use crate::extract::{Caller, Params, service_name};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

const MAX_KEYS: u32 = 100;

fn blocked_key_view(blocked: BlockedKey, now: Timestamp) -> BlockedKeyView {
    let BlockedKey { key, head, cause, attempt, blocked_for, until, waiting } = blocked;
    let action = match cause {
        BlockCause::DeadLetter => command::dead_letters_replay(head),
        BlockCause::Lease => command::messages_nack(head, attempt.unwrap_or_default()),
        BlockCause::Retry => command::messages_get(head),
        BlockCause::LateAck => command::messages_ack(head),
    };
    BlockedKeyView {
        ordering_key: key,
        head,
        cause: cause.into_str().into(),
        attempt,
        since: now.minus(blocked_for),
        until,
        waiting,
        action,
    }
}

/// List blocked ordering keys
///
/// A key is blocked if its head is a strict dead letter, or if a lease or retries have kept the next message
/// waiting for a minute.
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}/blocked-keys",
    operation_id = "listBlockedKeys",
    tag = "services",
    params(("name" = String, Path, description = "The service's name.")),
    responses((status = 200, description = "The blocked keys.", body = BlockedKeyList)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    params: Params,
) -> Result<Json<BlockedKeyList>, Problem> {
    let name = readable_target(&hub, &caller, &name)?;
    params.finish()?;

    let deadline = hub.deadline();
    let keys = hub
        .store_call(deadline, hub.consumer_queue.blocked_keys(&name, MAX_KEYS + 1))
        .await
        .map_err(read_problem)?;
    if keys.is_empty() && hub.target(&name, deadline).await?.is_none() {
        return Err(Problem::new(code::NO_SERVICE, format!("no service {name} is registered")));
    }

    let now = hub.clock.now();
    let more = keys.len() > MAX_KEYS as usize;
    let items = keys.into_iter().take(MAX_KEYS as usize).map(|key| blocked_key_view(key, now)).collect();
    Ok(Json(BlockedKeyList { items, more }))
}

/// The service, if the caller may see its messages. Ordering keys and tenants are a part of those.
pub(crate) fn readable_target(hub: &Hub, caller: &Caller, name: &str) -> Result<ServiceName, Problem> {
    caller.reach(&[Scope::MessagesRead, Scope::MessagesTrack, Scope::MessagesAdmin])?;
    let name = service_name(name)?;
    let reads_own = caller.0.has_scope(Scope::MessagesRead) && caller.0.is_target(&name, hub.clock.now());
    if !reads_own && !caller.can_see_all() {
        caller.reach(&[Scope::MessagesTrack])?.require(&name)?;
    }
    Ok(name)
}
