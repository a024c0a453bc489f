//! Joining a transaction while it is active: participants, messages, and more time.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use hub_core::control::TransactionCommand;
use hub_core::port::Consistency;
use hub_core::transaction::{
    MAX_BRANCHES, MAX_PARTICIPANT_METADATA_BYTES, Participant, Transaction, TransactionId,
};
use hub_types::transaction::{AttachInput, AttachedView, BegunView, EnlistInput, RenewInput};

use super::decide::{propose, propose_as_owner};
use super::parse::{self, admit_messages, check_participants};
use super::view::begun_view;
use crate::extract::{
    Caller, Params, has_no_body, idempotency_key, read_body, reject_preconditions, reject_untyped_body,
    transaction_id,
};
use crate::hub::Hub;
use crate::json;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::admission::{Admission, CommitScope, accept_and_attach, check_rate_limits, mark_replayed};
use crate::v1::control::{ChangeRequest, set_etag};
use crate::v1::transaction_lookup::{
    FoundTransaction, SCOPES, find, not_active, not_renewable, require_owner, require_visible,
};

/// Most bytes of a body that says little.
pub(super) const MAX_BODY: usize = 256 << 10;
/// Most bytes of one that names participants.
const MAX_PARTICIPANTS_BODY: usize = MAX_BODY + MAX_BRANCHES * MAX_PARTICIPANT_METADATA_BYTES;

/// The transaction of a path, if the call has the right scope and no query.
fn path_transaction(change: &ChangeRequest, id: &str, params: Params) -> Result<TransactionId, Problem> {
    change.caller.require_any(&SCOPES)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    transaction_id(id)
}

fn transaction_response(hub: &Hub, found: &FoundTransaction) -> Response {
    let mut response = found.respond(hub, Json(begun_view(&found.transaction)));
    set_etag(response.headers_mut(), found.transaction.version);
    response
}

fn visible_transaction_response(
    caller: &Caller,
    hub: &Hub,
    mut found: FoundTransaction,
) -> Result<Response, Problem> {
    found.transaction = require_visible(caller, &found.transaction)?;
    Ok(transaction_response(hub, &found))
}

/// Add participants to a transaction
///
/// Possible while the transaction is active. The caller that began it may add any registered service; a
/// service may add itself. It is safe to repeat the call.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/{id}/participants",
    operation_id = "enlistParticipants",
    tag = "transactions",
    params(("id" = String, Path, description = "The transaction's id.", format = "uuid")),
    request_body = EnlistInput,
    responses((status = 200, description = "The participants have joined.", body = BegunView, headers(
        ("ETag" = String, description = "Its version."),
    ))),
)]
pub(super) async fn enlist(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let id = path_transaction(&change, &id, params)?;
    let body = read_body(&hub, &change.headers, body, MAX_PARTICIPANTS_BODY, false).await?;
    let (request, mut errors) = json::read_fields(&body.bytes, parse::enlist)?;
    drop(body);

    let deadline = hub.deadline();
    let found = find(&hub, id, Consistency::Stale, deadline).await?;
    may_enlist(&change.caller, &found.transaction, request.iter().map(|(_, who)| who))?;
    let participants: Vec<_> = request.iter().map(|(_, who)| who.clone()).collect();
    // A repeated request succeeds even if a service has been removed since.
    let repeats = found.transaction.has_all(&participants);
    if !repeats {
        check_participants(&hub, &change.caller, &request, deadline, &mut errors).await?;
    }
    if !errors.is_empty() {
        return Err(Problem::fields(errors));
    }
    if found.archived {
        let status = found.transaction.status();
        return if repeats {
            visible_transaction_response(&change.caller, &hub, found)
        } else {
            Err(not_active(status))
        };
    }
    let found = propose(&hub, id, TransactionCommand::Enlist { id, participants }, deadline).await?;
    visible_transaction_response(&change.caller, &hub, found)
}

/// The caller that began the transaction may add any service; a service may add itself.
fn may_enlist<'a>(
    caller: &Caller,
    transaction: &Transaction,
    mut who: impl Iterator<Item = &'a Participant>,
) -> Result<(), Problem> {
    if who.all(|participant| caller.0.is_service(&participant.service)) {
        return Ok(());
    }
    require_owner(caller, transaction)
}

