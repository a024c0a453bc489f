//! Beginning transactions.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::LOCATION;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use axum::{Extension, Json};
use hub_core::control::{Command, TransactionCommand};
use hub_core::error::code;
use hub_core::hash::StableHash;
use hub_core::message::NewMessage;
use hub_core::port::Consistency;
use hub_core::transaction::{
    Begin, Outcome, RETENTION, Refused, RequestedPhase, Status, Transaction, TransactionId,
};
use hub_types::transaction::{BegunView, DecidedView, TransactionInput};

use super::decide::{await_commit, propose};
use super::parse::{self, BeginRequest, admit_messages, check_participants};
use super::view::begun_view;
use crate::extract::{
    Params, idempotency_key, read_optional_body, reject_preconditions, tenant_of, without_tenants,
};
use crate::hub::Hub;
use crate::json;
use crate::port_errors::read_problem;
use crate::prefix::PREFIX;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::admission::{
    Admission, CommitScope, accept_and_attach, check_rate_limits, mark_replayed, require_same_tenant,
};
use crate::v1::control::{ChangeRequest, set_etag, submit};
use crate::v1::request_hash::RequestHash;
use crate::v1::transaction_lookup::{FoundTransaction, SCOPES};

/// Begin a transaction
///
/// With `mode=one_shot`, the transaction is prepared and committed in the same call, which answers like
/// `commit`. With an `Idempotency-Key`, the request can be repeated safely: the same key and body refer to
/// the same transaction, for at least 7 days after its end.
#[utoipa::path(
    post,
    path = "/api/v1/transactions",
    operation_id = "beginTransaction",
    tag = "transactions",
    params(
        ("mode" = Option<crate::enums::TransactionMode>, Query, description = "`one_shot`: no one else can join; the transaction commits if all participants can."),
        ("allow_unregistered" = Option<bool>, Query, description = "Accept messages for unregistered targets."),
        ("Hub-Correlation-Id" = Option<String>, Header, description = "Percent-encoded. Becomes `metadata.correlation_id` of each message that has none."),
        ("Idempotency-Key" = Option<String>, Header, description = "Up to 255 characters, quoted or not."),
    ),
    request_body(content = Option<TransactionInput>),
    responses(
        (status = 201, description = "Begun.", body = BegunView, headers(
            ("Location" = String, description = "Path of the transaction."),
            ("ETag" = String, description = "Its version."),
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had begun it."),
        )),
        (status = 200, description = "`one_shot`: committed, and all participants were told.", body = DecidedView, headers(
            ("Location" = String, description = "Path of the transaction."),
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had begun it."),
        )),
        (status = 202, description = "`one_shot`: committed; some participants have not followed yet.", body = DecidedView, headers(
            ("Location" = String, description = "Path of the transaction."),
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had begun it."),
        )),
    ),
)]
pub(super) async fn begin(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Extension(trace): Extension<Trace>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    // Read the request.
    change.caller.require_any(&SCOPES)?;
    let one_shot = is_one_shot(&mut params);
    let allow_unregistered = params.flag("allow_unregistered");
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let key = idempotency_key(&change.headers)?;
    let body = read_optional_body(&hub, &change.headers, body, hub.options.get().max_atomic_bytes).await?;

    // Check the participants and the messages, and collect all errors.
    let deadline = hub.deadline();
    let (request, mut errors) = json::read_fields(&body.bytes, parse::transaction)?;
    check_participants(&hub, &change.caller, &request.participants, deadline, &mut errors).await?;
    let admission = Admission {
        waits: false,
        hub: &hub,
        caller: &change.caller,
        trace: &trace,
        scope: CommitScope::Transaction(None),
        allow_unregistered,
        now: hub.clock.now(),
        deadline,
    };
    // The messages' keys apply within the transaction, which the request's key already identifies.
    let messages =
        admit_messages(&admission, &request.messages, key.as_deref().map(|_| ""), &mut errors).await?;
    let next_step = one_shot.then_some(RequestedPhase::Commit);
    let hash = RequestHash::new(&without_tenants(&body.bytes), |body| {
        StableHash::default().number(one_shot.into()).bytes(body).finish()
    });
    let key = key.map(|key| (Arc::from(key), hash.to_store()));
    if !errors.is_empty() {
        let rejection = Problem::fields(errors);
        // A message may have expired, or a service may have left the registry, since the first request.
        let owner = change.caller.0.subject.as_str().into();
        let earlier = find_by_idempotency_key(&hub, &owner, key.as_ref(), deadline).await?;
        let found = match earlier.filter(|found| hash.matches(found.transaction.key.as_ref())) {
            Some(found) if request.messages.is_empty() || !found.transaction.messages.is_empty() => found,
            // The first request has not added its messages, but it may be about to.
            Some(found) => roll_back_after_rejection(&hub, &found.transaction, rejection).await?,
            None => return Err(rejection),
        };
        require_same_tenants(&hub, &request.messages, &found.transaction, deadline).await?;
        return respond(&hub, found, next_step, true).await;
    }

    // Apply the rate limits, begin the transaction, and add its messages.
    let targets = messages.iter().map(|message| &message.target);
    let rate_limits = check_rate_limits(&hub, &change.caller, targets, true).await?;
    let texts = request.messages.clone();
    let begin = Begin {
        requested_phase: next_step.filter(|_| messages.is_empty()),
        key,
        ..begin_command(&hub, &change, request)
    };
    let response = async {
        let (found, is_repeat) = begin_once(&hub, begin, hash, deadline).await?;
        if is_repeat {
            require_same_tenants(&hub, &texts, &found.transaction, deadline).await?;
        }
        run(&hub, &trace, found, is_repeat, messages, next_step, deadline).await
    };
    rate_limits.add_headers(response.await)
}

