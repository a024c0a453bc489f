//! Problems (RFC 9457): the format of every response that is not a success.

use std::borrow::Cow;
use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::error::{CATALOGUE, Code, Explanation, FieldError, code};
use hub_core::id::{SagaId, ServiceName};
use hub_core::saga;
use hub_core::transaction::{Outcome, Status, Transaction, TransactionId};
use hub_types::problem::{BranchVote, FieldProblem, Problem as ProblemBody};
use serde_json::value::RawValue;

use crate::challenge::challenge;

/// The media type of problems.
pub const PROBLEM_JSON: &str = "application/problem+json";

/// The prefix of a problem's type; the code follows.
const TYPE_BASE: &str = "urn:message-hub:problem:";

/// Longest detail, in bytes. Details and pointers may quote the request.
const MAX_DETAIL_BYTES: usize = 2_048;
/// Longest pointer or detail of one field, in bytes.
const MAX_FIELD_TEXT_BYTES: usize = 512;

/// A response that is not a success. Handlers return it as a value; the outermost layer writes it, with the
/// request's trace id and path.
#[derive(Clone, Debug)]
pub struct Problem {
    code: Code,
    detail: Cow<'static, str>,
    extensions: Option<Box<ProblemExtensions>>,
}

/// Fields that only some problems have.
#[derive(Clone, Debug, Default)]
struct ProblemExtensions {
    cause: Option<String>,
    retry_after: Option<Duration>,
    errors: Vec<FieldError>,
    outcome: Option<&'static str>,
    message_id: Option<String>,
    message_ids: Option<Vec<Option<String>>>,
    message_status: Option<&'static str>,
    results: Option<Box<RawValue>>,
    allow: Option<HeaderValue>,
    scope: Option<Scope>,
    violated_policies: Vec<&'static str>,
    bound: Option<&'static str>,
    saga_open: Option<bool>,
    saga: Option<(SagaId, saga::Status)>,
    saga_compensating: bool,
    saga_equal: bool,
    compensated_by: Option<ServiceName>,
    transaction: Option<TransactionId>,
    transaction_status: Option<Status>,
    votes: Vec<BranchVote>,
    headers: HeaderMap,
    sender: Option<ServiceName>,
    item_problems: Vec<Problem>,
}

impl ProblemExtensions {
    /// A body with only these fields.
    fn body(&self) -> ProblemBody {
        let field_problem = |error: &FieldError| FieldProblem {
            pointer: error.pointer.clone(),
            code: error.code.to_string(),
            detail: error.detail.clone(),
        };

        ProblemBody {
            retry_after_ms: self.retry_after.map(millis),
            errors: self.errors.iter().map(field_problem).collect(),
            outcome: self.outcome.map(str::to_owned),
            message_id: self.message_id.clone(),
            message_ids: self.message_ids.clone(),
            message_status: self.message_status.map(str::to_owned),
            results: self.results.clone(),
            violated_policies: self.violated_policies.iter().copied().map(str::to_owned).collect(),
            saga_open: self.saga_open,
            saga_id: self.saga.map(|(id, _)| id),
            saga_status: self.saga.map(|(_, status)| status.into_str().to_owned()),
            saga_compensating: self.saga_compensating,
            saga_equal: self.saga_equal,
            compensated_by: self.compensated_by.as_ref().map(ServiceName::to_string),
            bound: self.bound.map(str::to_owned),
            transaction_id: self.transaction.map(|id| id.0),
            transaction_status: self.transaction_status.map(|status| status.into_str().to_owned()),
            votes: self.votes.clone(),
            ..ProblemBody::default()
        }
    }
}

/// The problems of the messages that a batch has refused, although its response is a success.
#[derive(Clone)]
pub(crate) struct ItemProblems(pub(crate) Vec<Problem>);

/// The catalogue's entry of a code.
#[must_use]
pub fn explain(code: Code) -> Option<&'static Explanation> {
    CATALOGUE.binary_search_by_key(&code, |entry| entry.code).ok().and_then(|at| CATALOGUE.get(at))
}

