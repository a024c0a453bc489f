//! A message that the hub sends later on a caller's behalf, for a saga or a schedule.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::correlation::with_correlation_id;
use super::{Extras, NewMessage, Priority, late_due_time};
use crate::id::{MessageId, ServiceName};
use crate::time::Timestamp;

/// A checked message without its id and its times. [`NewMessage`] explains the fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Template {
    pub sender: ServiceName,
    /// The target service or topic.
    pub target: ServiceName,
    pub message_type: Arc<str>,
    /// JSON text.
    pub content: Arc<str>,
    /// JSON text of an object.
    pub metadata: Option<Arc<str>>,
    /// `metadata.correlation_id`.
    pub correlation_id: Option<Arc<str>>,
    /// Higher first.
    pub priority: Priority,
    /// Retries after the first attempt.
    pub max_retries: Option<u8>,
    pub ordering_key: Option<Arc<str>>,
    /// The message expires this many seconds after its creation.
    pub ttl_s: Option<u64>,
    /// Whether the target's response is kept whole.
    pub keep_reply: bool,
    pub tenant: Option<Arc<str>>,
}

impl From<NewMessage> for Template {
    fn from(message: NewMessage) -> Self {
        // No `..` here: decide for each new field whether sagas and schedules can set it.
        let NewMessage {
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id,
            priority,
            max_retries,
            ordering_key,
            created_at,
            expires_at,
            extras,
            id: _,
            deliver_at: _,
            too_old_at: _,
            traceparent: _,
            idempotency: _,
            hold: _,
        } = message;
        Self {
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id,
            priority,
            max_retries,
            ordering_key,
            ttl_s: expires_at.map(|end| end.since(created_at).as_secs()),
            tenant: extras.as_ref().and_then(|extras| extras.tenant.clone()),
            keep_reply: extras.is_some_and(|extras| extras.keep_reply),
        }
    }
}

impl Template {
    /// A message with the default of each optional field.
    #[must_use]
    pub fn new(sender: ServiceName, target: ServiceName, message_type: &str, content: &str) -> Self {
        Self {
            sender,
            target,
            message_type: message_type.into(),
            content: content.into(),
            metadata: None,
            correlation_id: None,
            priority: Priority::default(),
            max_retries: None,
            ordering_key: None,
            ttl_s: None,
            keep_reply: false,
            tenant: None,
        }
    }

    /// Bytes of its type, content and metadata.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.message_type.len() + self.content.len() + self.metadata.as_deref().map_or(0, str::len)
    }

    /// The message with this [derived id](super::derived_id), to be stored `now`. It gets `correlation_id`
    /// unless it has its own.
    pub(crate) fn to_message(
        &self,
        id: MessageId,
        correlation_id: &str,
        extras: Extras,
        now: Timestamp,
        max_age: Duration,
    ) -> NewMessage {
        let created_at = id.time();
        let (correlation_id, metadata) = match &self.correlation_id {
            Some(own) => (Arc::clone(own), self.metadata.clone()),
            None => {
                let metadata = with_correlation_id(self.metadata.as_deref(), correlation_id, usize::MAX);
                (correlation_id.into(), metadata.or_else(|| self.metadata.clone()))
            }
        };
        NewMessage {
            id,
            sender: self.sender.clone(),
            target: self.target.clone(),
            message_type: Arc::clone(&self.message_type),
            content: Arc::clone(&self.content),
            metadata,
            correlation_id: Some(correlation_id),
            priority: self.priority,
            created_at,
            deliver_at: late_due_time(created_at, now),
            expires_at: self.ttl_s.map(|seconds| created_at.plus(Duration::from_secs(seconds))),
            too_old_at: now.plus(max_age),
            max_retries: self.max_retries,
            traceparent: None,
            idempotency: None,
            hold: None,
            ordering_key: self.ordering_key.clone(),
            extras: Some(Arc::new(Extras { tenant: self.tenant.clone(), ..extras })),
        }
    }
}
