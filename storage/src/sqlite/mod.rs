//! The embedded message store: SQLite on each node, kept identical by the Raft group `messages`.
//!
//! [`SqliteMachine`] applies the log; [`Store`] proposes commands and reads the applied state; [`Feed`]
//! reports applied entries to the delivery queue. Build them in this order: [`Feed::new`], [`Options::open`],
//! the replicated group (with the feed as its stamper), [`StoreOptions::build`]. Then run the
//! [`StoreService`] that comes with the store.

mod apply;
mod backup;
mod bulk;
mod changes;
mod checksum;
mod column;
pub mod command;
mod compaction;
mod compression;
mod damaged;
mod database;
mod error;
mod export;
mod feed;
mod flows;
mod folder;
mod idempotency;
mod machine;
mod migrations;
mod pin;
mod read;
mod record;
mod recount;
mod repair;
mod snapshot;
mod spool;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod vacuum;
mod wal_checkpoint;
mod write_connection;
mod writer;

pub use apply::CacheLimits;
pub use backup::NeededHistory;
pub use command::{Command, Reply};
pub use compaction::{CompactedCopy, Compactor};
pub use compression::CompressedContent;
pub use error::DbError;
pub use export::Export;
pub use feed::Feed;
pub use machine::{Options, SqliteMachine};
pub use read::{FinishedMessage, HistoryBatch, HistoryCursor, Reader, Usage};
pub use repair::{RepairReport, repair};
pub use store::{DiskGuard, DiskLimit, Store, StoreOptions, StorePorts, StoreService};