impl Problem {
    /// A problem with its detail: a sentence for people about this occurrence.
    pub fn new(code: Code, detail: impl Into<Cow<'static, str>>) -> Self {
        let mut detail = detail.into();
        if let Cow::Owned(text) = &mut detail {
            truncate(text, MAX_DETAIL_BYTES);
        }
        Self { code, detail, extensions: None }
    }

    /// A fault of the hub itself. The response gives no details: the cause is in the log.
    #[must_use]
    pub fn internal() -> Self {
        Self::new(code::INTERNAL, "the request failed inside message-hub; its log has the cause")
    }

    /// Fields that are not valid. One code for all if they share it. Lists only the first few.
    #[must_use]
    pub fn fields(mut errors: Vec<FieldError>) -> Self {
        errors.truncate(FieldError::MAX_LISTED);
        for error in &mut errors {
            truncate(&mut error.pointer, MAX_FIELD_TEXT_BYTES);
            truncate(&mut error.detail, MAX_FIELD_TEXT_BYTES);
        }
        let first = errors.first().map_or(code::INVALID_FIELDS, |error| error.code);
        let shared = errors.iter().all(|error| error.code == first);
        let detail = match (errors.len(), errors.first()) {
            (1, Some(only)) => Cow::Owned(describe_field(only)),
            (count @ FieldError::MAX_LISTED, _) => {
                Cow::Owned(format!("at least {count} fields are not valid; `errors` has the first ones"))
            }
            (count, _) => Cow::Owned(format!("{count} fields are not valid; see `errors`")),
        };
        let mut problem = Self::new(if shared { first } else { code::INVALID_FIELDS }, detail);
        problem.extensions().errors = errors;
        problem
    }

    /// The errors of a part of a larger body, at `pointer`; the problem itself if the part is not the cause.
    pub(crate) fn into_fields(self, pointer: &str) -> Result<Vec<FieldError>, Self> {
        match self.extensions {
            Some(parts) if !parts.errors.is_empty() => {
                Ok(parts.errors.into_iter().map(|error| error.with_prefix(pointer)).collect())
            }
            None if self.code == code::UNKNOWN_TARGET => {
                let pointer = format!("{pointer}/target_service");
                Ok(vec![FieldError { pointer, code: self.code, detail: self.detail.into_owned() }])
            }
            None if self.code == code::ACCESS_DENIED => Ok(vec![FieldError {
                pointer: pointer.to_owned(),
                code: self.code,
                detail: self.detail.into_owned(),
            }]),
            _ => Err(self),
        }
    }

    fn extensions(&mut self) -> &mut ProblemExtensions {
        self.extensions.get_or_insert_with(Box::default)
    }

    /// Sets the time after which a retry may succeed.
    #[must_use]
    pub fn retry_after(mut self, wait: Duration) -> Self {
        self.extensions().retry_after = Some(wait);
        self
    }

    /// The same problem under another code.
    pub(crate) fn with_code(self, code: Code) -> Self {
        Self { code, ..self }
    }

    /// The same problem in other words.
    pub(crate) fn with_detail(self, detail: String) -> Self {
        Self { extensions: self.extensions, ..Self::new(self.code, detail) }
    }

    /// Marks the outcome as unknown.
    #[must_use]
    pub fn outcome_unknown(mut self) -> Self {
        self.extensions().outcome = Some("unknown");
        self
    }

    /// Adds the state of the transaction that the problem is about.
    #[must_use]
    pub fn transaction_status(mut self, status: Status) -> Self {
        let parts = self.extensions();
        parts.transaction_status = Some(status);
        parts.outcome = match status {
            Status::Committing | Status::Committed => Some(Outcome::Committed.into_str()),
            Status::Aborting | Status::Aborted => Some(Outcome::Aborted.into_str()),
            _ => parts.outcome,
        };
        self
    }

    /// Adds the id and the state of the transaction that the problem is about.
    #[must_use]
    pub fn transaction(self, transaction: &Transaction) -> Self {
        let mut problem = self.transaction_status(transaction.status());
        problem.extensions().transaction = Some(transaction.id);
        problem
    }

