//! Jobs as the API shows them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::JobFilter;
use crate::id::MessageId;
use crate::message::MessageView;
use crate::time::Timestamp;

/// What a job would take now.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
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
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobExclusion {
    /// `unreleased`, `expired`, `saga`, `ordered`, `out_of_order`, `resent`, `topic_copy`, `erased`, `open`,
    /// `dead_letter`, `open_saga` or `damaged`.
    #[cfg_attr(feature = "openapi", schema(example = "unreleased"))]
    pub reason: String,
    /// The reason as readable text.
    pub explanation: String,
    /// How many there are.
    pub count: u64,
    /// The first ten that were found.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>, required = false))]
    pub ids: Vec<MessageId>,
}

/// A job.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobView {
    /// Its number.
    pub id: u64,
    /// What it does with each message.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::JobAction))]
    pub action: String,
    /// Which messages it takes.
    pub filter: JobFilter,
    /// The service that gets the copies of a backfill.
    pub subscriber: Option<String>,
    /// Maximum rate.
    pub rate_per_second: u32,
    /// Its state. A `waiting` job goes on when the backlog of `waiting_for` has room or, if it cancels, when
    /// the running attempts at that service have ended.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::JobStatus))]
    pub status: String,
    /// The service that it waits for.
    pub waiting_for: Option<String>,
    /// How many messages there were when it began; null until they are counted.
    #[cfg_attr(feature = "openapi", schema(required = true))]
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
    #[cfg_attr(feature = "openapi", schema(required = true))]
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

/// Jobs, the newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobPage {
    /// Those that run, and the last ones that ended.
    pub items: Vec<JobView>,
}
