//! Bulk jobs: one order for many dead letters, or for many messages.
//!
//! `parse` reads an order, `preview` shows its matches, `operate` begins and stops jobs, and `read` shows them.

mod operate;
mod parse;
mod preview;
mod read;
mod view;

pub use view::{JobFilter, JobInput, JobPage, JobPreview, JobView};

use hub_core::error::code;
use hub_core::job::{Action, Job, JobId};

use crate::operations::operations;
use crate::problem::Problem;

operations! {
    frequent: [],
    rare: [
        operate::begin_with_letters,
        read::list_of_letters,
        operate::begin_with_messages,
        read::list_of_messages,
        read::get_of_letters,
        operate::stop_with_letters,
        read::get_of_messages,
        operate::stop_with_messages,
    ],
}

/// The messages that a job is about. Each kind has its own calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum About {
    Letters,
    Messages,
}

impl About {
    /// The path of its jobs, without the prefix of the API.
    const fn folder(self) -> &'static str {
        match self {
            Self::Letters => "dead-letters/jobs",
            Self::Messages => "messages/jobs",
        }
    }

    const fn fits(self, action: Action) -> bool {
        action.is_for_dead_letters() == matches!(self, Self::Letters)
    }

    const fn has(self, job: &Job) -> bool {
        self.fits(job.order.action)
    }
}

fn job_id(text: &str) -> Result<JobId, Problem> {
    text.parse().map_err(|_| Problem::new(code::BAD_REQUEST, "a job's id is a whole number"))
}
