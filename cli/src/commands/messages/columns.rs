//! What tables show of a message.

use hub_types::message::{CopyView, MessageView};

use crate::output::{Column, json_cell, optional};

pub(crate) type MessageColumn = Column<MessageView<'static>>;

const ID: MessageColumn = ("ID", |message| message.id.to_string());
const FROM: MessageColumn = ("FROM", |message| message.sender_service.to_string());
const TO: MessageColumn = ("TO", |message| message.target_service.to_string());
const TYPE: MessageColumn = ("TYPE", |message| message.message_type.to_string());
const STATUS: MessageColumn = ("STATUS", |message| message.status.to_string());
const RETRIES: MessageColumn = ("RETRIES", |message| message.retry_count.to_string());
const CREATED: MessageColumn = ("CREATED", |message| message.created_at.to_string());
const REASON: MessageColumn = ("REASON", |message| optional(message.reason.as_ref()));
const DEAD_SINCE: MessageColumn = ("DEAD SINCE", |message| optional(message.dead_at));
const ERROR: MessageColumn = ("ERROR", |message| optional(message.error_message.as_ref()));
const TARGET_REASON: MessageColumn = ("TARGET'S REASON", |message| optional(message.target_reason.as_ref()));

pub(super) const LIST: &[MessageColumn] = &[ID, FROM, TO, TYPE, STATUS, RETRIES, CREATED];

pub(crate) const DEAD_LETTERS: &[MessageColumn] =
    &[ID, FROM, TO, TYPE, REASON, DEAD_SINCE, ERROR, TARGET_REASON];

/// The newest messages that a job would take.
pub(crate) const JOB_PREVIEW: &[MessageColumn] = &[ID, FROM, TO, TYPE, STATUS, CREATED, ERROR, TARGET_REASON];

/// The lines of one message.
pub(super) const ITEM: &[MessageColumn] = &[
    ("id", |message| message.id.to_string()),
    ("status", |message| message.status.to_string()),
    ("from", |message| message.sender_service.to_string()),
    ("to", |message| message.target_service.to_string()),
    ("type", |message| message.message_type.to_string()),
    ("content", |message| json_cell(Some(&message.content))),
    ("metadata", |message| json_cell(message.metadata.as_deref())),
    ("erased", |message| optional(message.erased_at)),
    ("topic", |message| optional(message.topic.as_ref())),
    ("publication", |message| optional(message.publication_id)),
    ("saga", |message| optional(message.saga.as_ref().map(|saga| saga.id))),
    ("step", |message| optional(message.saga.as_ref().map(|saga| &saga.step))),
    ("phase", |message| optional(message.saga.as_ref().map(|saga| saga.phase.into_str()))),
    ("schedule", |message| optional(message.schedule.as_ref().map(|run| &run.name))),
    ("scheduled for", |message| optional(message.schedule.as_ref().map(|run| &run.scheduled_at))),
    ("ordering key", |message| optional(message.ordering_key.as_ref())),
    ("tenant", |message| optional(message.tenant.as_ref())),
    ("trace id", |message| optional(message.trace_id.as_ref())),
    ("priority", |message| message.priority.to_string()),
    ("retries", |message| message.retry_count.to_string()),
    ("created", |message| message.created_at.to_string()),
    ("deliver at", |message| optional(message.deliver_at)),
    ("expires", |message| optional(message.expires_at)),
    ("next attempt", |message| optional(message.retry_at)),
    ("why", |message| optional(message.waiting_for.as_ref().map(|wait| &wait.explanation))),
    ("until", |message| optional(message.waiting_for.as_ref().and_then(|wait| wait.until))),
    ("what helps", |message| optional(message.waiting_for.as_ref().and_then(|wait| wait.action.as_ref()))),
    ("processed", |message| optional(message.processed_at)),
    ("reason", |message| optional(message.reason.as_ref())),
    ("dead since", |message| optional(message.dead_at)),
    ("error", |message| optional(message.error_message.as_ref())),
    ("target's reason", |message| optional(message.target_reason.as_ref())),
    ("reply status", |message| optional(message.reply.as_ref().map(|reply| reply.status))),
    ("reply", |message| json_cell(message.reply.as_ref().and_then(|reply| reply.body.as_deref()))),
];

pub(super) const COPIES: &[Column<CopyView>] =
    &[("SUBSCRIBER", |copy| copy.target_service.clone()), ("COPY", |copy| copy.id.to_string())];
