//! Jobs as the API takes and shows them.

use std::sync::Arc;

use hub_core::id::MessageId;
use hub_core::job::{Job, JobSpec, Selector};
use hub_core::target_reason::NONE;
use hub_core::time::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

use crate::v1::message::MessageView;

/// A job for many messages. The fields are parsed one by one, so that every mistake is reported.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(example = json!({
    "action": "replay",
    "filter": {"service": "orders", "error_contains": "timeout"},
    "rate_per_second": 50,
    "reason": "the database is back"
}))]
pub struct JobInput {
    /// For dead letters `replay` or `discard`, for messages `cancel`, `resend` or `erase`.
    pub action: String,
    /// Which messages. `{}` takes all dead letters.
    pub filter: JobFilter,
    /// Maximum rate; default 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 10_000)]
    pub rate_per_second: Option<u32>,
    /// The reason for the audit log, 1 to 200 bytes; default: `Hub-Reason`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 200)]
    pub reason: Option<String>,
    /// Only count and show the messages, and change nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
}

/// Which messages: those that meet all conditions.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct JobFilter {
    /// For this target. To erase, a topic stands for its publications and their copies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// From this sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
    /// Of this type.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub message_type: Option<Arc<str>>,
    /// Not for dead letters. To cancel: `pending` or `retrying`, both by default. To resend: `delivered` (the default),
    /// `cancelled`, `expired` or `discarded`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub status: Option<&'static str>,
    /// Dead letters only: dead for this reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub reason: Option<Arc<str>>,
    /// Their `error_message`, the `error_class` of their last attempt, or the `target_reason` of a dead letter contains this text.
    /// Upper and lower case do not matter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub error_contains: Option<Arc<str>>,
    /// Dead letters only: with exactly this `error_message`; `none`: without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub error: Option<Arc<str>>,
    /// Dead letters only: with exactly this `target_reason`; `none`: without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub target_reason: Option<Arc<str>>,
    /// The target's last answer had this HTTP status.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 100, maximum = 999)]
    pub http_status: Option<u16>,
    /// Dead letters only: dead since this time or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub died_after: Option<Timestamp>,
    /// Dead letters only: dead since before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub died_before: Option<Timestamp>,
    /// Not for dead letters: accepted at this time or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub created_after: Option<Timestamp>,
    /// Not for dead letters: accepted before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub created_before: Option<Timestamp>,
    /// One of these messages; at most 1,000.
    #[serde(skip_serializing_if = "<[MessageId]>::is_empty")]
    #[schema(value_type = Option<Vec<String>>, max_items = 1_000)]
    pub ids: Arc<[MessageId]>,
    /// Only to erase: with this `metadata.correlation_id`. An erasure takes no `status`, `error_contains`, `http_status` or `ids`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub correlation_id: Option<Arc<str>>,
}

impl From<&JobSpec> for JobFilter {
    fn from(spec: &JobSpec) -> Self {
        let Selector { after, before, .. } = spec.selector;
        let selector = spec.selector.clone();
        let is_dead = spec.action.is_for_dead_letters();
        let or_none = |text: Arc<str>| if text.is_empty() { NONE.into() } else { text };

        Self {
            service: selector.target.map(|name| name.to_string()),
            sender: selector.sender.map(|name| name.to_string()),
            message_type: selector.message_type,
            status: selector.status.map(|status| status.as_str()),
            reason: selector.reason,
            error_contains: selector.error_contains,
            error: selector.error.map(or_none),
            target_reason: selector.target_reason.map(or_none),
            http_status: selector.http_status,
            died_after: after.filter(|_| is_dead),
            died_before: before.filter(|_| is_dead),
            created_after: after.filter(|_| !is_dead),
            created_before: before.filter(|_| !is_dead),
            ids: selector.ids,
            correlation_id: selector.correlation_id,
        }
    }
}

/// What a job would take now.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobPreview<'a> {
    /// How many messages match, counted up to 10,000.
    pub matched: u64,
    /// How many sagas an erasure takes besides, each with all its messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sagas: Option<u64>,
    /// Whether there may be more than were counted.
    pub more: bool,
    /// The newest of them, at most ten.
    pub newest: Vec<MessageView<'a>>,
    /// Messages that meet the filter, but that the job leaves alone. They are not part of `matched`.
    pub excluded: Vec<JobExclusion>,
    /// Pass this as `died_before` or `created_before`, so that the job takes nothing that came after this preview.
    #[schema(value_type = String, format = DateTime)]
    pub cutoff: Timestamp,
    /// Set if the filter of a resend reaches further back than the history. Messages that ended before this time are deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub history_since: Option<Timestamp>,
}

/// Messages that a job leaves alone for one reason.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobExclusion {
    /// `unreleased`, `expired`, `saga`, `ordered`, `resent`, `topic_copy`, `erased`, `open`, `dead_letter` or `open_saga`.
    #[schema(value_type = String, example = "unreleased")]
    pub reason: &'static str,
    /// The reason as readable text.
    #[schema(value_type = String)]
    pub explanation: &'static str,
    /// How many there are.
    pub count: u64,
    /// The first ten that were found.
    #[schema(value_type = Vec<String>, required = false)]
    pub ids: Vec<MessageId>,
}

/// A job.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobView {
    /// Its number.
    pub id: u64,
    /// What it does with each message.
    #[schema(value_type = String, example = "replay")]
    pub action: &'static str,
    /// Which messages it takes.
    pub filter: JobFilter,
    /// The service that gets the copies of a backfill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscriber: Option<String>,
    /// Maximum rate.
    pub rate_per_second: u32,
    /// Its state. A `waiting` job goes on when the backlog of `waiting_for` has room or, if it cancels, when the running attempts
    /// at that service have ended.
    #[schema(value_type = String, example = "running")]
    pub status: &'static str,
    /// The service that it waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// How many messages there were when it began; null until they are counted.
    #[schema(required = true)]
    pub matched: Option<u64>,
    /// Messages that it has dealt with.
    pub done: u64,
    /// Messages that had changed or expired when their turn came. For an erasure, also those that have not ended.
    pub skipped: u64,
    /// Messages that the store refused for good, or that retention deleted before a backfill got to them.
    pub failed: u64,
    /// Messages that it has not gone through; null until they are counted.
    #[schema(required = true)]
    pub remaining: Option<u64>,
    /// Who began it.
    #[schema(value_type = String)]
    pub started_by: Arc<str>,
    /// When it began. It skips messages that died later.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Timestamp,
    /// Why.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub reason: Option<Arc<str>>,
    /// Who stopped it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub stopped_by: Option<Arc<str>>,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ended_at: Option<Timestamp>,
}

impl From<&Job> for JobView {
    fn from(job: &Job) -> Self {
        Self {
            id: job.id.0,
            action: job.spec.action.as_str(),
            filter: JobFilter::from(&job.spec),
            subscriber: job.spec.selector.subscriber.as_ref().map(ToString::to_string),
            rate_per_second: job.spec.per_second,
            status: job.status().as_str(),
            waiting_for: job.waits_for.as_ref().map(ToString::to_string),
            matched: job.matched,
            done: job.counts.done,
            skipped: job.counts.skipped,
            failed: job.counts.failed,
            remaining: job.remaining(),
            started_by: Arc::clone(&job.spec.by),
            started_at: job.spec.started_at,
            reason: job.spec.reason.clone(),
            stopped_by: job.stopped_by.clone(),
            ended_at: job.ended_at,
        }
    }
}

/// Jobs, the newest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobPage {
    /// Those that run, and the last ones that ended.
    pub items: Vec<JobView>,
}
