//! The bodies of the routes under `/api/v1/messages/jobs` and `/api/v1/dead-letters/jobs`.

mod input;
mod view;

pub use input::{JobFilter, JobInput};
pub use view::{JobExclusion, JobPage, JobPreview, JobView};
