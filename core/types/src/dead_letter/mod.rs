//! The bodies of the routes under `/api/v1/dead-letters`.

mod view;

pub use view::{DeadLetterFilter, DeadLetterGroup, DeadLetterGroups, DeadLetterView};
