//! Turns a call to a transaction's participant into an HTTP request, and the response into a result that the
//! domain understands.

use std::time::Duration;

use bytes::Bytes;
use hub_core::delivery::TransportError;
use hub_core::port::HeldMessage;
use hub_core::registry::{Instance, KeyFormat, Service};
use hub_core::time::{Moment, Timestamp};
use hub_core::trace::TraceContext;
use hub_core::transaction::{self, Participant, Transaction, TransactionId};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use hyper::{Method, Uri};

use super::delivery::add_service_headers;
use super::participant_response::interpret;
use super::signature::sign;
use super::{Call, FullResponse, HUB_USER_AGENT, MAX_DRAINED_BODY, SendState};

/// One call to one participant.
#[derive(Clone, Copy, Debug)]
pub struct Callback<'a> {
    /// The transaction, as the cluster has agreed on it.
    pub transaction: &'a Transaction,
    pub participant: &'a Participant,
    /// The call; `None` asks for its `status`.
    pub call: Option<transaction::Call>,
    pub service: &'a Service,
    /// The instance of the service that is called.
    pub instance: &'a Instance,
    /// The term in which the caller leads.
    pub epoch: u64,
    /// When the participant may ask for the outcome by itself.
    pub deadline: Timestamp,
    pub now: Moment,
    /// The [trace context](hub_core::trace) that the request carries.
    pub context: &'a str,
}

impl Callback<'_> {
    /// The request; `None` if the instance's URL and the path do not form a valid URL.
    #[must_use]
    pub fn request(&self, timeout: Duration) -> Option<Call> {
        let body = if self.call.is_some() { self.body() } else { String::new() };
        let headers = self.headers(&body);
        let method = if self.call.is_some() { Method::POST } else { Method::GET };
        let uri = self.uri()?;
        let send_state = SendState::default();
        Some(Call {
            method,
            uri,
            headers,
            body: body.into(),
            timeout,
            body_limit: MAX_DRAINED_BODY,
            needs_certain_refusal: false,
            send_state,
        })
    }

    fn phase(&self) -> &'static str {
        self.call.map_or("status", <&str>::from)
    }

    fn uri(&self) -> Option<Uri> {
        let registered = self.service.transactions_path.as_deref().unwrap_or(Service::TRANSACTIONS_PATH);
        let path = self.participant.path.as_deref().unwrap_or(registered);
        let text = format!("{}{}/{}", self.instance.url, path.trim_end_matches('/'), self.phase());
        Uri::from_maybe_shared(Bytes::from(text)).ok()
    }

    /// The metadata of the transaction and of the participant are JSON text that was checked on arrival. Ids
    /// contain nothing that JSON escapes.
    fn body(&self) -> String {
        let metadata = self.transaction.metadata.as_deref().unwrap_or("{}");
        let own = self.participant.metadata.as_deref();
        let own = own.map(|text| format!(r#","own_metadata":{text}"#)).unwrap_or_default();
        format!(
            r#"{{"transaction_id":"{}","branch":"{}","phase":"{}","metadata":{metadata}{own}}}"#,
            self.transaction.id,
            self.participant.id,
            self.phase(),
        )
    }

    fn headers(&self, body: &str) -> HeaderMap {
        let id = self.transaction.id;
        let key = format!("{id}:{}:{}", self.participant.id, self.phase());
        let timestamp = self.now.date.as_millis().div_euclid(1000);
        let delivery = &self.service.delivery;
        let mut headers = HeaderMap::with_capacity(16 + delivery.headers.len());
        // Add these first: the hub's own headers below replace them.
        add_service_headers(&mut headers, &delivery.headers);
        let mut set = |name: &'static str, text: String| {
            if let Ok(value) = HeaderValue::from_maybe_shared(Bytes::from(text)) {
                headers.insert(HeaderName::from_static(name), value);
            }
        };
        set("hub-tx-id", id.to_string());
        set("hub-tx-branch", self.participant.id.to_string());
        set("hub-tx-phase", self.phase().to_owned());
        set("hub-tx-epoch", self.epoch.to_string());
        set("hub-tx-deadline", self.now.date_of(self.deadline).to_string());
        if let Some(decision) = self.transaction.decision() {
            set("hub-tx-decision-index", decision.index.to_string());
        }
        if let Some(trace) = TraceContext::parse(self.context) {
            set("traceparent", trace.parent.to_owned());
        }
        if let Some(signature) = sign(&self.service.secrets, &key, timestamp, body.as_bytes(), self.now.time)
        {
            set("webhook-signature", signature);
        }
        let idempotency_key = match delivery.idempotency_key {
            KeyFormat::Bare => key.clone(),
            KeyFormat::Quoted => format!("\"{key}\""),
        };
        set("idempotency-key", idempotency_key);
        set("webhook-id", key);
        set("webhook-timestamp", timestamp.to_string());
        headers.insert(USER_AGENT, HUB_USER_AGENT);
        if !body.is_empty() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        headers
    }
}

/// The trace context of a call that is not recorded, marked as not sampled. A transaction has a trace of its
/// own, and `span`, which is not zero, names the call in it.
#[must_use]
pub fn unsampled_context(id: TransactionId, span: u64) -> String {
    format!("00-{}-{span:016x}-00", id.0.simple())
}

/// Asks the sender of a held message for its decision: `GET {url}{path}?message_id=…`. If it answers with the
/// `state` `committed`, the message is delivered; with `aborted`, it never is.
#[must_use]
pub fn check_back_request(
    held: &HeldMessage,
    path: &str,
    (service, instance): (&Service, &Instance),
    now: Moment,
    timeout: Duration,
) -> Option<Call> {
    let id = held.id.to_string();
    let timestamp = now.date.as_millis().div_euclid(1000);
    let uri = Uri::from_maybe_shared(Bytes::from(format!("{}{path}?message_id={id}", instance.url))).ok()?;
    let mut headers = HeaderMap::with_capacity(4 + service.delivery.headers.len());
    // Add these first: the hub's own headers below replace them.
    add_service_headers(&mut headers, &service.delivery.headers);
    headers.insert(USER_AGENT, HUB_USER_AGENT);
    headers.insert("webhook-timestamp", HeaderValue::from(timestamp));
    let signature = sign(&service.secrets, &id, timestamp, b"", now.time);
    for (name, text) in [("webhook-signature", signature), ("webhook-id", Some(id))] {
        if let Some(value) = text.and_then(|text| HeaderValue::from_maybe_shared(Bytes::from(text)).ok()) {
            headers.insert(name, value);
        }
    }
    let send_state = SendState::default();
    Some(Call {
        method: Method::GET,
        uri,
        headers,
        body: Bytes::new(),
        timeout,
        body_limit: MAX_DRAINED_BODY,
        needs_certain_refusal: false,
        send_state,
    })
}

/// Turns the response, or the failure, into a result that the domain understands.
#[must_use]
pub fn parse_response(full_response: &Result<FullResponse, TransportError>) -> transaction::CallResult {
    match full_response {
        Ok(FullResponse { response, content_type, body_end, .. }) => {
            let content_type = content_type.as_ref().and_then(|value| value.to_str().ok());
            interpret(response.status, content_type, &response.body, *body_end)
        }
        Err(error) => transaction::CallResult::NoResponse(error.into_str()),
    }
}
