//! Dead letters: messages that the hub gave up on, to be sent again or discarded.

mod groups;
pub(super) mod order;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
pub(crate) use groups::exact_cause;
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::job::Action;
use hub_core::message::{Filter, Record, Status};
use hub_core::port::{Consistency, DeadLetterOutcome};
use hub_types::command;
use hub_types::dead_letter::DeadLetterView;
use hub_types::message::{MessagePage, MessageView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::access::require_access;
use super::control::ChangeRequest;
use super::message::{
    Narrowing, READERS, authorize_change, conflict, find, list_query, search, search_response, show,
};
use crate::extract::{Caller, Params, message_id};
use crate::hub::Hub;
use crate::parameters::{ConsistencyParam, ReasonHeader};
use crate::problem::Problem;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(groups::groups))
        .routes(routes!(get))
        .routes(routes!(discard))
        .routes(routes!(replay))
}

/// List dead letters
///
/// Newest message first, without attempts. Lists may lag slightly behind writes. A page may hold fewer than
/// `limit` messages although more follow (large messages, rare matches): only a null `next_cursor` marks the
/// end.
#[utoipa::path(
    get,
    path = "/api/v1/dead-letters",
    operation_id = "listDeadLetters",
    tag = "dead letters",
    params(
        ("service" = Option<String>, Query, description = "For this target."),
        ("sender_service" = Option<String>, Query, description = "From this sender."),
        ("message_type" = Option<String>, Query, description = "Of this type."),
        ("tenant" = Option<String>, Query, description = "Of this tenant."),
        ("correlation_id" = Option<String>, Query, description = "With this `metadata.correlation_id`."),
        ("reason" = Option<crate::enums::DeadReason>, Query, description = "Given up for this reason.", example = "exhausted"),
        ("error" = Option<String>, Query, description = "With exactly this `error_message`; `none`: without one."),
        ("target_reason" = Option<String>, Query, description = "With this `target_reason`, or one that fits the pattern which a group shows; `none`: without one."),
        ("died_after" = Option<String>, Query, description = "Dead since this time or later.", format = DateTime),
        ("died_before" = Option<String>, Query, description = "Dead since before this time.", format = DateTime),
        ("created_after" = Option<String>, Query, description = "Accepted at or after.", format = DateTime),
        ("created_before" = Option<String>, Query, description = "Accepted before.", format = DateTime),
        ("limit" = Option<u32>, Query, description = "1 to 500; default 50.", minimum = 1, maximum = 500),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
    ),
    responses((status = 200, description = "A page.", body = MessagePage)),
)]
async fn list(State(hub): State<Arc<Hub>>, caller: Caller, mut params: Params) -> Result<Response, Problem> {
    let cause = groups::CauseFilter::from_params(&mut params, &caller)?;
    let [died_after, died_before] = ["died_after", "died_before"].map(|name| params.time(name));
    let mut query = list_query(&hub, params, &caller, "service", Some(Status::DeadLetter)).await?;
    query.filter = Filter { dead_reason: cause.reason, error: cause.error.clone(), ..query.filter };

    let is_match = |record: &Record| {
        let died_at = record.processed_at.unwrap_or(record.message.created_at);
        died_after.is_none_or(|after| died_at >= after)
            && died_before.is_none_or(|before| died_at < before)
            && cause.matches_target_reason(&caller, record)
    };
    let found = search(&hub, &query, Narrowing::LastAttempt(&is_match)).await?;
    search_response(&caller, &hub.view.current(), &found)
}

/// Show a dead letter
#[utoipa::path(
    get,
    path = "/api/v1/dead-letters/{id}",
    operation_id = "getDeadLetter",
    tag = "dead letters",
    params(
        ("id" = String, Path, description = "The message's id.", format = "uuid"),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The message with its attempts.", body = MessageView)),
)]
async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(id): Path<String>,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.reach(&READERS)?;
    let consistency = params.consistency();
    params.finish()?;
    let record = find(&hub, &caller, message_id(&id)?, consistency, hub.deadline()).await?;
    if record.status != Status::DeadLetter {
        return Err(no_dead_letter());
    }
    show(&hub, &caller, record, consistency).await
}

