//! `POST /messages`, and how every message is admitted: its fields, its sender and its target are checked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, LOCATION};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control;
use hub_core::error::{FieldError, code};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Draft, IdempotencyKey, NewMessage, Status};
use hub_core::port::{AcceptMode, Accepted, ReadError, StoreError};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use serde::Serialize;
use utoipa::ToSchema;

use super::MessageInput;
use super::accept::accept;
use super::join::{attach, bind_to_transaction, scope_key_to_transaction};
use super::rate::check_rate_limits;
use super::read::read_problem;
use crate::extract::{Caller, Params, Trace, fingerprint, idempotency_key, read_body};
use crate::hub::{Hub, record_message_attributes};
use crate::json;
use crate::load::ShedClass;
use crate::problem::Problem;
use crate::v1::PREFIX;
use crate::v1::transaction::may_send_in;

/// `Idempotent-Replayed`: an earlier request with the same key had sent the message.
pub(in crate::v1) const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// Extra size of a body, besides content and metadata: for other fields and white space.
const BODY_SLACK: usize = 64 << 10;

/// Send a message
///
/// The answer is sent once the message is on stable storage. With an `Idempotency-Key`, the request can be repeated safely:
/// for 24 hours, the same key and body get the id of the first message, with its present `status`. Repeats count under the rate
/// limits, like every valid and permitted message. Messages refused by a limit do not count.
///
/// With a `transaction_id`, the message is `held`, and delivered only if that transaction commits.
#[utoipa::path(
    post,
    path = "/api/v1/messages",
    operation_id = "sendMessage",
    tag = "messages",
    params(
        ("allow_unregistered" = Option<bool>, Query, description = "Accept a message for an unregistered target; it waits until the target registers."),
        ("hold" = Option<bool>, Query, description = "Hold the message until its sender decides: `POST /messages/{id}/confirm` or `/discard`. `check` says where to ask the sender if it does not."),
        ("Idempotency-Key" = Option<String>, Header, description = "Up to 255 characters, quoted or not."),
    ),
    request_body = MessageInput,
    responses((
        status = 202,
        description = "The message is on stable storage.",
        body = AcceptedView,
        headers(
            ("Location" = String, description = "Path of the message."),
            ("Idempotent-Replayed" = Option<String>, description = "`true` when an earlier request with the same key had sent it."),
            ("RateLimit-Policy" = Option<String>, description = "The limits on the caller and on the target, if there are any: messages (`q`) in seconds (`w`) for the whole cluster."),
            ("RateLimit" = Option<String>, description = "What is left of them on this node (`r`), and in how many seconds there is more (`t`)."),
        ),
        example = json!({"id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10", "status": "pending", "created_at": "2026-11-23T08:55:00.123Z"}),
    )),
)]
pub(super) async fn send(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Extension(trace): Extension<Trace>,
    mut params: Params,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    let allow_unregistered = params.flag("allow_unregistered");
    let scope = if params.flag("hold") { CommitScope::Hold } else { CommitScope::Immediate };
    params.finish()?;
    let key = idempotency_key(&headers)?;
    let options = hub.options.get();
    let limits = &options.limits;
    let max_body_bytes = limits.max_content_bytes + limits.max_metadata_bytes + BODY_SLACK;
    let body = read_body(&hub, &headers, body, max_body_bytes, false).await?;
    let mut admission = Admission::new(&hub, &caller, &trace, allow_unregistered).scope(scope);
    let mut admitted = [admission.admit(Item { text: json::text(&body.bytes)?, key }).await];
    admission.admit_repeats(&mut admitted).await;
    let [admitted] = admitted;
    let message = admitted.inspect_err(|_| hub.metrics.refused.inc())?;
    hub.shed(ShedClass::of(message.priority))?;
    let rate_limits = check_rate_limits(&hub, &caller, std::iter::once(&message.target), true).await;
    let rate_limits = rate_limits.inspect_err(|_| hub.metrics.refused.inc())?;
    rate_limits.add_headers(write(&hub, message, &trace, admission.deadline()).await)
}

