//! The message store on PostgreSQL. Every hub writes to it and delivers from it; there is no leader.
//!
//! To start: call [`prepare`] until it succeeds or fails [for good](SetupError::is_permanent), then
//! [`Options::build`], spawn `service.run(stop)`, and use the store. Connections are made when they are
//! needed. While the server is away, calls fail with [`StoreError::Unavailable`](hub_core::port::StoreError),
//! and work again when it is back.
//!
//! If the hub's role may not change the schema, run `message-hub migrate` as another role first. The hub's
//! role then only needs to read and write the tables. Functions with the other role's rights create the
//! partitions, a week ahead.

mod accept;
mod archive;
mod audit;
mod backfills;
mod backlog;
mod blocked_keys;
mod breaker_projection;
mod broker_publisher;
mod broker_rows;
mod certificates;
mod claim;
mod clock_offset;
mod commands;
pub(crate) mod connector;
mod consumers;
mod control_copy;
mod database_url;
mod dead_letter_groups;
mod dead_letter_retention;
mod dispatch;
mod erasure;
mod error;
mod expedite;
mod floors;
mod flow_index;
mod held;
mod import;
mod inner;
#[cfg(feature = "suite")]
pub mod internals;
mod key_locks;
mod legacy;
mod list;
mod load;
mod markers;
mod metrics;
mod migrations;
mod old_snapshot;
mod options;
mod planned_claim;
mod pool;
mod pool_handle;
mod position;
mod probe;
mod promoter;
mod provenance;
mod queue_reader;
mod record;
mod retention;
mod row;
mod saga_fence;
mod scratch;
mod server_state;
mod service;
mod session;
mod settle;
pub(crate) mod setup;
mod signals;
mod store;
mod sweep;
mod tables;
mod takeover;
mod text;
mod timeline;
mod transaction_projection;
mod unpublished;
mod write_blockers;
mod write_health;

pub use breaker_projection::PgBreakerProjection;
pub use broker_publisher::{BrokerPublisher, DeadLetterNotice, Outgoing};
pub use database_url::DatabaseUrl;
pub use flow_index::build_flow_index;
pub use import::{DestinationState, Import, ImportError};
pub use legacy::{LegacyCursor, LegacyDatabase, LegacyError, LegacyMessage};
pub use metrics::Metrics;
pub use options::{Options, Ports};
pub use position::{WalPosition, position};
pub use probe::{Report, probe};
pub use provenance::{MarkerOrigin, Provenance};
pub use scratch::{ScratchDatabase, SnapshotGuard};
pub use service::Service;
pub use setup::{DatabaseIdentity, PreparedDatabase, SetupError, identify, prepare};
pub use store::Store;
pub use takeover::{StoredCopy, Takeover, TakeoverError};
pub use transaction_projection::PgTransactionProjection;
