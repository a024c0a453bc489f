//! Frozen shape of the messages in sagas and schedules.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frozen::frozen;
use crate::id::ServiceName;
use crate::message::{Priority, Template};

frozen!(struct TemplateV1 of Template {
    sender: ServiceName,
    target: ServiceName,
    message_type: Arc<str>,
    content: Arc<str>,
    metadata: Option<Arc<str>>,
    correlation_id: Option<Arc<str>>,
    priority: Priority,
    max_retries: Option<u8>,
    ordering_key: Option<Arc<str>>,
    ttl_s: Option<u64>,
    keep_reply: bool,
});
