//! What every read and write of the control state shares: barriers, request ids, and the headers that
//! describe the state that was read.

use std::borrow::Cow;
use std::fmt::Display;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::header::ETAG;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use axum::response::{IntoResponse, Response};
use hub_core::audit;
use hub_core::control::{Command, Refusal, Reply, State};
use hub_core::error::code;
use hub_core::id::{RequestId, ServiceName};
use hub_core::port::Consistency;
use hub_core::registry::Service;

use crate::extract::{Caller, Params, reject_body, reject_preconditions, request_id};
use crate::hub::Hub;
use crate::prefix::PREFIX;
use crate::problem::Problem;

/// `Hub-Revision`: the log index that was read or written.
pub(crate) const HUB_REVISION: HeaderName = HeaderName::from_static("hub-revision");
/// `Hub-Consistency`: `linearizable`, or `stale` for a response that may lag, as lists of messages always
/// may.
pub(crate) const HUB_CONSISTENCY: HeaderName = HeaderName::from_static("hub-consistency");
/// `Hub-Known-Leader`: the leader of `control`, as this node knows.
pub(crate) const HUB_KNOWN_LEADER: HeaderName = HeaderName::from_static("hub-known-leader");

/// Maximum length of an operator's name, and of the reason that is stored with a change, in bytes.
const MAX_AUDIT_TEXT_BYTES: usize = 200;
/// The audit log and the node's log keep this much of `Hub-Reason`.
const MAX_REASON_CHARS: usize = 500;

/// How long a response waits for the audit log.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The control state for a read, and how fresh it is.
pub(crate) struct ControlRead {
    /// The state.
    pub(crate) state: State,
    consistency: Consistency,
}

/// Reads the control state.
pub(crate) async fn read(hub: &Hub, consistency: Consistency) -> Result<ControlRead, Problem> {
    let fresh = consistency == Consistency::Linearizable;
    let state = hub.read_control(fresh, hub.deadline()).await?;
    Ok(ControlRead { state, consistency })
}

impl ControlRead {
    /// A registered service.
    pub(crate) fn service(&self, name: &ServiceName) -> Result<Arc<Service>, Problem> {
        self.state.services.get(name).cloned().ok_or_else(|| no_service(name))
    }

    /// A response with headers for the state that it was read from.
    pub(crate) fn respond(&self, hub: &Hub, response: impl IntoResponse) -> Response {
        let mut response = response.into_response();
        set_revision_headers(hub, response.headers_mut(), self.state.revision, self.consistency);
        response
    }
}

/// Sets the headers for the state that a response was read from.
pub(crate) fn set_revision_headers(
    hub: &Hub,
    headers: &mut HeaderMap,
    revision: u64,
    consistency: Consistency,
) {
    headers.insert(HUB_REVISION, HeaderValue::from(revision));
    headers.insert(HUB_CONSISTENCY, HeaderValue::from_static(consistency_name(consistency)));
    if let Some(leader) = hub.control.leadership().leader {
        headers.insert(HUB_KNOWN_LEADER, HeaderValue::from(leader.0));
    }
}

/// The response to the change with this log index.
pub(crate) fn change_response(hub: &Hub, index: u64, response: impl IntoResponse) -> Response {
    let mut response = response.into_response();
    set_revision_headers(hub, response.headers_mut(), index, Consistency::Linearizable);
    response
}

/// Sets `ETag` to the revision, epoch or version of what is shown.
pub(crate) fn set_etag(headers: &mut HeaderMap, revision: u64) {
    if let Ok(revision) = HeaderValue::from_str(&format!("\"{revision}\"")) {
        headers.insert(ETAG, revision);
    }
}

/// The problem for a service that does not exist.
pub(crate) fn no_service(name: &ServiceName) -> Problem {
    Problem::new(code::NO_SERVICE, format!("no service {name} is registered"))
}

/// The name of a consistency in the API.
pub(crate) const fn consistency_name(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::Linearizable => "linearizable",
        Consistency::Stale => "stale",
    }
}

/// A requested change.
pub(crate) struct ChangeRequest {
    /// The caller.
    pub(crate) caller: Caller,
    /// The request's headers.
    pub(crate) headers: HeaderMap,
    /// The reason, for the audit log.
    pub(crate) reason: Option<Arc<str>>,
    method: Method,
    uri: Uri,
    /// What is changed, for the log.
    resource: OnceLock<Arc<str>>,
}

