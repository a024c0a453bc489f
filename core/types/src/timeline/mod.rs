//! The body of `/api/v1/timeline`.

mod view;

pub use view::{TimelineEntry, TimelineView};
