//! Frozen shapes of the messages in sagas and schedules.

use std::sync::Arc;

use prost::Message;
use serde::{Deserialize, Serialize};

use super::tagged::{malformed, narrow, parse};
use crate::codec::CodecError;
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

/// With [tagged fields](super::tagged).
#[derive(Clone, PartialEq, Message)]
pub(super) struct TemplateV2 {
    #[prost(string, tag = "1")]
    sender: String,
    #[prost(string, tag = "2")]
    target: String,
    #[prost(string, tag = "3")]
    message_type: String,
    #[prost(string, tag = "4")]
    content: String,
    #[prost(string, optional, tag = "5")]
    metadata: Option<String>,
    #[prost(string, optional, tag = "6")]
    correlation_id: Option<String>,
    #[prost(uint32, tag = "7")]
    priority: u32,
    #[prost(uint32, optional, tag = "8")]
    max_retries: Option<u32>,
    #[prost(string, optional, tag = "9")]
    ordering_key: Option<String>,
    #[prost(uint64, optional, tag = "10")]
    ttl_s: Option<u64>,
    #[prost(bool, tag = "11")]
    keep_reply: bool,
    #[prost(string, optional, tag = "12")]
    tenant: Option<String>,
}

impl From<&Template> for TemplateV2 {
    fn from(template: &Template) -> Self {
        Self {
            sender: template.sender.to_string(),
            target: template.target.to_string(),
            message_type: String::from(&*template.message_type),
            content: String::from(&*template.content),
            metadata: template.metadata.as_deref().map(str::to_owned),
            correlation_id: template.correlation_id.as_deref().map(str::to_owned),
            priority: template.priority.get().into(),
            max_retries: template.max_retries.map(Into::into),
            ordering_key: template.ordering_key.as_deref().map(str::to_owned),
            ttl_s: template.ttl_s,
            keep_reply: template.keep_reply,
            tenant: template.tenant.as_deref().map(str::to_owned),
        }
    }
}

impl TryFrom<TemplateV2> for Template {
    type Error = CodecError;

    fn try_from(stored: TemplateV2) -> Result<Self, CodecError> {
        Ok(Self {
            sender: parse(stored.sender)?,
            target: parse(stored.target)?,
            message_type: stored.message_type.into(),
            content: stored.content.into(),
            metadata: stored.metadata.map(Into::into),
            correlation_id: stored.correlation_id.map(Into::into),
            priority: Priority::new(narrow(stored.priority)?).ok_or_else(|| malformed("no such priority"))?,
            max_retries: stored.max_retries.map(narrow).transpose()?,
            ordering_key: stored.ordering_key.map(Into::into),
            ttl_s: stored.ttl_s,
            keep_reply: stored.keep_reply,
            tenant: stored.tenant.map(Into::into),
        })
    }
}
