//! Taking a backup of the running cluster.

use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;

use super::{ReadError, StoreError};

/// Why a backup could not begin.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupError {
    /// This node is already taking one.
    #[error("this node is taking another backup")]
    Busy,
    /// The copy would take the disk space that new messages need.
    #[error("a copy of the messages needs {needed} bytes, but only {free} are available")]
    NoSpace {
        /// How large the copy may become.
        needed: u64,
        /// Free disk space above the limit.
        free: u64,
    },
    /// The newest state is not available now.
    #[error(transparent)]
    Behind(#[from] ReadError),
    /// The database did not report its position.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The copy cannot be made.
    #[error("{0}")]
    Failed(String),
}

/// Which messages of the built-in store a backup holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupScope {
    Full,
    /// All but the finished ones that nothing needs.
    WithoutHistory,
}

/// A backup in progress.
#[async_trait]
pub trait Backup: Send {
    /// The next piece; `None` after the last. Dropping the backup ends it.
    async fn next(&mut self) -> Option<Bytes>;
}

#[async_trait]
pub trait Backups: Send + Sync + 'static {
    /// Begins a backup that holds everything that was acknowledged before the call.
    async fn begin(&self, scope: BackupScope, deadline: Instant) -> Result<Box<dyn Backup>, BackupError>;
}
