//! The bodies of the routes that erase the content of a message or a saga.

mod view;

pub use view::{ErasureView, SkippedMessageView};
