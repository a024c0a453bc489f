//! What can be proposed about bulk jobs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::job::{JobId, JobProgress, JobSpec};
use crate::time::Timestamp;

/// A command about jobs. Those of an operator reply with `Job`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobCommand {
    Begin(Box<JobSpec>),
    /// The leader reports the results of a page, and sets the next page. Replies with `Changed`.
    Progress(Box<JobProgress>),
    /// Stops a job. One that has ended stays as it is.
    Stop {
        job: JobId,
        /// The operator: 1 to 200 bytes, no control characters.
        by: Arc<str>,
        /// When, in the time of the message store.
        at: Timestamp,
    },
}