fn is_one_shot(params: &mut Params) -> bool {
    let mode = params.text("mode");
    if mode.as_deref().is_some_and(|mode| mode != "one_shot") {
        params.invalid("`mode` must be one_shot");
    }
    mode.is_some()
}

/// The transaction that `owner` began with this key, if any, as long as its outcome can be queried.
///
/// The control state knows the keys of open transactions and of those that ended within the last minute. It
/// forgets none before the archive has it, so the archive has to be read after the state that lacks the key.
async fn find_by_idempotency_key(
    hub: &Hub,
    owner: &Arc<str>,
    key: Option<&(Arc<str>, u64)>,
    deadline: Instant,
) -> Result<Option<FoundTransaction>, Problem> {
    let Some((key, _)) = key else { return Ok(None) };
    let read = || hub.store_call(deadline, hub.transactions.archived_by_key(owner, key, deadline));
    let before = hub.view.current();
    let (archived, state) = if before.transactions.get_by_key(owner, key).is_some() {
        (None, hub.read_control(true, deadline).await?)
    } else {
        // Both reads may ask other nodes. Together they take no longer than that of the archive, which a
        // first call cannot avoid.
        let (archived, state) = tokio::join!(read(), hub.read_control(true, deadline));
        (Some(archived), state?)
    };
    let found = |transaction, archived| FoundTransaction {
        transaction,
        archived,
        revision: state.revision,
        consistency: Consistency::Linearizable,
    };
    if let Some(existing) = state.transactions.get_by_key(owner, key) {
        return Ok(Some(found(Arc::clone(existing), false)));
    }
    // A transaction that `before` had already forgotten was in the archive when it was read. One that began
    // later is in `state`, unless a minute has passed between the two: then it may have been archived after
    // the read.
    let archived = match archived.filter(|_| state.clock < before.clock.plus(RETENTION)) {
        Some(archived) => archived,
        None => read().await,
    };
    Ok(archived.map_err(read_problem)?.map(|transaction| found(Arc::new(transaction), true)))
}

/// Begins the transaction, unless an earlier request with the same key has. Returns whether it has.
async fn begin_once(
    hub: &Hub,
    begin: Begin,
    hash: RequestHash<u64>,
    deadline: Instant,
) -> Result<(FoundTransaction, bool), Problem> {
    let has_key = begin.key.is_some();
    // The state machine recognises a key that another request uses from now on, but perhaps only for a
    // minute. The command must not come later than that.
    let latest = if has_key { deadline.min(hub.clock.instant() + RETENTION / 2) } else { deadline };
    match find_by_idempotency_key(hub, &begin.owner, begin.key.as_ref(), deadline).await? {
        Some(found) if hash.matches(found.transaction.key.as_ref()) => return Ok((found, true)),
        Some(_) => return Err(Refused::KeyReused.into()),
        None => {}
    }
    let command = Command::Transaction(TransactionCommand::Begin(Box::new(begin)));
    let found = FoundTransaction::from_change(submit(hub, hub.ids.request_id(), command, latest).await??)?;
    // It began with another entry than that of this request.
    let is_repeat = has_key && found.transaction.id.index() != found.revision;
    Ok((found, is_repeat))
}

/// Fails if a message of a repeated request has another tenant than in the first one, whose messages were the
/// first to join the transaction.
async fn require_same_tenants(
    hub: &Hub,
    messages: &[&str],
    first: &Transaction,
    deadline: Instant,
) -> Result<(), Problem> {
    let (tenants, ids): (Vec<_>, Vec<_>) = messages
        .iter()
        .zip(&first.messages)
        .filter_map(|(text, id)| Some((tenant_of(text.as_bytes())?, *id)))
        .unzip();
    if ids.is_empty() {
        return Ok(());
    }

    let read = hub.consumer_queue.statuses(&ids, Consistency::Linearizable, deadline);
    let summaries = hub.store_call(deadline, read).await.map_err(read_problem)?;
    tenants.iter().zip(summaries).try_for_each(|(tenant, summary)| {
        let extras = summary.and_then(|summary| summary.extras);
        require_same_tenant(Some(tenant), extras.as_ref().and_then(|extras| extras.tenant.as_deref()))
    })
}

