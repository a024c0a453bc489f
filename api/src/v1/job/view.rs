//! Jobs as the API shows them.

use std::sync::Arc;

use hub_core::id::MessageId;
use hub_core::job::{Job, JobSpec, Selector};
use hub_core::target_reason::NONE;
use hub_core::time::Timestamp;
use hub_types::job::JobFilter;
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use crate::v1::message::MessageView;

fn filter_view(spec: &JobSpec) -> JobFilter {
    let selector = &spec.selector;
    let Selector { after, before, .. } = *selector;
    let is_dead = spec.action.is_for_dead_letters();
    let or_none = |text: &str| String::from(if text.is_empty() { NONE } else { text });

    JobFilter {
        service: selector.target.clone(),
        sender: selector.sender.clone(),
        message_type: selector.message_type.as_deref().map(String::from),
        tenant: selector.tenant.as_deref().map(String::from),
        status: selector.status.map(|status| status.into_str().to_owned()),
        reason: selector.reason.as_deref().map(String::from),
        error_contains: selector.error_contains.as_deref().map(String::from),
        error: selector.error.as_deref().map(or_none),
        target_reason: selector.target_reason.as_deref().map(or_none),
        http_status: selector.http_status,
        died_after: after.filter(|_| is_dead),
        died_before: before.filter(|_| is_dead),
        created_after: after.filter(|_| !is_dead),
        created_before: before.filter(|_| !is_dead),
        ids: selector.ids.to_vec(),
        correlation_id: selector.correlation_id.as_deref().map(String::from),
    }
}

/// What a job would take now.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct JobPreview<'a> {
    /// How many messages match, counted up to 10,000.
    pub matched: u64,
    /// How many sagas an erasure takes besides, each with all its messages.
    pub sagas: Option<u64>,
    /// For a replay: how many of the matches would arrive after newer messages of their ordering key.
    pub out_of_order: Option<u64>,
    /// Whether there may be more than were counted.
    pub more: bool,
    /// The newest of them, at most ten.
    pub newest: Vec<MessageView<'a>>,
    /// Messages that meet the filter, but that the job leaves alone. They are not part of `matched`.
    pub excluded: Vec<JobExclusion>,
    /// Pass this as `died_before` or `created_before`, so that the job takes nothing that came after this
    /// preview.
    pub cutoff: Timestamp,
    /// Set if the filter of a resend reaches further back than the history. Messages that ended before this
    /// time are deleted.
    pub history_since: Option<Timestamp>,
}

/// Messages that a job leaves alone for one reason.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobExclusion {
    /// `unreleased`, `expired`, `saga`, `ordered`, `out_of_order`, `resent`, `topic_copy`, `erased`, `open`,
    /// `dead_letter`, `open_saga` or `damaged`.
    #[schema(example = "unreleased")]
    pub reason: &'static str,
    /// The reason as readable text.
    pub explanation: &'static str,
    /// How many there are.
    pub count: u64,
    /// The first ten that were found.
    #[schema(value_type = Vec<String>, required = false)]
    pub ids: Vec<MessageId>,
}

/// A job.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct JobView {
    /// Its number.
    pub id: u64,
    /// What it does with each message.
    #[schema(value_type = crate::enums::JobAction)]
    pub action: &'static str,
    /// Which messages it takes.
    pub filter: JobFilter,
    /// The service that gets the copies of a backfill.
    pub subscriber: Option<String>,
    /// Maximum rate.
    pub rate_per_second: u32,
    /// Its state. A `waiting` job goes on when the backlog of `waiting_for` has room or, if it cancels, when
    /// the running attempts at that service have ended.
    #[schema(value_type = crate::enums::JobStatus)]
    pub status: &'static str,
    /// The service that it waits for.
    pub waiting_for: Option<String>,
    /// How many messages there were when it began; null until they are counted.
    #[schema(required = true)]
    #[serialize_always]
    pub matched: Option<u64>,
    /// Messages that it has dealt with.
    pub done: u64,
    /// Messages that had changed or expired when their turn came. For an erasure, also those that have not
    /// ended.
    pub skipped: u64,
    /// Messages that the store refused for good, or that retention deleted before a backfill got to them.
    pub failed: u64,
    /// Messages that it has not gone through; null until they are counted.
    #[schema(required = true)]
    #[serialize_always]
    pub remaining: Option<u64>,
    /// Who began it.
    pub started_by: Arc<str>,
    /// When it began. It skips messages that died later.
    pub started_at: Timestamp,
    /// Why.
    pub reason: Option<Arc<str>>,
    /// Who stopped it.
    pub stopped_by: Option<Arc<str>>,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
}

impl From<&Job> for JobView {
    fn from(job: &Job) -> Self {
        Self {
            id: job.id.0,
            action: job.spec.action.into_str(),
            filter: filter_view(&job.spec),
            subscriber: job.spec.selector.subscriber.as_ref().map(ToString::to_string),
            rate_per_second: job.spec.per_second,
            status: job.status().into_str(),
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
