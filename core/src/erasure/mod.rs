//! Erasure: removes the content of messages and sagas that have ended, and keeps their records.
//!
//! `content` says what goes and what stays. `eraser` finds all that belongs to a message or a saga, and
//! erases it. The bytes leave a node's files later, when its logs reach their maximum age and its database is
//! compacted.

mod content;
mod eraser;
mod resends;

pub use content::ERASED_CONTENT;
pub use eraser::{Eraser, ErasureReport};
