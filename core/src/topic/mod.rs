//! Topics. A topic is a service in the mode `topic`, and a publication is an ordinary message to it. The hub
//! consumes the publication, and stores a copy for each subscriber.

mod backfill;
mod copies;
mod subscription;
mod values;

pub use backfill::{Backfill, BackfillPhase, BackfillRequest};
pub use copies::{
    Publication, add_subscriber, copies_of, copy_id, has_copy_for, is_publication, misdirection,
};
pub use hub_types::topic::SubscriptionValues;
pub use subscription::{MAX_SUBSCRIBERS, MetadataValues, Subscription};
pub use values::SubscriptionField;
