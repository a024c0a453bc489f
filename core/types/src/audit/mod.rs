//! The body of `/api/v1/audit`.

mod view;

pub use view::{AuditPage, AuditView};