impl FromRequestParts<Arc<Hub>> for ChangeRequest {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, hub: &Arc<Hub>) -> Result<Self, Problem> {
        let caller = Caller::authenticate(parts, hub).await?;
        let headers = parts.headers.clone();
        let method = parts.method.clone();
        let uri = parts.uri.clone();
        let reason = headers
            .get("hub-reason")
            .map(|reason| decode_header(reason).chars().take(MAX_REASON_CHARS).collect::<String>().into());
        Ok(Self { caller, headers, reason, method, uri, resource: OnceLock::new() })
    }
}

/// A header that people write: UTF-8, or Latin-1, in which browsers and many libraries send it.
fn decode_header(value: &HeaderValue) -> Cow<'_, str> {
    let bytes = value.as_bytes();
    let latin_1 = |_| bytes.iter().map(|byte| char::from(*byte)).collect();
    std::str::from_utf8(bytes).map_or_else(latin_1, Cow::Borrowed)
}

/// The text without control characters, cut to the length that an audit record can hold; `None` if nothing is
/// left.
pub(super) fn audit_text(text: &str) -> Option<Arc<str>> {
    let text: String = text.chars().filter(|char| !char.is_control()).collect();
    let text = text.trim();
    let fitting = text.get(..text.floor_char_boundary(MAX_AUDIT_TEXT_BYTES))?;
    (!fitting.is_empty()).then(|| fitting.into())
}

/// A service after a change, whether it is new, and its secret if it may be shown.
pub(crate) type ChangedService = (Arc<Service>, bool, Option<Arc<str>>);

/// The result of a change.
pub(crate) struct ChangeResult {
    /// Log index of the change.
    pub(crate) index: u64,
    /// The state machine's reply; never a refusal.
    pub(crate) reply: Reply,
}

impl ChangeRequest {
    /// Refuses a query, a condition and a body, for changes that need only a path.
    pub(crate) async fn require_path_only(
        &self,
        hub: &Hub,
        params: Params,
        body: Body,
    ) -> Result<(), Problem> {
        params.finish()?;
        reject_preconditions(&self.headers)?;
        reject_body(hub, body).await
    }

    /// Proposes the command, and writes the audit record when it took effect.
    pub(crate) async fn propose(
        &self,
        hub: &Hub,
        command: Command,
        deadline: Instant,
    ) -> Result<ChangeResult, Problem> {
        let request = request_id(&self.headers, &self.caller, &self.method, self.path(), &*hub.ids)?;
        let changed = submit(hub, request, command, deadline).await??;
        self.log_change();
        Ok(changed)
    }

    /// The caller as the audit log names it: 1 to 200 bytes, no control characters.
    pub(crate) fn actor(&self) -> Arc<str> {
        audit_text(&self.caller.0.actor()).unwrap_or_else(|| "unnamed".into())
    }

    /// The reason, cut to the length that is stored with a change: as long as [`Self::actor`].
    pub(crate) fn comment(&self) -> Option<Arc<str>> {
        self.reason.as_deref().and_then(audit_text)
    }

    /// Runs an operator's action, and records it in the audit log: `ACTION.asked` before it is tried, then
    /// `ACTION` if it succeeded, or `ACTION.refused` if it certainly had no effect. If this process ends or
    /// the caller disconnects meanwhile, only the first record remains: the outcome is unknown.
    pub(crate) async fn audited<T>(
        &self,
        hub: &Hub,
        action: &'static str,
        target: impl Display,
        work: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let target = self.set_resource(target);
        let note = async |action: String| {
            write_audit_records(hub, vec![self.audit_record(hub, action.into(), Arc::clone(&target))]).await;
        };
        note(format!("{action}.asked")).await;
        let done = work.await;
        match &done {
            Ok(_) => note(action.to_owned()).await,
            Err(problem) if problem.had_no_effect() => note(format!("{action}.refused")).await,
            Err(_) => {}
        }
        done
    }

    /// Whether the audit log leaves a change out. `is_own` says that the caller's service makes it for
    /// itself, which is routine for a workload, but not for a person who speaks for that service.
    pub(crate) fn is_routine(&self, is_own: bool) -> bool {
        is_own && !self.caller.0.is_person()
    }

    /// Adds a record that has details of the change in the place of a reason.
    pub(crate) async fn audit_details(&self, hub: &Hub, action: &str, target: impl Display, details: String) {
        let record = self.audit_record(hub, action.into(), target.to_string().into());
        write_audit_records(hub, vec![audit::Record { reason: Some(details.into()), ..record }]).await;
    }

