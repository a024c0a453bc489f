//! A delivery as an HTTP request: its body and its headers.

use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use hub_core::message::{MAX_REPLY_BYTES, Message, SagaExtras};
use hub_core::origin::{SagaOrigin, ScheduleOrigin};
use hub_core::registry::{BodyFormat, Instance, KeyFormat, Service};
use hub_core::time::{Moment, with_dates};
use hub_core::trace::TraceContext;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use hyper::{Method, Uri};

use super::signature::sign;
use super::{Call, HUB_USER_AGENT, MAX_KEPT_BODY, SendState};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const HUB_ATTEMPT: HeaderName = HeaderName::from_static("hub-attempt");
const HUB_SNOOZES: HeaderName = HeaderName::from_static("hub-snoozes");
const HUB_SIGNATURE: HeaderName = HeaderName::from_static("hub-signature");
const WEBHOOK_ID: HeaderName = HeaderName::from_static("webhook-id");
const WEBHOOK_TIMESTAMP: HeaderName = HeaderName::from_static("webhook-timestamp");
const WEBHOOK_SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");
const CE_ID: HeaderName = HeaderName::from_static("ce-id");
const CE_SOURCE: HeaderName = HeaderName::from_static("ce-source");
const CE_TYPE: HeaderName = HeaderName::from_static("ce-type");
const CE_TIME: HeaderName = HeaderName::from_static("ce-time");
const CE_SPECVERSION: HeaderName = HeaderName::from_static("ce-specversion");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// One attempt to deliver one message.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    pub message: &'a Message,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// How often the message was snoozed.
    pub snoozes: u32,
    /// The service that receives it.
    pub service: &'a Service,
    /// The instance of the service that is called.
    pub instance: &'a Instance,
    pub now: Moment,
    /// The [trace context](hub_core::trace) that the request carries.
    pub context: Option<&'a str>,
}