async fn write(
    hub: &Hub,
    message: NewMessage,
    trace: &Trace,
    deadline: Instant,
) -> Result<Response, Problem> {
    let id = message.id;
    let transaction = message.transaction();
    let traced = trace.span.as_ref().map(|span| (span, message.target.clone()));
    let accepted = accept(hub, vec![message], AcceptMode::Each, deadline).await;
    match accepted.map(|mut results| results.pop()) {
        Ok(Some(Ok(accepted))) => {
            if let Some((span, target)) = traced {
                record_message_attributes(&**span, &target, &accepted);
            }
            if let Some(transaction) = transaction {
                let joined = attach(hub, transaction, std::slice::from_ref(&accepted), None, deadline).await;
                joined.map_err(|problem| problem.message_id(accepted.id))?;
            }
            Ok(accepted_response(hub, accepted))
        }
        Ok(Some(Err(refusal))) => {
            hub.metrics.refused.inc();
            Err(refusal)
        }
        Ok(None) => Err(store_problem(id, StoreError::Unknown("the store gave no result".into()))),
        Err(error) => Err(store_problem(id, error)),
    }
}

/// Names the message in a problem whose outcome is unknown.
fn store_problem(id: MessageId, error: StoreError) -> Problem {
    let unknown = matches!(error, StoreError::Unknown(_));
    let problem = Problem::from(error);
    if unknown { problem.message_id(id) } else { problem }
}

/// A message that was accepted.
#[derive(Debug, Serialize, ToSchema)]
pub struct AcceptedView {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: MessageId,
    /// Its state: `pending` or `held` for a new message, and the present one for a repeat.
    #[schema(value_type = String, example = "pending")]
    pub status: Status,
    /// When it was accepted.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Timestamp,
    /// True when an earlier request with the same key had sent it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub replayed: bool,
}

impl From<Accepted> for AcceptedView {
    fn from(accepted: Accepted) -> Self {
        let Accepted { id, status, created_at, replayed } = accepted;
        Self { id, status, created_at, replayed }
    }
}

fn accepted_response(hub: &Hub, accepted: Accepted) -> Response {
    let replayed = accepted.replayed;
    let counter = if replayed { &hub.metrics.replayed } else { &hub.metrics.accepted };
    counter.inc();
    let location = HeaderValue::from_str(&format!("{PREFIX}/messages/{}", accepted.id));
    let view = AcceptedView { replayed: false, ..accepted.into() };
    let Ok(bytes) = serde_json::to_vec(&view) else { return Problem::internal().into_response() };
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = StatusCode::ACCEPTED;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Ok(location) = location {
        headers.insert(LOCATION, location);
    }
    if replayed {
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
    }
    response
}

/// How long a fresh read of the registry may take, when this node does not know a target.
const REGISTRY_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Who decides whether the messages of a request are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitScope {
    /// Nobody, or the transaction that a message names.
    Immediate,
    /// Their sender: they wait for its decision.
    Hold,
    /// The transaction that the request is about; `None` if it has no id yet.
    Transaction(Option<TransactionId>),
}

impl CommitScope {
    /// Refuses fields of a message that contradict this.
    fn check(self, draft: &mut Draft) {
        // A `check` that could not be read is reported already, so it does not count as missing.
        let has_check = draft.check.is_some() || draft.errors.iter().any(|error| error.pointer == "/check");
        let mut refuse = |pointer, detail| draft.errors.push(FieldError::invalid(pointer, detail));
        match self {
            Self::Immediate if draft.check.take().is_some() => {
                refuse("/check", "is allowed only with `?hold=true`");
            }
            Self::Hold if draft.transaction_id.take().is_some() => {
                refuse("/transaction_id", "cannot be combined with `?hold=true`: use one or the other");
            }
            Self::Hold if !has_check => {
                refuse("/check", "is required with `?hold=true`: where to ask the sender for its decision");
            }
            Self::Transaction(_) if draft.check.take().is_some() => {
                refuse("/check", "is not allowed in a transaction, which decides about its messages");
            }
            Self::Transaction(_) if draft.transaction_id.take().is_some() => {
                refuse("/transaction_id", "is not allowed here: the request already names the transaction");
            }
            _ => {}
        }
    }
}

