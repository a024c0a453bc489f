//! RabbitMQ as the delivery queue in front of a store that keeps the rows.
//!
//! The row is authoritative. The broker carries only ids and routing data, and its copy can be made again at
//! any time. A message takes this path: the store writes its row, and this node reserves it for publishing
//! ([`PublisherHandle`]); `publisher` sends it to the queue of its target and waits for the broker's
//! confirmation, while `flow_control` limits the number of each target's messages in the broker; `consumers`
//! take it off the queue and put it in a buffer (`prefetch`); the dispatcher asks [`Queue`] for it, which
//! claims its row; once its attempt is settled, it is acknowledged. Nothing is ever returned to the broker: a
//! message that cannot be delivered now is *parked* in its row, and `sweeper` publishes it again, as it does
//! with messages that the broker has lost. While the broker does not carry ids, the queue claims from the
//! store (`fallback`).
//!
//! Build them in this order: [`Options::build`], the store with [`Broker::publisher_handle`],
//! [`Broker::attach`]; run the [`Service`].

pub mod admin;
pub mod bridge;
mod broker;
mod cancel_safe;
mod channels;
mod connection;
mod consumers;
mod declarer;
mod diagnostics;
mod envelope;
mod error;
mod fallback;
mod flow_control;
mod health;
#[cfg(feature = "suite")]
pub mod internals;
mod metrics;
mod options;
mod parking;
mod prefetch;
mod publisher;
mod queue;
mod queue_name;
mod queue_probe;
mod row_store;
mod sender;
mod server_version;
mod service;
mod signals;
mod sweeper;
mod topology;
mod transport;

pub use broker::{Broker, BrokerStatus, PublisherHandle};
pub use declarer::QueueDepth;
pub use error::Error;
pub use options::{BuildError, Options, Ports};
pub use queue::Queue;
pub use queue_name::{Prefix, PrefixError, QueueKind};
pub use row_store::{PUBLISH_GRACE, PendingPublishes, RowClaimRequest, RowStore};
pub use service::Service;