fn no_dead_letter() -> Problem {
    Problem::new(code::NO_MESSAGE, "no dead letter with this id exists, or it is not yours to see")
}

/// Send a dead letter again
///
/// The message keeps its id and its attempts; `retry_count` starts again. Refused if the message has expired.
/// One that has an ordering key and is not strict needs `out_of_order=send`. One with the reason
/// `access_denied` needs an access rule that allows it now.
#[utoipa::path(
    post,
    path = "/api/v1/dead-letters/{id}/replay",
    operation_id = "replayDeadLetter",
    tag = "dead letters",
    params(
        ("id" = String, Path, description = "The message's id.", format = "uuid"),
        ("out_of_order" = Option<crate::enums::OutOfOrder>, Query, description = "`send`: replay it even if it would arrive after newer messages of its ordering key. Otherwise, that is refused."),
        ReasonHeader,
    ),
    responses((status = 200, description = "The message waits for delivery.", body = DeadLetterView)),
)]
async fn replay(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Json<DeadLetterView>, Problem> {
    let out_of_order = params.parsed("out_of_order", "send or skip");
    let id = authorize_change(&hub, &change, Action::Replay, &id, params, body).await?;
    let work = async {
        let record = find(&hub, &change.caller, id, Consistency::Linearizable, hub.deadline()).await?;
        require_access(&hub, |rules| rules.replay_denial(&record)).await?;

        let replayed = order::replay(&hub, &record, out_of_order).await?;
        let instead = match replayed {
            DeadLetterOutcome::Conflict(Status::Delivered | Status::Discarded) => {
                // People who have lost the response to their first replay must not deliver the message twice.
                format!(
                    "an earlier replay may have done this, see `{}`; to deliver it once more, use `{}`",
                    command::messages_get(id),
                    command::messages_resend(id)
                )
            }
            _ => format!("`{}` shows where it stands", command::messages_get(id)),
        };
        outcome_response(&change, id, replayed, &format!("replayed: {instead}"))
    };
    change.audited(&hub, "dead_letter.replay", id, work).await
}

/// Discard a dead letter
#[utoipa::path(
    delete,
    path = "/api/v1/dead-letters/{id}",
    operation_id = "discardDeadLetter",
    tag = "dead letters",
    params(
        ("id" = String, Path, description = "The message's id.", format = "uuid"),
        ReasonHeader,
    ),
    responses((status = 200, description = "Discarded.", body = DeadLetterView)),
)]
async fn discard(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<DeadLetterView>, Problem> {
    let id = authorize_change(&hub, &change, Action::Discard, &id, params, body).await?;
    let work = async {
        let deadline = hub.deadline();
        outcome_response(
            &change,
            id,
            hub.store_call(deadline, hub.store.discard(id, deadline)).await?,
            "discarded",
        )
    };
    change.audited(&hub, "dead_letter.discard", id, work).await
}

fn outcome_response(
    change: &ChangeRequest,
    id: MessageId,
    outcome: DeadLetterOutcome,
    what: &str,
) -> Result<Json<DeadLetterView>, Problem> {
    match outcome {
        DeadLetterOutcome::Done(status) => {
            change.log_change();
            Ok(Json(DeadLetterView { id, status: status.into() }))
        }
        DeadLetterOutcome::Conflict(status) => Err(conflict(id, status, what)),
        DeadLetterOutcome::Expired => {
            let detail = "its `expires_at` has passed: it cannot be sent again";
            Err(Problem::new(code::EXPIRED, detail).message_id(id))
        }
        DeadLetterOutcome::NotFound => Err(no_dead_letter()),
    }
}
