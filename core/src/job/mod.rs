//! Bulk jobs: one action for many messages, carried out page by page.
//!
//! `spec` is what an operator asks for, `record` is how far a job has come, and `table` holds all jobs.
//! `exclusion` names the messages that a job leaves alone, `outcome` tells what has already been done with a
//! message, and `resend` makes a new message from an old one. The node that leads the control group does the
//! work. It notes each page in the control state before it touches the page's messages, and the result after
//! that, so the next leader neither repeats nor miscounts anything.

mod exclusion;
mod needed_history;
mod outcome;
mod record;
mod resend;
mod spec;
mod table;

pub use exclusion::Exclusion;
pub use needed_history::HistoryRange;
pub use outcome::{ItemOutcome, prior_outcome};
pub use record::{DeferredTargets, Job, JobCounts, JobCursor, JobItem, JobList, JobProgress, Status};
pub use resend::resend_message;
pub(crate) use spec::MAX_CLOCK_SKEW;
pub use spec::{Action, JobSpec, MAX_IDS, MAX_PER_SECOND, Selector};
pub use table::{JobId, Jobs, MAX_RETAINED, MAX_RUNNING};
