//! The bodies of the routes under `/api/v1/topics`.

mod input;
mod view;

pub use input::{SubscriptionInput, SubscriptionPatch, TopicInput};
pub use view::{BackfillPreview, BackfillView, SubscriptionValues, SubscriptionView, TopicPage, TopicView};
