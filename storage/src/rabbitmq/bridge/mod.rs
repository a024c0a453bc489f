//! The queues and exchanges of applications, for `message-hub bridge`. They have nothing to do with the hub's
//! own queues.

mod consumer;
mod escape;
mod message;
mod publisher;
mod queue_check;
mod session;

pub use consumer::Consumer;
pub use message::{
    AmqpMessage, DIRECT_REPLY_TO, Delivery, Publication, ShortText, TooLong, is_broker_header,
};
pub use publisher::{NotPublished, Publisher};
pub use queue_check::{LossyQueue, QueueVerdict};
pub use session::{Endpoint, Session};
