//! Bulk jobs: one request for many dead letters, or for many messages.
//!
//! `parse` reads its spec, `preview` shows its matches, `operate` begins and stops jobs, and `read` shows
//! them.

mod operate;
mod parse;
mod preview;
mod read;
mod view;

use std::sync::Arc;

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::job::{Action, Job, JobId};
pub(crate) use preview::{COUNT_TIMEOUT, PAGE_SIZE, exceeded_history, find_matches};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(operate::begin_with_letters))
        .routes(routes!(read::list_of_letters))
        .routes(routes!(operate::begin_with_messages))
        .routes(routes!(read::list_of_messages))
        .routes(routes!(read::get_of_letters))
        .routes(routes!(operate::stop_with_letters))
        .routes(routes!(read::get_of_messages))
        .routes(routes!(operate::stop_with_messages))
}

/// The messages that a job is about. Each kind has its own calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JobKind {
    DeadLetters,
    Messages,
}

impl JobKind {
    /// Refuses a caller that can have no job of this kind.
    fn require_access(self, caller: &Caller) -> Result<(), Problem> {
        let action = match self {
            Self::DeadLetters => Action::Replay,
            Self::Messages => Action::Cancel,
        };
        if caller.repairs_any(action) { Ok(()) } else { caller.require(Scope::MessagesAdmin) }
    }

    /// The path of its jobs, without the prefix of the API.
    const fn path(self) -> &'static str {
        match self {
            Self::DeadLetters => "dead-letters/jobs",
            Self::Messages => "messages/jobs",
        }
    }

    const fn allows(self, action: Action) -> bool {
        action.is_for_dead_letters() == matches!(self, Self::DeadLetters)
    }

    const fn includes(self, job: &Job) -> bool {
        self.allows(job.spec.action)
    }
}

fn job_id(text: &str) -> Result<JobId, Problem> {
    text.parse().map_err(|_| Problem::new(code::BAD_REQUEST, "a job's id is a whole number"))
}