    pub(super) fn audit_record(&self, hub: &Hub, action: Arc<str>, target: Arc<str>) -> audit::Record {
        let now = hub.clock.now();
        let actor = self.actor();
        let reason = self.reason.clone();
        audit::Record { id: hub.ids.message_id(now).0, at: now, actor, action, target, reason }
    }

    /// The path below `/api/v1`. Request ids depend on it, so it must be the same in all versions.
    fn path(&self) -> &str {
        let path = self.uri.path();
        path.strip_prefix(PREFIX).unwrap_or(path)
    }

    /// Names what the call changes: a service, a node, a job. The first name stays.
    pub(crate) fn set_resource(&self, resource: impl Display) -> Arc<str> {
        Arc::clone(self.resource.get_or_init(|| resource.to_string().into()))
    }

    /// Logs who changed what. In JSON lines, `target` is the name of this log.
    pub(crate) fn log_change(&self) {
        tracing::info!(
            target: "hub_api::audit",
            subject = self.caller.0.actor(),
            method = %self.method,
            path = self.path(),
            resource = self.resource.get().map(|name| &**name),
            reason = self.reason.as_deref(),
            "changed"
        );
    }
}

/// Proposes the command. Returns its result, or why it had no effect.
pub(crate) async fn submit(
    hub: &Hub,
    request: RequestId,
    command: Command,
    deadline: Instant,
) -> Result<Result<ChangeResult, Refusal>, Problem> {
    let committed = hub.propose(request, command, deadline).await?;
    match committed.reply {
        Reply::Refused(refusal) => Ok(Err(refusal)),
        Reply::Skipped => {
            tracing::error!("the leader skipped a command that this node proposed");
            Err(Problem::internal())
        }
        reply => Ok(Ok(ChangeResult { index: committed.index, reply })),
    }
}

/// Writes audit records. If the store does not accept them, the action continues, and only the node's log has
/// them.
pub(crate) async fn write_audit_records(hub: &Hub, records: Vec<audit::Record>) {
    let deadline = hub.clock.instant() + AUDIT_TIMEOUT;
    let written = hub.store_call(deadline, hub.audit.write(records.clone(), deadline)).await;
    if let Err(error) = written {
        tracing::warn!(target: "hub_api::audit", %error, ?records, "not written down");
    }
}

/// The problem if the state machine's reply to a change is about something else. `what` is what was to be
/// changed.
pub(crate) fn unexpected_reply(reply: &Reply, what: &str) -> Problem {
    tracing::error!(?reply, "unexpected reply to a change of {what}");
    Problem::internal()
}

impl ChangeResult {
    /// The service in the reply, with whether it is new and its secret if it may be shown.
    pub(crate) fn service(self) -> Result<ChangedService, Problem> {
        match self.reply {
            Reply::Service { service, created, secret } => Ok((service, created, secret)),
            other => Err(unexpected_reply(&other, "a service")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::{Debug, Write};

    use hub_core::access::Principal;
    use parking_lot::Mutex;
    use tracing::field::Field;
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    use super::*;

    /// Keeps the fields of what is logged.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<String>>);

    impl Subscriber for Log {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn event(&self, event: &Event<'_>) {
            let mut fields = self.0.lock();
            event.record(&mut |field: &Field, value: &dyn Debug| {
                write!(fields, "{field}={value:?} ").unwrap()
            });
        }

        fn enter(&self, _: &Id) {}

        fn exit(&self, _: &Id) {}
    }

    #[test]
    fn the_log_names_what_was_changed() {
        let subject = "ann".to_owned();
        let caller = Caller(Arc::new(Principal { subject, ..Principal::default() }));
        let change = ChangeRequest {
            caller,
            headers: HeaderMap::new(),
            reason: None,
            method: Method::POST,
            uri: Uri::from_static("/api/v1/services/register"),
            resource: OnceLock::new(),
        };
        change.set_resource("inventory");
        let log = Log::default();
        tracing::subscriber::with_default(log.clone(), || change.log_change());
        let fields = log.0.lock();
        assert!(fields.contains("resource=\"inventory\""), "{fields}");
        assert!(fields.contains("path=\"/services/register\""), "{fields}");
    }

    #[test]
    fn a_reason_keeps_its_letters_however_they_are_sent() {
        for bytes in ["zurück".as_bytes(), b"zur\xfcck"] {
            assert_eq!(decode_header(&HeaderValue::from_bytes(bytes).unwrap()), "zurück");
        }
    }
}
