//! The body of `/api/v1/session`.

mod view;

pub use view::{GrantView, SessionView};
