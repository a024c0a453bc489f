//! Topics. A topic is a service in the mode `topic`, and a publication is an ordinary message to it. The hub
//! consumes the publication, and stores a copy for each subscriber.

mod copies;
mod subscription;
mod validate;
mod values;

pub(crate) use copies::fan_out_response;
pub use copies::{add_subscriber, copies_of, copy_id, has_copy_for, is_publication};
pub use hub_types::topic::SubscriptionValues;
pub use subscription::{MAX_SUBSCRIBERS, Subscription, SubscriptionId};
pub use validate::check_subscription;
pub use values::SubscriptionField;
