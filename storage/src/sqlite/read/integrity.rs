//! Checks every page of a large database, and the rows of open messages, in the background. This is not done at start, where it
//! could take minutes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hub_core::port::{Check, CheckStatus};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{Connection, SqliteConnection};

use super::Reader;
use crate::sqlite::error::DbError;
use crate::sqlite::{database, repair};

/// Number of database instructions after which to see whether the check is still wanted.
const CANCEL_CHECK_INSTRUCTIONS: i32 = 10_000;

/// Interrupts the current statement when the check is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Reader {
    /// Reads every page of a database that was too large to check at start. Reports damage to the state machine, which then
    /// applies nothing more.
    pub(in crate::sqlite) async fn check_pages(&self) -> Result<(), DbError> {
        let options = self.pool().connect_options();
        if !database::is_large(options.get_filename())? {
            return Ok(());
        }
        let found = quick_check(&options).await;
        self.report_damage_if_current(&options, found)
    }

    /// Reads the row of every open message, and reports damage like [`Self::check_pages`]. A claim notices most damage by itself,
    /// but silently passes over a row with a wrong id. The node cannot just restore the id: it may have applied entries without
    /// that row, and would then differ from the other nodes.
    pub(in crate::sqlite) async fn check_deliveries(&self) -> Result<(), DbError> {
        let pool = self.pool();
        let mut connection = pool.acquire().await.map_err(DbError::sql("checking open messages"))?;
        let found = repair::check_deliveries(&mut connection).await;
        self.report_damage_if_current(&pool.connect_options(), found)
    }

    /// The check that names single messages whose copy is damaged; `None` if none is known.
    #[must_use]
    pub fn damage_check(&self) -> Option<Check> {
        let damaged = self.damaged().all();
        let which = match damaged.as_slice() {
            [] => return None,
            [id] => format!("message {id}"),
            [id, ..] => format!("{} messages, such as {id},", damaged.len()),
        };
        let detail = format!("this node's copy of {which} is damaged, and no other node has replaced it");
        Some(Check { name: "damage", status: CheckStatus::Degraded, detail })
    }

    fn report_damage_if_current(
        &self,
        options: &SqliteConnectOptions,
        found: Result<(), DbError>,
    ) -> Result<(), DbError> {
        // Damage no longer matters if a copy has replaced the database in the meantime.
        if self.pool().connect_options().get_filename() == options.get_filename() {
            found.inspect_err(|error| self.report_damage(error))
        } else {
            Ok(())
        }
    }
}

async fn quick_check(options: &SqliteConnectOptions) -> Result<(), DbError> {
    let during = "checking the whole database";
    let mut connection = SqliteConnection::connect_with(options).await.map_err(DbError::sql(during))?;
    let guard = CancelOnDrop(Arc::new(AtomicBool::new(true)));
    let keep_running = Arc::clone(&guard.0);
    connection
        .lock_handle()
        .await
        .map_err(DbError::sql(during))?
        .set_progress_handler(CANCEL_CHECK_INSTRUCTIONS, move || keep_running.load(Ordering::Relaxed));
    database::run_integrity_check(&mut connection, "PRAGMA quick_check(3)", during).await
}
