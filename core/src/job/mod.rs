//! Bulk jobs: one action for many messages, carried out page by page.
//!
//! `spec` is what an operator asks for, `record` is how far a job has come, and `table` holds all jobs.
//! `scan` reads the messages of a job from the store, without those of `exclusion`; `erasure` and `backfill`
//! do their part of that. `outcome` tells what has already been done with a message, and `resend` makes a new
//! message from an old one. The node that leads the control group does the work. It notes each page in the
//! control state before it touches the page's messages, and the result after that, so the next leader neither
//! repeats nor miscounts anything.

mod backfill;
mod erasure;
mod exclusion;
mod key_order;
mod needed_history;
mod outcome;
mod record;
mod resend;
mod scan;
mod spec;
mod table;

pub use exclusion::Exclusion;
pub use key_order::{KeyOrder, KeyedList};
pub use needed_history::HistoryRange;
pub use outcome::{ItemOutcome, prior_outcome};
pub use record::{DeferredTargets, Job, JobCounts, JobCursor, JobItem, JobList, JobProgress, Status};
pub use resend::resend_message;
pub use scan::{ScanPage, scan};
pub use spec::{Action, JobSpec, MAX_IDS, MAX_PER_SECOND, Selector};
pub use table::{JobId, Jobs, MAX_RETAINED, MAX_RUNNING};