fn begin_command(hub: &Hub, change: &ChangeRequest, request: BeginRequest<'_>) -> Begin {
    let timeout = u32::try_from(hub.options.get().transaction_timeout.as_secs()).unwrap_or(u32::MAX);
    Begin {
        owner: change.caller.0.subject.as_str().into(),
        key: None,
        participants: request.participants.into_iter().map(|(_, who)| who).collect(),
        timeout_s: request.timeout_seconds.unwrap_or(timeout),
        metadata: request.metadata.map(|json| json.get().into()),
        requested_phase: None,
        limit: hub.options.get().max_transactions,
    }
}

async fn run(
    hub: &Hub,
    trace: &Trace,
    mut found: FoundTransaction,
    is_repeat: bool,
    messages: Vec<NewMessage>,
    next_step: Option<RequestedPhase>,
    deadline: Instant,
) -> Result<Response, Problem> {
    let has_key = found.transaction.key.is_some();
    let id = found.transaction.id;
    if let (Some(tracer), Some(span)) = (&hub.tracer, &trace.span) {
        tracer.begin_transaction(id.0.as_u128(), &**span);
    }
    // If the transaction already has its messages, an earlier request with the same key began it.
    if !messages.is_empty() && found.transaction.messages.is_empty() {
        found = match accept_and_attach(hub, id, messages, next_step, deadline).await {
            Ok((joined, _)) => joined,
            // A repeated request continues where this one stopped.
            Err(problem) if has_key && problem.is_transient() => {
                return Err(problem.transaction(&found.transaction));
            }
            // The request of another tenant has stored its messages first, and goes on with the transaction.
            Err(problem) if has_key && problem.code() == code::KEY_REUSED => return Err(problem),
            Err(problem) => roll_back_after_rejection(hub, &found.transaction, problem).await?,
        };
    }
    respond(hub, found, next_step, is_repeat).await
}

/// The response to the request that began the transaction, or to its repeat.
async fn respond(
    hub: &Hub,
    mut found: FoundTransaction,
    next_step: Option<RequestedPhase>,
    is_repeat: bool,
) -> Result<Response, Problem> {
    let id = found.transaction.id;
    if let (Some(next_step), Status::Active) = (next_step, found.transaction.status()) {
        // An earlier request asked for this after a recovery, when the cluster kept no request to commit.
        let command = TransactionCommand::RequestPhase { id, requested_phase: next_step, if_version: None };
        found = propose(hub, id, command, hub.deadline()).await?;
    }
    let mut response = match next_step {
        Some(_) => await_commit(hub, found).await?,
        None => begin_response(hub, &found),
    };
    if is_repeat {
        mark_replayed(&mut response);
    }
    Ok(with_location(response, id))
}

/// Rolls the transaction back, since its messages were not accepted, and returns the problem that they had.
/// If it was committed before, by another request with the same key or by one whose answer was lost, that is
/// the result.
async fn roll_back_after_rejection(
    hub: &Hub,
    begun: &Transaction,
    rejection: Problem,
) -> Result<FoundTransaction, Problem> {
    let id = begun.id;
    let by = Arc::clone(&begun.owner);
    let rollback = propose(hub, id, TransactionCommand::RollBack { id, by }, hub.deadline()).await;
    Err(match rollback {
        Ok(found) => {
            let decision = found.transaction.decision();
            if decision.is_some_and(|decision| decision.outcome == Outcome::Committed) {
                return Ok(found);
            }
            rejection.transaction(&found.transaction)
        }
        // Another request with the same key may still commit it.
        Err(problem) if begun.key.is_some() => problem.transaction(begun).outcome_unknown(),
        Err(problem) => {
            tracing::debug!(%id, reason = problem.reason(), "not rolled back: it will run out of time");
            rejection.transaction(begun)
        }
    })
}

fn begin_response(hub: &Hub, found: &FoundTransaction) -> Response {
    let view = Json(begun_view(&found.transaction));
    let mut response = found.respond(hub, (StatusCode::CREATED, view));
    set_etag(response.headers_mut(), found.transaction.version);
    response
}

fn with_location(mut response: Response, id: TransactionId) -> Response {
    if let Ok(location) = HeaderValue::from_str(&format!("{PREFIX}/transactions/{id}")) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}
