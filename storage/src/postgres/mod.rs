//! The message store on PostgreSQL. Every hub writes to it and delivers from it; there is no leader.
//!
//! To start: call [`prepare`] until it succeeds or fails [for good](SetupError::is_final), then [`Options::build`], spawn
//! `service.run(stop)`, and use the store. Connections are made when they are needed. While the server is away, calls fail with
//! [`StoreError::Unavailable`](hub_core::port::StoreError), and work again when it is back.
//!
//! If the hub's role may not change the schema, run `message-hub migrate` as another role first. The hub's role then only needs
//! to read and write the tables. Functions with the other role's rights create the partitions, a week ahead.

mod accept;
mod archive;
mod audit;
mod backlog;
mod build;
mod certificates;
mod claim;
mod copies;
#[cfg(test)]
mod encoding;
mod fault;
mod for_readers;
mod functions;
mod gap;
mod groups;
mod hasten;
mod hindrance;
mod holding;
mod import;
mod inner;
mod link;
mod list;
mod load;
mod metrics;
mod migrations;
mod operator;
mod options;
mod outbox;
mod outbox_port;
#[cfg(test)]
mod plans;
mod pool;
mod position;
mod probe;
mod record;
mod row;
mod scratch;
mod service;
mod settle;
pub(crate) mod setup;
mod signals;
mod store;
mod surplus;
mod sweep;
mod text;
mod transaction_copies;
mod transaction_store;
mod unsent;
mod writes;

pub use copies::Copies;
pub use import::{Import, ImportError, Standing};
pub use metrics::Metrics;
pub use options::{Options, Ports};
pub use outbox_port::{Burial, Outbox, Outgoing};
pub use position::{Position, position};
pub use probe::{Report, probe};
pub use scratch::{HeldSnapshot, Scratch};
pub use service::Service;
pub use setup::{Prepared, SetupError, prepare};
pub use store::Store;
pub use transaction_copies::TransactionCopies;
