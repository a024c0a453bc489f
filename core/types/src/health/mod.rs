//! The body of `/health`.

mod view;

pub use view::{HealthReport, Leaders};
