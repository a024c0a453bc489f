//! Checks the pages of a large database, and the rows of open messages, in the background. At start, this
//! could take minutes.
//!
//! SQLite's own check reads everything in one transaction, which holds back the write-ahead log. So the
//! tables are read in steps, and that check runs only to confirm what a step has found.

use hub_core::port::{Check, CheckStatus};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, Connection, SqliteConnection};

use super::Reader;
use super::scrub::STEP_DELAY;
use crate::sqlite::error::DbError;
use crate::sqlite::{database, migrations, repair};

/// The tables that grow with history and that no other part of the scrub reads whole, each with its last
/// column.
const OTHER_TABLES: [(&str, &str); 3] =
    [("attempts", "response"), ("archive", "record"), ("audit", "reason")];
const V0_4_TABLES: [(&str, &str); 2] = [("tombstones", "trimmed_until"), ("release_places", "place")];

impl Reader {
    /// Reads the list of free pages, and the pages of the tables that the rest of the scrub leaves out.
    pub(in crate::sqlite) async fn scrub_pages(&self) -> Result<(), DbError> {
        let during = "checking the pages of the database";
        let mut connection = self.pool().acquire().await.map_err(DbError::sql(during))?;
        database::run_integrity_check(&mut connection, "PRAGMA quick_check(sqlite_schema)", during).await?;
        let newer: &[_] =
            if migrations::has_v0_4_schema(&mut connection).await? { &V0_4_TABLES } else { &[] };
        drop(connection);

        for (table, column) in OTHER_TABLES.iter().chain(newer) {
            let step = format!(
                "SELECT max(id), count(substr({column}, -1)) FROM (SELECT * FROM {table} WHERE id > ? ORDER BY id LIMIT 1000)"
            );
            let mut after = Vec::new();
            loop {
                let last = sqlx::query_scalar(AssertSqlSafe(step.as_str()))
                    .bind(&after)
                    .fetch_one(&self.pool())
                    .await;
                let last: Option<Vec<u8>> = last.map_err(DbError::sql(during))?;
                let Some(last) = last.filter(|last| *last > after) else { break };

                after = last;
                tokio::time::sleep(STEP_DELAY).await;
            }
        }
        Ok(())
    }

    /// Reads every page at once. Reports damage to the state machine, which then applies nothing more.
    pub(in crate::sqlite) async fn check_pages(&self) -> Result<(), DbError> {
        let options = self.pool().connect_options();
        let found = quick_check(&options).await;
        self.report_damage_if_current(&options, found)
    }

    /// Reads the row of every open message, and reports damage like [`Self::check_pages`]. A claim notices
    /// most damage by itself, but silently passes over a row with a wrong id. The node cannot just restore
    /// the id: it may have applied entries without that row, and would then differ from the other nodes.
    pub(in crate::sqlite) async fn check_deliveries(&self) -> Result<(), DbError> {
        let pool = self.pool();
        let mut connection = pool.acquire().await.map_err(DbError::sql("checking open messages"))?;
        let found = repair::check_deliveries(&mut connection).await;
        self.report_damage_if_current(&pool.connect_options(), found)
    }

    /// The check that names damage that this node repairs; `None` if none is known.
    #[must_use]
    pub fn damage_check(&self) -> Option<Check> {
        if *self.is_rebuilding.borrow() {
            let detail = "this node rebuilds a damaged index, and takes traffic again afterwards".to_owned();
            return Some(Check { name: "damage", status: CheckStatus::Failing, detail });
        }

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
    let _interrupt = database::interrupt_on_drop(&mut connection).await?;
    database::run_integrity_check(&mut connection, "PRAGMA quick_check(3)", during).await
}