/// What all messages of one request share.
pub(super) struct Admission<'a> {
    hub: &'a Hub,
    caller: &'a Caller,
    trace: &'a Trace,
    allow_unregistered: bool,
    now: Timestamp,
    deadline: Instant,
    view: control::State,
    scope: CommitScope,
    /// The transactions that messages named, and whether the caller may send in them.
    transactions: BTreeMap<TransactionId, Result<(), Problem>>,
    /// The result of the fresh read after a target was missing. There is only one such read.
    fresh: Option<Result<(), ReadError>>,
    /// How many messages were read.
    count: usize,
    /// Messages that came too late, unless they repeat earlier ones.
    late: Vec<Late>,
}

/// A message that was refused because it has expired or the registry does not allow it now. It may repeat one that was accepted
/// before that.
struct Late {
    /// Its place in the request.
    place: usize,
    message: NewMessage,
    /// The key under which the first one was stored.
    key: IdempotencyKey,
}

/// A message's own text, and the idempotency key from its request.
pub(super) struct Item<'a> {
    pub(super) text: &'a str,
    pub(super) key: Option<String>,
}

impl<'a> Admission<'a> {
    pub(super) fn new(hub: &'a Hub, caller: &'a Caller, trace: &'a Trace, allow_unregistered: bool) -> Self {
        let now = hub.clock.now();
        let deadline = hub.deadline();
        let scope = CommitScope::Immediate;
        let transactions = BTreeMap::new();
        let view = hub.view.current();
        Self {
            hub,
            caller,
            trace,
            allow_unregistered,
            now,
            deadline,
            view,
            scope,
            transactions,
            fresh: None,
            count: 0,
            late: Vec::new(),
        }
    }

    /// Sets who decides about the messages.
    pub(super) fn scope(self, scope: CommitScope) -> Self {
        Self { scope, ..self }
    }

    /// When the request must be answered.
    pub(super) const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Reads and checks one message. [`Self::admit_repeats`] must follow after the last one.
    pub(super) async fn admit(&mut self, item: Item<'_>) -> Result<NewMessage, Problem> {
        let place = self.count;
        self.count += 1;
        let mut draft = Draft::parse(item.text).map_err(|error| not_json(item.text, error))?;
        self.scope.check(&mut draft);
        let key = draft.idempotency_key.clone().or(item.key);
        let options = self.hub.options.get();
        let entry = (self.hub.ids.message_id(self.now), self.now, options.max_age);
        let (mut message, expired) = draft
            .check_repeatable(&options.limits, entry, self.caller.0.service.as_ref())
            .map_err(Problem::fields)?;
        self.caller.require_sender(&message.sender)?;
        let (target, too_late) = match expired {
            Some(expired) => (None, Some(Problem::fields(vec![expired]))),
            None => self.receiver(&message).await?,
        };
        let too_late = match (too_late, &key) {
            (Some(problem), None) => return Err(problem),
            (too_late, _) => too_late,
        };
        if let Some(seconds) = target.and_then(|service| service.delivery.max_age_s) {
            message.too_old_at = message.due_at().plus(Duration::from_secs(seconds.into()));
        }
        message.traceparent = self.trace.parent.clone();
        message.idempotency = key.map(|key| IdempotencyKey {
            caller: self.caller.0.subject.clone(),
            key,
            fingerprint: fingerprint(item.text.as_bytes()),
        });
        if let Some(id) = message.transaction() {
            self.may_join(id).await?;
            bind_to_transaction(&mut message, id);
        }
        let Some(problem) = too_late else { return Ok(message) };
        self.late.extend(self.first_key(&message).map(|key| Late { place, message, key }));
        Err(problem)
    }

    /// The key under which the store has the first message if this one repeats it; `None` if that cannot be told.
    fn first_key(&self, message: &NewMessage) -> Option<IdempotencyKey> {
        let key = message.idempotency.clone()?;
        match self.scope {
            CommitScope::Transaction(id) => id.map(|id| scope_key_to_transaction(key, id)),
            CommitScope::Immediate | CommitScope::Hold => Some(key),
        }
    }

