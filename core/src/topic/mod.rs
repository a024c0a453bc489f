//! Topics. A topic is a service in the mode `topic`, and a publication is an ordinary message to it. The hub consumes the
//! publication, and stores a copy for each subscriber.

mod copies;
mod subscription;

pub use copies::{Publication, copies_of, copy_id, is_publication, misdirection};
pub(crate) use subscription::matches_pattern;
pub use subscription::{MAX_SUBSCRIBERS, MetadataValues, Subscription};
