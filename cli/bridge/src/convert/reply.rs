//! Converts replies: those of the hub's services for AMQP callers, and those of AMQP services for the hub.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::Duration;

use hub_storage::rabbitmq::bridge::{AmqpMessage, Publication};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use super::body::{self, ContentType};
use super::mapping::{Fields, Source};
use super::pointer::Pointer;
use super::{ConvertError, Template, celery};

const DEFAULT_TIMEOUT_SECONDS: u16 = 30;

/// What a service has made of a request.
#[derive(Debug)]
pub(crate) enum Reply {
    Result(Box<RawValue>),
    Error(String),
}

/// The bodies that an AMQP caller expects.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ReplyTemplates {
    body: Option<Template<ResultVariable>>,
    error: Option<Template<ErrorVariable>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ResultVariable {
    Id,
    Reply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ErrorVariable {
    Id,
    Error,
}

/// An AMQP program that waits for a reply.
#[derive(Debug)]
pub(crate) struct AmqpCaller {
    reply_to: String,
    correlation_id: Option<String>,
    request_id: Option<String>,
    content_type: Option<ContentType>,
}

impl AmqpCaller {
    /// `None` if the message asks for no reply.
    pub(super) fn of(
        request: &AmqpMessage<'_>,
        request_id: Option<String>,
        content_type: Option<ContentType>,
    ) -> Option<Self> {
        let reply_to = request.reply_to?.to_owned();
        Some(Self {
            reply_to,
            correlation_id: request.correlation_id.map(String::from),
            request_id,
            content_type,
        })
    }

    pub(crate) fn reply(
        &self,
        reply: &Reply,
        templates: &ReplyTemplates,
    ) -> Result<Publication, ConvertError> {
        let result = match reply {
            Reply::Result(result) => result,
            Reply::Error(error) => return self.error(error, templates),
        };
        // The hub shows a response without a body as an empty string.
        let json = if result.get() == "\"\"" { RawValue::NULL } else { result };

        if let Some(template) = &templates.body {
            let body = template.render(&|variable| match variable {
                ResultVariable::Id => to_raw_value(&self.request_id),
                ResultVariable::Reply => Ok(json.to_owned()),
            })?;
            return self.publication(body.get().as_bytes(), &ContentType::JSON, None);
        }

        // A reply has the content type of its request, if it fits that.
        let content_type = self.content_type.as_ref().unwrap_or(&ContentType::JSON);
        match body::encode(if content_type.is_json() { json } else { result }, content_type) {
            Ok(body) => self.publication(&body, content_type, None),
            Err(_) => self.publication(json.get().as_bytes(), &ContentType::JSON, None),
        }
    }

    fn error(&self, error: &str, templates: &ReplyTemplates) -> Result<Publication, ConvertError> {
        let body = match &templates.error {
            Some(template) => template.render(&|variable| match variable {
                ErrorVariable::Id => to_raw_value(&self.request_id),
                ErrorVariable::Error => to_raw_value(error),
            })?,
            None => to_raw_value(&json!({"error": error}))?,
        };
        self.publication(body.get().as_bytes(), &ContentType::JSON, Some(error))
    }

    fn publication(
        &self,
        body: &[u8],
        content_type: &ContentType,
        error: Option<&str>,
    ) -> Result<Publication, ConvertError> {
        Ok(Publication::reply(&AmqpMessage {
            routing_key: &self.reply_to,
            correlation_id: self.correlation_id.as_deref(),
            content_type: Some(content_type.as_str()),
            headers: error.map(|error| ("hub-error", error)).into_iter().collect(),
            body,
            ..AmqpMessage::default()
        })?)
    }
}

/// How to read the replies of an AMQP service.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ReplyMapping {
    timeout_seconds: Option<NonZeroU16>,
    content: Option<Source>,
    error: Option<Source>,
    /// The content of such a reply is an error.
    failed: Condition,
    /// Such a reply only reports progress.
    ignore: Condition,
}

/// Holds for a body that has one of the values at its pointer.
#[derive(Debug, Default, Deserialize)]
struct Condition(BTreeMap<Pointer, Vec<Value>>);

impl Condition {
    fn holds(&self, body: &RawValue) -> bool {
        let value_at = |pointer: &Pointer| serde_json::from_str::<Value>(pointer.find(body)?.get()).ok();
        self.0.iter().any(|(pointer, values)| value_at(pointer).is_some_and(|value| values.contains(&value)))
    }
}

impl ReplyMapping {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.map_or(DEFAULT_TIMEOUT_SECONDS, NonZeroU16::get).into())
    }

    /// Returns `None` if another reply will follow.
    pub(crate) fn read(
        &self,
        message: &AmqpMessage<'_>,
        default_type: &ContentType,
    ) -> Result<Option<Reply>, ConvertError> {
        // A service without a result may reply with nothing, whatever its content type.
        let body = match message.body {
            [] => RawValue::NULL.to_owned(),
            _ => body::decode(message, default_type)?.content,
        };
        if self.ignore.holds(&body) || celery::is_progress(&body) {
            return Ok(None);
        }

        let fields = Fields { message, body: &body };
        let error = self.error.as_ref().map(|source| fields.find(source)).transpose()?.flatten();
        if let Some(error) = error.filter(|error| !matches!(error.get(), "null" | "false" | "\"\"")) {
            return Ok(Some(error_reply(&error)));
        }

        let has_failed = self.failed.holds(&body);
        let content = match &self.content {
            Some(source) => fields.json(source)?.unwrap_or_else(|| RawValue::NULL.to_owned()),
            None => body,
        };
        Ok(Some(if has_failed { error_reply(&content) } else { Reply::Result(content) }))
    }
}

fn error_reply(error: &RawValue) -> Reply {
    Reply::Error(serde_json::from_str(error.get()).unwrap_or_else(|_| error.get().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_tells_results_errors_and_progress_apart() {
        let mapping = json!({"content": {"pointer": "/result"}, "error": {"pointer": "/err"}, "ignore": {"/status": ["RETRY"]}});
        let mapping: ReplyMapping = serde_json::from_value(mapping).unwrap();
        let read = |body: &str| {
            mapping.read(&AmqpMessage { body: body.as_bytes(), ..AmqpMessage::default() }, &ContentType::JSON)
        };

        assert!(
            matches!(read(r#"{"result": 1.0, "err": null}"#), Ok(Some(Reply::Result(json))) if json.get() == "1.0")
        );
        assert!(matches!(read(r#"{"err": "no stock"}"#), Ok(Some(Reply::Error(text))) if text == "no stock"));
        assert!(matches!(read(r#"{"err": {"a":1}}"#), Ok(Some(Reply::Error(text))) if text == r#"{"a":1}"#));
        assert!(matches!(read(r#"{"status": "RETRY", "err": "busy"}"#), Ok(None)));
        assert!(matches!(read("{}"), Err(ConvertError::Missing(_))));
    }

    #[test]
    fn only_three_states_of_a_celery_task_are_final() {
        let is_final = |body: Value| {
            let body = body.to_string();
            let message = AmqpMessage { body: body.as_bytes(), ..AmqpMessage::default() };
            ReplyMapping::default().read(&message, &ContentType::JSON).unwrap().is_some()
        };
        let state = |status| json!({"task_id": "1", "status": status, "result": 1, "traceback": null, "children": []});

        assert!(["SUCCESS", "FAILURE", "REVOKED"].map(state).into_iter().all(is_final));
        assert!(!["STARTED", "RETRY", "PROGRESS"].map(state).into_iter().any(is_final));
        assert!(is_final(json!({"task_id": "1", "status": "done"})), "another service's reply");
    }
}
