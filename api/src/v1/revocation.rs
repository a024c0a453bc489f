//! Revoking tokens, and listing and lifting revocations.

mod warning;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::{Actor, Revocation, RevocationKey, Scope};
use hub_core::control::{AccessCommand, Command, Reply};
use hub_core::error::{FieldError, code};
use hub_core::time::Timestamp;
use hub_types::revocation::{RevocationInput, RevocationPage, RevocationView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::control::{ChangeRequest, change_response, read};
use super::page::Pager;
use crate::extract::{Caller, Params, read_priority_body, reject_preconditions};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{ConsistencyParam, IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;

const MAX_KEY_CHARS: usize = 255;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new().routes(routes!(list, revoke, lift))
}

fn revocation_key(input: &RevocationInput) -> Result<RevocationKey, FieldError> {
    match (&input.token_id, &input.subject) {
        (Some(id), None) => Ok(RevocationKey::Token { id: claim_value("/token_id", id)? }),
        (None, Some(name)) => Ok(RevocationKey::Subject { name: claim_value("/subject", name)? }),
        (None, None) => Err(FieldError::invalid("/token_id", "is required, unless there is a `subject`")),
        (Some(_), Some(_)) => Err(FieldError::invalid("/subject", "cannot be combined with `token_id`")),
    }
}

/// People copy an actor from the audit log, with its name. Its id is what all its tokens have.
fn without_actor_name(key: RevocationKey) -> RevocationKey {
    match key {
        RevocationKey::Subject { name } => RevocationKey::Subject { name: Actor::parse(&name).id.into() },
        token @ RevocationKey::Token { .. } => token,
    }
}

/// Refuses the mistakes that would revoke nothing.
fn claim_value(pointer: &str, text: &str) -> Result<Arc<str>, FieldError> {
    let text = text.trim();
    if text.starts_with("eyJ") && text.split('.').count() == 3 {
        return Err(FieldError::invalid(pointer, "is a whole token: name its `jti` or its `sub`"));
    }
    if text.contains('*') {
        return Err(FieldError::invalid(pointer, "takes no pattern: to end all tokens, change the key"));
    }
    if !(1..=MAX_KEY_CHARS).contains(&text.chars().count()) || text.contains(char::is_control) {
        return Err(FieldError::invalid(
            pointer,
            format!("must be 1 to {MAX_KEY_CHARS} characters, none of them a control character"),
        ));
    }
    Ok(text.into())
}

fn revocation_view(revocation: &Revocation) -> RevocationView {
    let (token_id, subject) = match &revocation.key {
        RevocationKey::Token { id } => (Some(id.to_string()), None),
        RevocationKey::Subject { name } => (None, Some(name.to_string())),
    };
    RevocationView {
        token_id,
        subject,
        revoked_at: revocation.at,
        by: revocation.by.to_string(),
        reason: revocation.reason.as_deref().map(str::to_owned),
        warnings: Vec::new(),
    }
}

/// Revoke tokens
///
/// Every node that the leader reaches refuses them within a second, and ends their waiting calls. For a
/// subject, the response takes up to a second, so that a token which is issued after it is valid.
#[utoipa::path(
    post,
    path = "/api/v1/revocations",
    operation_id = "revokeTokens",
    tag = "access",
    params(
        ("issued_until" = Option<String>, Query, description = "With a subject: only its tokens issued until this time, and not until now. Use it to repeat a revocation after a restore. It never shortens an existing one.", format = DateTime),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    request_body = RevocationInput,
    responses(
        (status = 201, description = "Revoked.", body = RevocationView),
        (status = 200, description = "It replaces an earlier revocation.", body = RevocationView),
    ),
)]
async fn revoke(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    let until = params.time("issued_until");
    if until.is_some_and(|until| until > hub.clock.now()) {
        params.invalid("`issued_until` is in the future");
    }
    params.finish()?;
    reject_preconditions(&change.headers)?;

    let body = read_priority_body(&hub, &change.headers, body).await?;
    let input: RevocationInput = json::deserialize(&body.bytes)?;
    let key = without_actor_name(revocation_key(&input).map_err(|error| Problem::fields(vec![error]))?);

    let age = until.map_or(Duration::ZERO, |until| hub.clock.now().since(until));
    let wanted = hub.clock.wall().minus(age).as_millis().div_euclid(1_000);
    let state = hub.read_control(until.is_some(), hub.deadline()).await?;
    let issued_until =
        state.revocations.0.get(&key).map_or(wanted, |earlier| wanted.max(earlier.issued_until));

    let revocation =
        Revocation { key, issued_until, at: hub.clock.now(), by: change.actor(), reason: change.comment() };
    let command = Command::Access(AccessCommand::Revoke { revocation: revocation.clone() });
    let work = change.propose(&hub, command, hub.deadline());
    let changed = change.audited(&hub, "token.revoke", &revocation.key, work).await?;

    let mut view = revocation_view(&revocation);
    if let RevocationKey::Subject { name } = &revocation.key {
        view.warnings.extend(warning::about_subject(&hub, name).await);

        // `iat` counts whole seconds, so a replacement from this second would be revoked, too.
        let next_second = Timestamp::from_millis((issued_until + 1) * 1_000);
        tokio::time::sleep(next_second.since(hub.clock.wall()).min(Duration::from_secs(1))).await;
    }

    let status = if changed.reply == Reply::Changed(1) { StatusCode::CREATED } else { StatusCode::OK };
    Ok(change_response(&hub, changed.index, (status, Json(view))))
}

