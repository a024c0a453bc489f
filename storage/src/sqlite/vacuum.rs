//! Manages the unused pages in the database file. They count as free disk space, because new messages can use
//! them. If there are many, they are gradually returned to the file system.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hub_core::time::Timestamp;
use sqlx::SqliteConnection;

use super::database::{PAGE_SIZE, pragma};
use super::error::DbError;

/// Minimum time between two returns, in the time of the entries. Readers may force hundreds of commits in a
/// second.
const VACUUM_INTERVAL: Duration = Duration::from_secs(1);
/// Number of free pages kept for new data: 16 MiB.
const RESERVED_PAGES: u64 = 4_096;
/// Maximum number of pages returned at a time, between two transactions.
const MAX_VACUUM_PAGES: u64 = 512;

/// Free bytes in the database file, as last measured. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct FreeBytes(Arc<AtomicU64>);

impl FreeBytes {
    pub(super) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether there are more free pages than new data needs.
    pub(super) fn exceeds_reserve(&self) -> bool {
        self.bytes() > RESERVED_PAGES * PAGE_SIZE
    }
}

/// Manages the free pages on the connection that writes.
#[derive(Debug)]
pub(super) struct Vacuum {
    free_bytes: FreeBytes,
    /// When pages were last returned after a commit.
    last_run: Timestamp,
}

impl Vacuum {
    pub(super) const fn new(free_bytes: FreeBytes) -> Self {
        Self { free_bytes, last_run: Timestamp::EPOCH }
    }

    /// Must be called after each commit, with the time of its last entry.
    pub(super) async fn after_commit(
        &mut self,
        connection: &mut SqliteConnection,
        now: Timestamp,
    ) -> Result<(), DbError> {
        if now.since(self.last_run) < VACUUM_INTERVAL {
            return self.measure(connection).await.map(drop);
        }
        self.last_run = now;
        self.release(connection).await
    }

    /// Measures the free space in the file, and returns the number of free pages.
    pub(super) async fn measure(&self, connection: &mut SqliteConnection) -> Result<u64, DbError> {
        let free = pragma(connection, "PRAGMA freelist_count").await?.cast_unsigned();
        self.free_bytes.0.store(free * PAGE_SIZE, Ordering::Relaxed);
        Ok(free)
    }

    /// Returns some of the excess pages to the file system.
    pub(super) async fn release(&self, connection: &mut SqliteConnection) -> Result<(), DbError> {
        let excess = self.measure(connection).await?.saturating_sub(RESERVED_PAGES).min(MAX_VACUUM_PAGES);
        if excess == 0 {
            return Ok(());
        }
        // This has no effect on a file of an earlier version that was too large to rewrite.
        let statement = format!("PRAGMA incremental_vacuum({excess})");
        let result = sqlx::raw_sql(sqlx::AssertSqlSafe(statement)).execute(&mut *connection).await;
        result.map_err(DbError::sql("releasing free pages"))?;
        self.measure(connection).await.map(drop)
    }
}
