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
use hub_core::hash::StableHash;
use hub_core::message::NewMessage;
use hub_core::port::Consistency;
use hub_core::transaction::{Asked, Begin, KEPT, Outcome, Refused, Status, Transaction, TransactionId};

use super::decide::{committed, propose};
use super::find::{Found, SCOPES};
use super::input::TransactionInput;
use super::parse::{self, Said, refuse_unfit};
use super::view::BegunView;
use super::view::DecidedView;
use crate::extract::{Params, Trace, idempotency_key, no_condition, read_any_body};
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::PREFIX;
use crate::v1::control::{Change, submit, tag};
use crate::v1::message::{REPLAYED, Sending, join, read_fault};

/// Begin a transaction
///
/// With `mode=one_shot`, the transaction is prepared and committed in the same call, which answers like `commit`. With an
/// `Idempotency-Key`, the request can be repeated safely: the same key and body refer to the same transaction, for at least 7
/// days after its end.
#[utoipa::path(
    post,
    path = "/api/v1/transactions",
    operation_id = "beginTransaction",
    tag = "transactions",
    params(
        ("mode" = Option<String>, Query, description = "`one_shot`: no one else can join; the transaction commits if all participants can."),
        ("allow_unregistered" = Option<bool>, Query, description = "Accept messages for unregistered targets."),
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
    change: Change,
    Extension(trace): Extension<Trace>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require_any(&SCOPES)?;
    let one_shot = is_one_shot(&mut params);
    let allow_unregistered = params.flag("allow_unregistered");
    params.finish()?;
    no_condition(&change.headers)?;
    let key = idempotency_key(&change.headers)?;
    let body = read_any_body(&hub, &change.headers, body, hub.options.get().max_atomic_bytes).await?;
    let deadline = hub.deadline();
    let mut errors = Vec::new();
    let said = parse::transaction(&body.bytes, &mut errors)?;
    refuse_unfit(&hub, &said.participants, deadline, &mut errors).await?;
    let sending =
        Sending { hub: &hub, caller: &change.caller, trace: &trace, allow_unregistered, transaction: None };
    // The messages' keys apply within the transaction, which the request's key already identifies.
    let messages = sending.read(&said.messages, key.as_deref().map(|_| ""), &mut errors).await?;
    let asked = one_shot.then_some(Asked::Commit);
    let print = StableHash::default().number(one_shot.into()).bytes(&body.bytes).finish();
    let key: Option<(Arc<str>, u64)> = key.map(|key| (key.into(), print));
    if !errors.is_empty() {
        let refused = Problem::fields(errors);
        // A message may have expired, or a service may have left the registry, since the first request.
        let owner = change.caller.0.subject.as_str().into();
        let earlier = begun_before(&hub, &owner, key.as_ref(), deadline).await?;
        let found = match earlier.filter(|found| found.transaction.key == key) {
            Some(found) if said.messages.is_empty() || !found.transaction.messages.is_empty() => found,
            // The first request has not added its messages, but it may be about to.
            Some(found) => give_up(&hub, &found.transaction, refused).await?,
            None => return Err(refused),
        };
        return answer(&hub, found, asked, true).await;
    }
    let passage = sending.pass(&messages).await?;
    let begin =
        Begin { asked: asked.filter(|_| messages.is_empty()), key, ..first_entry(&hub, &change, said) };
    passage.mark(run(&hub, &trace, begin, messages, asked, deadline).await)
}

fn is_one_shot(params: &mut Params) -> bool {
    let mode = params.text("mode");
    if mode.as_deref().is_some_and(|mode| mode != "one_shot") {
        params.wrong("`mode` must be one_shot");
    }
    mode.is_some()
}

/// The transaction that `owner` began with this key, if any, as long as its outcome can be queried.
///
/// The control state knows the keys of open transactions and of those that ended within the last minute. It forgets none before
/// the archive has it, so the archive has to be read after the state that lacks the key.
async fn begun_before(
    hub: &Hub,
    owner: &Arc<str>,
    key: Option<&(Arc<str>, u64)>,
    deadline: Instant,
) -> Result<Option<Found>, Problem> {
    let Some((key, _)) = key else { return Ok(None) };
    let read = || hub.store_call(deadline, hub.transactions.archived_under(owner, key, deadline));
    let before = hub.view.now();
    let (archived, state) = if before.transactions.of_key(owner, key).is_some() {
        (None, hub.read_control(true, deadline).await?)
    } else {
        // Both reads may ask other nodes. Together they take no longer than that of the archive, which a first call cannot avoid.
        let (archived, state) = tokio::join!(read(), hub.read_control(true, deadline));
        (Some(archived), state?)
    };
    let found = |transaction, archived| Found {
        transaction,
        archived,
        revision: state.revision,
        consistency: Consistency::Linearizable,
    };
    if let Some(known) = state.transactions.of_key(owner, key) {
        return Ok(Some(found(Arc::clone(known), false)));
    }
    // A transaction that `before` had already forgotten was in the archive when it was read. One that began later is in `state`,
    // unless a minute has passed between the two: then it may have been archived after the read.
    let archived = match archived.filter(|_| state.clock < before.clock.plus(KEPT)) {
        Some(archived) => archived,
        None => read().await,
    };
    Ok(archived.map_err(read_fault)?.map(|transaction| found(Arc::new(transaction), true)))
}