/// List revocations
#[utoipa::path(
    get,
    path = "/api/v1/revocations",
    operation_id = "listRevocations",
    tag = "access",
    params(
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page.", body = RevocationPage)),
)]
async fn list(State(hub): State<Arc<Hub>>, caller: Caller, mut params: Params) -> Result<Response, Problem> {
    caller.require(Scope::ClusterAdmin)?;
    let consistency = params.consistency();
    let pager = Pager::<RevocationKey>::from_params(&mut params);
    params.finish()?;

    let control = read(&hub, consistency).await?;
    let all = control.state.revocations.0.range(pager.range());
    let (items, next_cursor) = pager.take(all.map(|(key, one)| (key, revocation_view(one))));
    Ok(control.respond(&hub, Json(RevocationPage { items, next_cursor })))
}

/// Lift a revocation
///
/// Its tokens are valid again, unless they have expired. Name exactly one of `token_id` and `subject`.
#[utoipa::path(
    delete,
    path = "/api/v1/revocations",
    operation_id = "liftRevocation",
    tag = "access",
    params(
        ("token_id" = Option<String>, Query, description = "As it was revoked."),
        ("subject" = Option<String>, Query, description = "As it was revoked."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Lifted.")),
)]
async fn lift(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    let input = RevocationInput { token_id: params.text("token_id"), subject: params.text("subject") };
    change.require_path_only(&hub, params, body).await?;
    let key = revocation_key(&input).map_err(|FieldError { pointer, detail, .. }| {
        Problem::new(
            code::BAD_REQUEST,
            format!("in the query: `{}` {detail}", pointer.trim_start_matches('/')),
        )
    })?;

    // Earlier versions stored an actor's whole text.
    let is_stored = hub.view.with(|state| state.revocations.0.contains_key(&key));
    let key = if is_stored { key } else { without_actor_name(key) };

    let work = async {
        let command = Command::Access(AccessCommand::Lift { key: key.clone() });
        let changed = change.propose(&hub, command, hub.deadline()).await?;
        if changed.reply == Reply::Changed(1) {
            Ok(changed.index)
        } else {
            Err(Problem::new(code::NO_REVOCATION, format!("{key} is not revoked")))
        }
    };

    let index = change.audited(&hub, "token.lift", &key, work).await?;
    Ok(change_response(&hub, index, StatusCode::NO_CONTENT))
}