impl Delivery<'_> {
    /// The request; `None` if the instance's URL and the path do not form a valid URL.
    #[must_use]
    pub fn to_call(&self, timeout: std::time::Duration) -> Option<Call> {
        let id = self.message.id.to_string();
        let created_at = with_dates(self.now, || self.message.created_at.to_string());
        let body = match self.body_format() {
            BodyFormat::Envelope => self.envelope(&id, &created_at),
            BodyFormat::Content => self.message.content.to_string(),
        };
        let headers = self.headers(&id, &created_at, &body);
        let uri = self.uri()?;

        Some(Call {
            method: Method::POST,
            uri,
            headers,
            body: body.into(),
            timeout,
            body_limit: if self.message.keeps_reply() { MAX_REPLY_BYTES } else { MAX_KEPT_BODY },
            needs_certain_refusal: self.message.saga().is_some(),
            send_state: SendState::default(),
        })
    }

    /// The steps of a saga always get the envelope: their replies do not fit into headers.
    fn body_format(&self) -> BodyFormat {
        if self.message.saga().is_some() { BodyFormat::Envelope } else { self.service.delivery.body }
    }

    fn uri(&self) -> Option<Uri> {
        let base = &self.instance.url;
        let path = &self.service.delivery.path;
        let mut text = String::with_capacity(base.len() + path.len());
        text.push_str(base);
        text.push_str(path);
        Uri::from_maybe_shared(Bytes::from(text)).ok()
    }

    /// `content` and `metadata` are JSON text that was checked when the message was accepted; they are sent
    /// unchanged.
    fn envelope(&self, id: &str, created_at: &str) -> String {
        // No `..` here: decide for each new field whether the target gets it, here and in
        // `add_envelope_headers`.
        let Message {
            sender,
            target,
            message_type,
            content,
            metadata,
            ordering_key,
            // The target gets the key, the tenant, the publication, the saga and the schedule, but not what
            // only steers the hub.
            extras: _,
            // The caller has formatted these.
            id: _,
            created_at: _,
            // The trace goes into the headers. The others only steer the hub.
            traceparent: _,
            priority: _,
            expires_at: _,
            max_retries: _,
        } = self.message;
        let metadata = metadata.as_deref().unwrap_or("{}");
        let mut body = String::with_capacity(224 + 2 * message_type.len() + content.len() + metadata.len());
        // Ids, names and times hold nothing that JSON escapes; writing to a string cannot fail.
        let _ = write!(
            body,
            r#"{{"id":"{id}","sender_service":"{sender}","target_service":"{target}","message_type":"#
        );
        push_json(&mut body, message_type);
        body.push_str(r#","content":"#);
        body.push_str(content);
        body.push_str(r#","metadata":"#);
        body.push_str(metadata);
        let _ = write!(body, r#","created_at":"{created_at}","attempt":{}"#, self.attempt);
        if let Some(key) = self.message.delivery_key() {
            let _ = write!(body, r#","idempotency_key":"{key}""#);
        }
        if let Some(key) = ordering_key {
            body.push_str(r#","ordering_key":"#);
            push_json(&mut body, key);
        }
        if let Some(tenant) = self.message.tenant() {
            body.push_str(r#","tenant":"#);
            push_json(&mut body, tenant);
        }
        if let Some((topic, publication)) = self.message.publication() {
            let _ = write!(body, r#","topic":"{topic}","publication_id":"{publication}""#);
        }
        if let Some(SagaExtras { origin, replies, signals, waits, dropped_replies }) = self.message.saga() {
            let SagaOrigin { id, step, phase } = origin;
            let phase = phase.into_str();
            let _ = write!(
                body,
                r#","saga":{{"id":"{id}","step":"{step}","phase":"{phase}","replies":{replies}"#
            );
            if !dropped_replies.is_empty() {
                let _ = write!(body, r#","dropped_replies":{}"#, serde_json::json!(dropped_replies));
            }
            if let Some(signals) = signals {
                let _ = write!(body, r#","signals":{signals}"#);
            }
            body.push_str(if *waits { r#","waits":true}"# } else { "}" });
        }
        if let Some(ScheduleOrigin { name, scheduled_at }) = self.message.schedule() {
            let _ = write!(body, r#","schedule":{{"name":"{name}","scheduled_at":"{scheduled_at}"}}"#);
        }
        body.push('}');
        body
    }

    fn headers(&self, id: &str, created_at: &str, body: &str) -> HeaderMap {
        let message = self.message;
        let mut headers = HeaderMap::with_capacity(16 + self.service.delivery.headers.len());
        // Add these first: the hub's own headers below replace them.
        add_service_headers(&mut headers, &self.service.delivery.headers);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(USER_AGENT, HUB_USER_AGENT);
        headers.insert(HUB_ATTEMPT, HeaderValue::from(self.attempt));
        if self.snoozes > 0 {
            headers.insert(HUB_SNOOZES, HeaderValue::from(self.snoozes));
        }
        headers.insert(CE_SPECVERSION, HeaderValue::from_static("1.0"));
        let timestamp = self.now.date.as_millis().div_euclid(1000);
        headers.insert(WEBHOOK_TIMESTAMP, HeaderValue::from(timestamp));
        if let Some(id) = header(id) {
            headers.insert(CE_ID, id.clone());
            headers.insert(WEBHOOK_ID, id.clone());
            let key = match (self.service.delivery.idempotency_key, message.delivery_key()) {
                (KeyFormat::Bare, None) => Some(id),
                (KeyFormat::Bare, Some(key)) => header(&key.to_string()),
                (KeyFormat::Quoted, key) => header(&format!("\"{}\"", key.unwrap_or(message.id.0))),
            };
            headers.extend(key.map(|key| (IDEMPOTENCY_KEY, key)));
        }
        let signature = sign(&self.service.secrets, id, timestamp, body.as_bytes(), self.now.time);
        let trace = self.context.and_then(TraceContext::parse);
        for (name, value) in [
            (WEBHOOK_SIGNATURE, signature.as_deref().and_then(header)),
            (TRACEPARENT, trace.and_then(|trace| header(trace.parent))),
            (TRACESTATE, trace.and_then(|trace| header(trace.state?))),
            (CE_SOURCE, header(message.sender.as_str())),
            (CE_TYPE, header(&cloud_event_value(&message.message_type))),
            (CE_TIME, header(created_at)),
        ] {
            if let Some(value) = value {
                headers.insert(name, value);
            }
        }
        if self.body_format() == BodyFormat::Content {
            self.add_envelope_headers(&mut headers);
            let signature =
                sign(&self.service.secrets, id, timestamp, &signed_headers(&headers), self.now.time);
            headers.extend(signature.as_deref().and_then(header).map(|value| (HUB_SIGNATURE, value)));
        }
        headers
    }

    /// Adds the fields of the envelope for which CloudEvents has no attribute of its own.
    fn add_envelope_headers(&self, headers: &mut HeaderMap) {
        let mut add = |name: &'static str, text: &str| {
            headers
                .extend(header(&cloud_event_value(text)).map(|value| (HeaderName::from_static(name), value)));
        };
        add("ce-target", self.message.target.as_str());
        add("ce-attempt", &self.attempt.to_string());
        if let Some(metadata) = &self.message.metadata {
            add("ce-metadata", metadata);
        }
        if let Some(key) = &self.message.ordering_key {
            add("ce-orderingkey", key);
        }
        if let Some(tenant) = self.message.tenant() {
            add("ce-tenant", tenant);
        }
        if let Some((topic, publication)) = self.message.publication() {
            add("ce-topic", topic.as_str());
            add("ce-publicationid", &publication.to_string());
        }
        if let Some(schedule) = self.message.schedule() {
            add("ce-schedule", schedule.name.as_str());
            add("ce-scheduledat", &schedule.scheduled_at);
        }
    }
}

/// What `Hub-Signature` covers: a line `name:value` for each `ce-*` header, sorted by name. This is never
/// JSON, so the signature of a body cannot pass for that of the headers.
fn signed_headers(headers: &HeaderMap) -> Vec<u8> {
    let mut signed: Vec<_> = headers.iter().filter(|(name, _)| name.as_str().starts_with("ce-")).collect();
    signed.sort_unstable_by_key(|(name, _)| name.as_str());
    signed
        .iter()
        .flat_map(|(name, value)| [name.as_ref(), b":".as_slice(), value.as_bytes(), b"\n"])
        .flatten()
        .copied()
        .collect()
}

/// Adds headers that a service asked for. They were checked when it registered.
pub fn add_service_headers(headers: &mut HeaderMap, service_headers: &[(Arc<str>, Arc<str>)]) {
    for (name, value) in service_headers {
        if let (Ok(name), Some(value)) = (HeaderName::from_bytes(name.as_bytes()), header(value)) {
            headers.insert(name, value);
        }
    }
}

fn header(text: &str) -> Option<HeaderValue> {
    HeaderValue::from_str(text).ok()
}

fn push_json(out: &mut String, text: &str) {
    match serde_json::to_string(text) {
        Ok(quoted) => out.push_str(&quoted),
        // A string always has a JSON form.
        Err(_) => out.push_str("\"\""),
    }
}

/// Percent-encodes the characters that the CloudEvents HTTP binding (3.1.3.2) does not allow in a header.
fn cloud_event_value(text: &str) -> std::borrow::Cow<'_, str> {
    let plain = |byte: u8| (0x21..=0x7e).contains(&byte) && byte != b'"' && byte != b'%';
    if text.bytes().all(plain) {
        return text.into();
    }
    let mut encoded = String::with_capacity(text.len() * 3);
    for byte in text.bytes() {
        if plain(byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded.into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hub_core::delivery::RetryPolicy;
    use hub_core::message::{Extras, Priority};
    use hub_core::registry::{DeliverySettings, Health, HealthCheck};
    use hub_core::time::Timestamp;
    use serde_json::json;

    use super::*;

    fn service() -> Service {
        Service {
            name: "target".parse().unwrap(),
            version: None,
            instances: Default::default(),
            delivery: DeliverySettings::default(),
            retry: RetryPolicy::default(),
            health_check: HealthCheck::default(),
            breaker: None,
            transactions_path: None,
            message_types: Vec::new(),
            metadata: None,
            tags: Vec::new(),
            owners: None,
            label: None,
            paused: false,
            pause: None,
            secrets: Vec::new(),
            revision: 1,
            created_at: Timestamp::EPOCH,
            updated_at: Timestamp::EPOCH,
        }
    }

    fn instance() -> Instance {
        Instance {
            id: "one".parse().unwrap(),
            url: "http://127.0.0.1:1".into(),
            weight: 100,
            health: Health::Passing,
            maintenance: false,
            health_since: Timestamp::EPOCH,
            registered_at: Timestamp::EPOCH,
        }
    }

    fn message(created_at: Timestamp) -> Message {
        Message {
            id: "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10".parse().unwrap(),
            sender: "sender".parse().unwrap(),
            target: "target".parse().unwrap(),
            message_type: "greeting".into(),
            content: "1".into(),
            metadata: None,
            priority: Priority::default(),
            created_at,
            expires_at: None,
            max_retries: None,
            traceparent: None,
            ordering_key: None,
            extras: None,
        }
    }

    #[test]
    fn the_step_of_a_saga_has_its_own_idempotency_key_and_names_the_dropped_replies() {
        const KEY: &str = "019ab0c4-7d1e-7a3b-8f52-000000000001";
        let origin =
            serde_json::from_value(json!({"id": KEY, "step": "pay", "phase": "compensation"})).unwrap();
        let saga = SagaExtras {
            dropped_replies: vec!["pay".parse().unwrap()],
            ..SagaExtras::new(origin, r#"{"pay":null}"#)
        };
        let context = json!(saga.to_context().unwrap());
        let extras = Extras { saga: Some(saga), delivery_key: KEY.parse().ok(), ..Extras::default() };
        let message = Message { extras: Some(Arc::new(extras)), ..message(Timestamp::EPOCH) };

        for (format, expected) in
            [(KeyFormat::Bare, KEY.to_owned()), (KeyFormat::Quoted, format!("\"{KEY}\""))]
        {
            let mut service = service();
            service.delivery.idempotency_key = format;
            let delivery = Delivery {
                message: &message,
                attempt: 1,
                snoozes: 0,
                service: &service,
                instance: &instance(),
                now: Moment { time: Timestamp::EPOCH, date: Timestamp::EPOCH },
                context: None,
            };

            let call = delivery.to_call(Duration::from_secs(1)).unwrap();

            let body: serde_json::Value = serde_json::from_slice(&call.body).unwrap();
            assert_eq!(call.headers[IDEMPOTENCY_KEY], expected);
            assert_eq!(call.headers[WEBHOOK_ID], message.id.to_string());
            assert_eq!([&body["idempotency_key"], &body["saga"]], [&json!(KEY), &context]);
        }
    }

    #[test]
    fn targets_get_true_dates_where_the_cluster_was_founded_a_day_ahead() {
        let date: Timestamp = "2026-12-20T08:00:05Z".parse().unwrap();
        let now = Moment { time: date.plus(Duration::from_secs(86_400)), date };
        let message = message(now.time.minus(Duration::from_secs(5)));
        let service = service();
        let instance = instance();
        let delivery = Delivery {
            message: &message,
            attempt: 1,
            snoozes: 0,
            service: &service,
            instance: &instance,
            now,
            context: None,
        };
        let call = || delivery.to_call(Duration::from_secs(1)).unwrap();
        // A test message is delivered while its request is handled, with true dates.
        for call in [call(), with_dates(now, call)] {
            let body: serde_json::Value = serde_json::from_slice(&call.body).unwrap();
            assert_eq!(body["created_at"], "2026-12-20T08:00:00.000Z");
            assert_eq!(call.headers[CE_TIME], "2026-12-20T08:00:00.000Z");
            assert_eq!(call.headers[WEBHOOK_TIMESTAMP], date.as_millis().div_euclid(1000).to_string());
        }
    }

    #[test]
    fn cloud_event_headers_are_percent_encoded() {
        assert_eq!(cloud_event_value("character.created"), "character.created");
        assert_eq!(cloud_event_value("Euro € \"%\""), "Euro%20%E2%82%AC%20%22%25%22");
    }
}