/// Begins the transaction, unless an earlier request with the same key has. Returns whether it has.
async fn begin_once(hub: &Hub, begin: Begin, deadline: Instant) -> Result<(Found, bool), Problem> {
    let has_key = begin.key.is_some();
    // The state machine recognises a key that another request uses from now on, but perhaps only for a minute. The command must
    // not come later than that.
    let latest = if has_key { deadline.min(hub.clock.instant() + KEPT / 2) } else { deadline };
    match begun_before(hub, &begin.owner, begin.key.as_ref(), deadline).await? {
        Some(found) if found.transaction.key == begin.key => return Ok((found, true)),
        Some(_) => return Err(Refused::KeyReused.into()),
        None => {}
    }
    let command = Command::Transaction(TransactionCommand::Begin(Box::new(begin)));
    let found = Found::after(submit(hub, hub.ids.request_id(), command, latest).await??)?;
    // It began with another entry than that of this request.
    let is_repeat = has_key && found.transaction.id.index() != found.revision;
    Ok((found, is_repeat))
}

fn first_entry(hub: &Hub, change: &Change, said: Said<'_>) -> Begin {
    let timeout = u32::try_from(hub.options.get().transaction_timeout.as_secs()).unwrap_or(u32::MAX);
    Begin {
        owner: change.caller.0.subject.as_str().into(),
        key: None,
        participants: said.participants.into_iter().map(|(_, who)| who).collect(),
        timeout_s: said.timeout_s.unwrap_or(timeout),
        metadata: said.metadata,
        asked: None,
        limit: hub.options.get().max_transactions,
    }
}

async fn run(
    hub: &Hub,
    trace: &Trace,
    begin: Begin,
    messages: Vec<NewMessage>,
    asked: Option<Asked>,
    deadline: Instant,
) -> Result<Response, Problem> {
    let has_key = begin.key.is_some();
    let (mut found, is_repeat) = begin_once(hub, begin, deadline).await?;
    let id = found.transaction.id;
    if let (Some(tracer), Some(span)) = (&hub.tracer, &trace.span) {
        tracer.begin_transaction(id.0.as_u128(), &**span);
    }
    // If the transaction already has its messages, an earlier request with the same key began it.
    if !messages.is_empty() && found.transaction.messages.is_empty() {
        found = match join(hub, id, messages, asked, deadline).await {
            Ok((joined, _)) => joined,
            // A repeated request continues where this one stopped.
            Err(problem) if has_key && problem.may_pass() => {
                return Err(problem.transaction(&found.transaction));
            }
            Err(problem) => give_up(hub, &found.transaction, problem).await?,
        };
    }
    answer(hub, found, asked, is_repeat).await
}

/// The answer to the request that began the transaction, or to its repeat.
async fn answer(
    hub: &Hub,
    mut found: Found,
    asked: Option<Asked>,
    is_repeat: bool,
) -> Result<Response, Problem> {
    let id = found.transaction.id;
    if let (Some(asked), Status::Active) = (asked, found.transaction.status()) {
        // An earlier request asked for this after a recovery, when the cluster kept no request to commit.
        let command = TransactionCommand::Ask { id, asked, if_version: None };
        found = propose(hub, id, command, hub.deadline()).await?;
    }
    let mut response = match asked {
        Some(_) => committed(hub, found).await?,
        None => begun(hub, &found),
    };
    if is_repeat {
        mark_repeat(&mut response);
    }
    Ok(placed(response, id))
}

/// Says that an earlier request has done all of this.
pub(super) fn mark_repeat(response: &mut Response) {
    response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
}

/// Rolls the transaction back, since its messages were not accepted, and returns the problem that they had. If it was committed
/// before, by another request with the same key or by one whose answer was lost, that is the result.
async fn give_up(hub: &Hub, begun: &Transaction, refused: Problem) -> Result<Found, Problem> {
    let id = begun.id;
    let by = Arc::clone(&begun.owner);
    let told = propose(hub, id, TransactionCommand::RollBack { id, by }, hub.deadline()).await;
    Err(match told {
        Ok(found) => {
            let decision = found.transaction.decision();
            if decision.is_some_and(|decision| decision.outcome == Outcome::Committed) {
                return Ok(found);
            }
            refused.transaction(&found.transaction)
        }
        // Another request with the same key may still commit it.
        Err(problem) if begun.key.is_some() => problem.transaction(begun).unknown(),
        Err(problem) => {
            tracing::debug!(%id, reason = problem.reason(), "not rolled back: it will run out of time");
            refused.transaction(begun)
        }
    })
}

fn begun(hub: &Hub, found: &Found) -> Response {
    let view = Json(BegunView::from(&*found.transaction));
    let mut response = found.answer(hub, (StatusCode::CREATED, view));
    tag(response.headers_mut(), found.transaction.version);
    response
}

fn placed(mut response: Response, id: TransactionId) -> Response {
    if let Ok(place) = HeaderValue::from_str(&format!("{PREFIX}/transactions/{id}")) {
        response.headers_mut().insert(LOCATION, place);
    }
    response
}