    /// Adds the participants' votes.
    #[must_use]
    pub fn votes(mut self, votes: Vec<BranchVote>) -> Self {
        self.extensions().votes = votes;
        self
    }

    /// Whether the request certainly had no effect.
    pub(crate) fn had_no_effect(&self) -> bool {
        let unknown = self.extensions.as_ref().is_some_and(|parts| parts.outcome == Some("unknown"));
        !unknown && self.code != code::INTERNAL
    }

    /// Whether a retry may succeed shortly.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.status().as_u16(), 429 | 503 | 504)
    }

    /// Adds the cause, which only the log shows.
    #[must_use]
    pub fn with_cause(mut self, cause: impl Into<String>) -> Self {
        self.extensions().cause = Some(cause.into());
        self
    }

    /// Adds the id of the message that the problem is about.
    #[must_use]
    pub fn message_id(mut self, id: impl ToString) -> Self {
        self.extensions().message_id = Some(id.to_string());
        self
    }

    /// Adds the ids of a batch's messages, in order; `None` for one that was refused.
    #[must_use]
    pub fn message_ids(mut self, ids: Vec<Option<String>>) -> Self {
        self.extensions().message_ids = Some(ids);
        self
    }

    /// Adds the message's state, which did not allow the change.
    #[must_use]
    pub fn message_status(mut self, status: &'static str) -> Self {
        self.extensions().message_status = Some(status);
        self
    }

    /// The result for each message of a batch.
    #[must_use]
    pub fn results(mut self, results: Box<RawValue>) -> Self {
        self.extensions().results = Some(results);
        self
    }

    /// Adds the methods that the path supports.
    #[must_use]
    pub fn allow(mut self, methods: HeaderValue) -> Self {
        self.extensions().allow = Some(methods);
        self
    }

    /// Adds a scope that would allow the call.
    #[must_use]
    pub fn required_scope(mut self, scope: Scope) -> Self {
        self.extensions().scope = Some(scope);
        self
    }

    /// Adds the bound of the backlog that was reached.
    #[must_use]
    pub fn bound(mut self, name: &'static str) -> Self {
        self.extensions().bound = Some(name);
        self
    }

    /// Says whether the saga is open, if that is known.
    #[must_use]
    pub fn saga_open(mut self, is_open: Option<bool>) -> Self {
        self.extensions().saga_open = is_open;
        self
    }

    /// Names the saga whose state is the cause.
    #[must_use]
    pub fn saga(mut self, id: SagaId, status: saga::Status) -> Self {
        self.extensions().saga = Some((id, status));
        self
    }

    /// Says that this saga compensates, or may be about to.
    #[must_use]
    pub fn saga_compensating(mut self) -> Self {
        self.extensions().saga_compensating = true;
        self
    }

    /// Says whether this saga does what the request asks for.
    #[must_use]
    pub fn saga_equal(mut self, is_equal: bool) -> Self {
        self.extensions().saga_equal = is_equal;
        self
    }

    /// Names the service that compensates the step of a late signal.
    #[must_use]
    pub fn compensated_by(mut self, service: Option<ServiceName>) -> Self {
        self.extensions().compensated_by = service;
        self
    }

    /// Adds the name of an exceeded limit.
    #[must_use]
    pub fn violated_policy(mut self, name: &'static str) -> Self {
        self.extensions().violated_policies.push(name);
        self
    }

    /// Adds headers to the response.
    #[must_use]
    pub fn headers(mut self, headers: HeaderMap) -> Self {
        if !headers.is_empty() {
            self.extensions().headers.extend(headers);
        }
        self
    }

    /// Names the service whose message is refused, if the token may be that of another. The response does not
    /// show it.
    pub(crate) fn set_sender(&mut self, sender: ServiceName) {
        self.extensions().sender = Some(sender);
    }

    pub(crate) fn sender(&self) -> Option<&ServiceName> {
        self.extensions.as_ref()?.sender.as_ref()
    }

    /// Adds the problems of the messages that a batch has refused.
    pub(crate) fn with_item_problems(mut self, problems: Vec<Self>) -> Self {
        self.extensions().item_problems = problems;
        self
    }

    /// Those problems of its messages, or else this one.
    pub(crate) fn root_causes(&self) -> &[Self] {
        match &self.extensions {
            Some(parts) if !parts.item_problems.is_empty() => &parts.item_problems,
            _ => std::slice::from_ref(self),
        }
    }

    /// Its detail for a reader who does not have the response, and so cannot look into `errors`.
    pub(crate) fn summary(&self) -> String {
        match &self.extensions {
            Some(parts) if parts.errors.len() > 1 => {
                parts.errors.iter().map(describe_field).collect::<Vec<_>>().join("; ")
            }
            _ => self.detail.to_string(),
        }
    }

    /// The title of its code.
    pub(crate) fn title(&self) -> &'static str {
        explain(self.code).map_or("Internal error", |entry| entry.title)
    }

    /// Its code.
    #[must_use]
    pub const fn code(&self) -> Code {
        self.code
    }

    /// Why it happened, for the log: its cause if known, otherwise its detail.
    pub(crate) fn reason(&self) -> &str {
        let cause = self.extensions.as_ref().and_then(|parts| parts.cause.as_deref());
        cause.unwrap_or(&self.detail)
    }

    /// Its HTTP status.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        explain(self.code)
            .and_then(|entry| StatusCode::from_u16(entry.status).ok())
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// As it is written, for the request `trace_id` of the path `instance`.
    #[must_use]
    pub fn body(&self, trace_id: Option<&str>, instance: Option<&str>) -> ProblemBody {
        ProblemBody {
            kind: format!("{TYPE_BASE}{}", self.code),
            title: self.title().to_owned(),
            status: self.status().as_u16(),
            detail: Some(self.detail.to_string()),
            instance: instance.map(str::to_owned),
            code: self.code.to_string(),
            cure: instance.and_then(|_| explain(self.code)).map(|entry| entry.cure.to_owned()),
            trace_id: trace_id.map(str::to_owned),
            prepared: (self.code == code::ROLLED_BACK).then_some(false),
            ..self.extensions.as_deref().map(ProblemExtensions::body).unwrap_or_default()
        }
    }

    /// The whole response.
    #[must_use]
    pub fn render(&self, trace_id: &str, instance: &str) -> Response {
        let bytes = serde_json::to_vec(&self.body(Some(trace_id), Some(instance))).unwrap_or_default();
        let mut response = Response::new(bytes.into());
        *response.status_mut() = self.status();
        let headers = response.headers_mut();
        headers.extend(self.extensions.iter().flat_map(|parts| parts.headers.clone()));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if let Some(wait) = self.extensions.as_ref().and_then(|parts| parts.retry_after) {
            headers.insert(RETRY_AFTER, HeaderValue::from(millis(wait).div_ceil(1_000).max(1)));
        }
        if let Some(methods) = self.extensions.as_ref().and_then(|parts| parts.allow.clone()) {
            headers.insert(axum::http::header::ALLOW, methods);
        }
        let scope = self.extensions.as_ref().and_then(|parts| parts.scope);
        if let Some(challenge) = challenge(self.code, &self.detail, scope) {
            headers.insert(axum::http::header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// Leaves the writing to the outermost layer, which knows the request.
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = Response::new(axum::body::Body::empty());
        *response.status_mut() = self.status();
        response.extensions_mut().insert(self);
        response
    }
}

/// Cuts a text after `max` bytes, marks the cut, and frees the rest.
fn truncate(text: &mut String, max: usize) {
    if text.len() > max {
        text.truncate(text.floor_char_boundary(max));
        text.push('…');
        text.shrink_to_fit();
    }
}

fn millis(wait: Duration) -> u64 {
    u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)
}

fn describe_field(error: &FieldError) -> String {
    let name = if error.pointer.is_empty() { "the body" } else { &error.pointer };
    format!("{name}: {}", error.detail)
}
