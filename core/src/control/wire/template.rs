//! Frozen shape of the messages in sagas and schedules.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::ServiceName;
use crate::message::{Priority, Template};

#[derive(Serialize, Deserialize)]
pub(super) struct TemplateV1 {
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
    options: OptionsV1,
}

/// Released versions have the flag `keep_reply` here, which is encoded like the first two variants.
#[derive(Serialize, Deserialize)]
enum OptionsV1 {
    None,
    KeepReply,
    WithTenant { keep_reply: bool, tenant: Arc<str> },
}

impl From<Template> for TemplateV1 {
    fn from(template: Template) -> Self {
        let Template {
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id,
            priority,
            max_retries,
            ordering_key,
            ttl_s,
            keep_reply,
            tenant,
        } = template;
        let options = match tenant {
            Some(tenant) => OptionsV1::WithTenant { keep_reply, tenant },
            None if keep_reply => OptionsV1::KeepReply,
            None => OptionsV1::None,
        };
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
            ttl_s,
            options,
        }
    }
}

impl From<TemplateV1> for Template {
    fn from(template: TemplateV1) -> Self {
        let TemplateV1 {
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id,
            priority,
            max_retries,
            ordering_key,
            ttl_s,
            options,
        } = template;
        let (keep_reply, tenant) = match options {
            OptionsV1::None => (false, None),
            OptionsV1::KeepReply => (true, None),
            OptionsV1::WithTenant { keep_reply, tenant } => (keep_reply, Some(tenant)),
        };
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
            ttl_s,
            keep_reply,
            tenant,
        }
    }
}