    /// Admits messages after all that were refused only because they came too late, if they repeat messages that were accepted in
    /// time: the store then gives the first answer again. `admitted` has the results of [`Self::admit`], in order.
    pub(super) async fn admit_repeats(&mut self, admitted: &mut [Result<NewMessage, Problem>]) {
        if self.late.is_empty() {
            return;
        }
        let late = std::mem::take(&mut self.late);
        let keys: Vec<IdempotencyKey> = late.iter().map(|late| late.key.clone()).collect();
        let asked = self.hub.store.find_repeats(&keys, self.deadline);
        let repeats = self.hub.store_call(self.deadline, asked).await.map_err(read_problem);
        for (at, Late { place, message, .. }) in late.into_iter().enumerate() {
            let Some(result) = admitted.get_mut(place) else { continue };
            match &repeats {
                Ok(repeats) if repeats.get(at) == Some(&true) => *result = Ok(message),
                Ok(_) => {}
                // The message may have been accepted, so it cannot be called refused.
                Err(problem) => *result = Err(problem.clone()),
            }
        }
    }

    /// Whether the caller may send in this transaction: looked up once.
    async fn may_join(&mut self, id: TransactionId) -> Result<(), Problem> {
        if let Some(known) = self.transactions.get(&id) {
            return known.clone();
        }
        let may = may_send_in(self.hub, self.caller, id, self.deadline).await;
        self.transactions.insert(id, may.clone());
        may
    }

    /// The target's registration, if there is one, and why the registry does not allow the message.
    async fn receiver(
        &mut self,
        message: &NewMessage,
    ) -> Result<(Option<Arc<Service>>, Option<Problem>), Problem> {
        let target = match self.target(&message.target).await {
            Err(problem) if problem.code() == code::UNKNOWN_TARGET => return Ok((None, Some(problem))),
            found => found?,
        };
        let unfit = target.as_deref().filter(|service| !service.accepts(&message.message_type));
        let refusal = unfit.map(|service| type_refused(service, &message.message_type));
        Ok((target, refusal))
    }

    /// The target's registration; `None` only if the sender allows unregistered targets.
    async fn target(&mut self, name: &ServiceName) -> Result<Option<Arc<Service>>, Problem> {
        if let Some(service) = self.view.services.get(name) {
            return Ok(Some(Arc::clone(service)));
        }
        if self.allow_unregistered {
            return Ok(None);
        }
        if self.fresh.is_none() {
            // Leave time for the write: messages to known targets are accepted even without a leader.
            let deadline = self.deadline.min(self.hub.clock.instant() + REGISTRY_READ_TIMEOUT);
            let read = self.hub.read_control(true, deadline).await;
            self.fresh = Some(read.map(|view| self.view = view));
        }
        if let Some(service) = self.view.services.get(name) {
            return Ok(Some(Arc::clone(service)));
        }
        if let Some(Err(error)) = &self.fresh {
            return Err(error.clone().into());
        }
        Err(Problem::new(code::UNKNOWN_TARGET, format!("no service {name} is registered")))
    }
}

fn type_refused(service: &Service, message_type: &str) -> Problem {
    Problem::fields(vec![FieldError {
        pointer: "/message_type".to_owned(),
        code: code::TYPE_REFUSED,
        detail: format!("{} does not take messages of type {message_type:?}", service.name),
    }])
}

/// Malformed text, with line and column.
fn not_json(text: &str, error: hub_core::json::JsonError) -> Problem {
    match error {
        hub_core::json::JsonError::Malformed { at } => {
            let (line, column) = hub_core::json::line_and_column(text, at);
            Problem::new(
                code::NOT_JSON,
                format!("the body is not well-formed JSON at line {line} column {column}"),
            )
        }
        hub_core::json::JsonError::TooDeep { .. } => {
            Problem::fields(vec![FieldError::invalid("", error.to_string())])
        }
    }
}