/// Add messages to a transaction
///
/// Possible while the transaction is active. Adds all messages or none. They are `held` on stable storage,
/// and delivered only if the transaction commits. With an `Idempotency-Key`, the request can be repeated
/// safely. For a single message, `POST /messages` with a `transaction_id` does the same.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/{id}/messages",
    operation_id = "attachMessages",
    tag = "transactions",
    params(
        ("id" = String, Path, description = "The transaction's id.", format = "uuid"),
        ("allow_unregistered" = Option<bool>, Query, description = "Accept messages for unregistered targets."),
        ("Hub-Correlation-Id" = Option<String>, Header, description = "Percent-encoded. Becomes `metadata.correlation_id` of each message that has none."),
        ("Idempotency-Key" = Option<String>, Header, description = "Up to 255 characters, quoted or not."),
    ),
    request_body = AttachInput,
    responses((status = 202, description = "The messages are held; listed in the order of the request.", body = AttachedView, headers(
        ("Idempotent-Replayed" = Option<String>, description = "`true` when earlier requests with the same keys had added them all."),
    ))),
)]
pub(super) async fn attach(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    Extension(trace): Extension<Trace>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    // Read the request.
    let allow_unregistered = params.flag("allow_unregistered");
    let id = path_transaction(&change, &id, params)?;
    let key = idempotency_key(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, hub.options.get().max_atomic_bytes, false).await?;
    let (texts, mut errors) = json::read_fields(&body.bytes, parse::attach)?;

    // Check the transaction and the messages.
    let deadline = hub.deadline();
    let found = find(&hub, id, Consistency::Stale, deadline).await?;
    require_owner(&change.caller, &found.transaction)?;
    let admission = Admission {
        waits: false,
        hub: &hub,
        caller: &change.caller,
        trace: &trace,
        scope: CommitScope::Transaction(Some(id)),
        allow_unregistered,
        now: hub.clock.now(),
        deadline,
    };
    let messages = admit_messages(&admission, &texts, key.as_deref(), &mut errors).await?;
    if !errors.is_empty() {
        return Err(Problem::fields(errors));
    }

    // Apply the rate limits, store the messages, and add them to the transaction.
    let targets = messages.iter().map(|message| &message.target);
    let rate_limits = check_rate_limits(&hub, &change.caller, targets, true).await?;
    let joined = accept_and_attach(&hub, id, messages, None, deadline).await;
    rate_limits.add_headers(joined.map(|(found, accepted)| {
        let is_repeat = accepted.iter().all(|message| message.replayed);
        let view = AttachedView { id: id.0, version: found.transaction.version, messages: accepted };
        let mut response = found.respond(&hub, (StatusCode::ACCEPTED, Json(view)));
        if is_repeat {
            mark_replayed(&mut response);
        }
        response
    }))
}

/// Give a transaction more time
///
/// Restarts the timeout of an active transaction.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/{id}/renew",
    operation_id = "renewTransaction",
    tag = "transactions",
    params(("id" = String, Path, description = "The transaction's id.", format = "uuid")),
    request_body(content = Option<RenewInput>),
    responses((status = 200, description = "The transaction has more time.", body = BegunView, headers(
        ("ETag" = String, description = "Its version."),
    ))),
)]
pub(super) async fn renew(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let id = path_transaction(&change, &id, params)?;
    let timeout_s = if has_no_body(&change.headers) {
        reject_untyped_body(&hub, &change.headers, body).await?;
        None
    } else {
        let body = read_body(&hub, &change.headers, body, MAX_BODY, false).await?;
        json::read_valid(body.or_empty_object(), parse::renew)?.timeout_seconds
    };
    let command = TransactionCommand::Renew { id, timeout_s };
    let found = propose_as_owner(&hub, &change, id, "transaction.renew", command).await?;
    if found.archived {
        Err(not_renewable(found.transaction.status()))
    } else {
        Ok(transaction_response(&hub, &found))
    }
}
