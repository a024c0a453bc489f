//! Compares indexes with their tables. An index that has lost an entry hides a row, and no other check finds
//! that in a large database.

use std::sync::LazyLock;

use sqlx::{Sqlite, SqliteConnection};
use tokio::sync::watch;

use super::Reader;
use super::scrub::{SELECT_MESSAGE_BY_SEQ, STEP_DELAY};
use crate::sqlite::database;
use crate::sqlite::error::DbError;
use crate::sqlite::table::{deliveries, messages};

static SELECT_DELIVERY_BY_SEQ: LazyLock<String> = LazyLock::new(|| {
    format!("SELECT {} FROM deliveries d NOT INDEXED WHERE d.seq = ?", deliveries::select_all())
});

/// The rows that have a checksum.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckedRow {
    Delivery,
    Message,
}

/// The indexes of one table.
struct Table {
    indexes: &'static [Index],
    /// Selects the last of the next 500 rows to compare. `None` for a table that holds only open messages,
    /// which is compared at once.
    step: Option<&'static str>,
    /// `None` for a table whose rows have no checksum.
    row: Option<CheckedRow>,
}

/// An index that can be rebuilt from its table.
#[derive(Debug)]
pub(in crate::sqlite) struct Index {
    pub(in crate::sqlite) name: &'static str,
    rebuild: &'static str,
    /// Finds the numbers of rows that are missing in the index.
    find_missing: &'static str,
}

macro_rules! step {
    ($table:literal) => {
        Some(concat!(
            "SELECT max(s.number) FROM (SELECT r.rowid AS number FROM ",
            $table,
            " r NOT INDEXED WHERE r.rowid > ? ORDER BY r.rowid LIMIT 500) s"
        ))
    };
}

/// Defines an index of a table that is compared in steps: the rows it covers, and the columns in which an
/// entry equals its row.
macro_rules! in_steps {
    ($table:literal, $name:literal, $only:literal, $same:literal) => {
        Index {
            name: $name,
            rebuild: concat!("REINDEX ", $name),
            find_missing: concat!(
                "SELECT r.rowid FROM ",
                $table,
                " r NOT INDEXED WHERE r.rowid > ?1 AND r.rowid <= ?2 AND r.",
                $only,
                " AND NOT EXISTS (SELECT 1 FROM ",
                $table,
                " x INDEXED BY ",
                $name,
                " WHERE x.rowid = r.rowid AND x.",
                $only,
                " AND ",
                $same,
                ") LIMIT 5"
            ),
        }
    };
}

/// The same for a table that is compared at once. `$number` is the number of a row.
macro_rules! at_once {
    ($table:literal, $number:literal, $name:literal, $only:literal, $same:literal) => {
        Index {
            name: $name,
            rebuild: concat!("REINDEX ", $name),
            find_missing: concat!(
                "SELECT ",
                $number,
                " FROM ",
                $table,
                " r WHERE +r.",
                $only,
                " AND NOT EXISTS (SELECT 1 FROM ",
                $table,
                " x INDEXED BY ",
                $name,
                " WHERE x.id = r.id AND x.",
                $only,
                " AND ",
                $same,
                ") LIMIT 5"
            ),
        }
    };
}

static DELIVERIES: [Index; 6] = [
    at_once!(
        "deliveries",
        "r.seq",
        "deliveries_key",
        "ordering_key IS NOT NULL",
        "x.target = r.target AND x.ordering_key = r.ordering_key AND x.place = r.place"
    ),
    at_once!(
        "deliveries",
        "r.seq",
        "deliveries_due",
        "owner IS NULL",
        "x.target = r.target AND x.priority = r.priority AND x.due = r.due"
    ),
    at_once!(
        "deliveries",
        "r.seq",
        "deliveries_retry",
        "status = 'retrying'",
        "x.target = r.target AND x.priority = r.priority AND x.due = r.due"
    ),
    at_once!("deliveries", "r.seq", "deliveries_end", "owner IS NULL", "x.ends_at = r.ends_at"),
    at_once!("deliveries", "r.seq", "deliveries_target", "owner IS NULL", "x.target = r.target"),
    at_once!("deliveries", "r.seq", "deliveries_lease", "owner IS NOT NULL", "x.lease_end = r.lease_end"),
];

static HELD: [Index; 1] =
    [at_once!("held", "0", "held_end", "expires_at IS NOT NULL", "x.expires_at = r.expires_at")];

static ARCHIVE: [Index; 2] = [
    in_steps!("archive", "sqlite_autoindex_archive_1", "id NOT NULL", "x.id = r.id"),
    in_steps!("archive", "archive_age", "id NOT NULL", "x.ended_at = r.ended_at AND x.id = r.id"),
];

static MESSAGES: [Index; 7] = [
    in_steps!("messages", "messages_id", "seq NOT NULL", "x.id = r.id"),
    in_steps!(
        "messages",
        "messages_target",
        "seq NOT NULL",
        "x.target_service = r.target_service AND x.id = r.id"
    ),
    in_steps!(
        "messages",
        "messages_sender",
        "seq NOT NULL",
        "x.sender_service = r.sender_service AND x.id = r.id"
    ),
    in_steps!(
        "messages",
        "messages_correlation",
        "correlation_id IS NOT NULL",
        "x.correlation_id = r.correlation_id AND x.id = r.id"
    ),
    in_steps!(
        "messages",
        "messages_rare",
        "status IN ('dead_letter', 'cancelled', 'expired', 'discarded')",
        "x.status = r.status AND x.id = r.id"
    ),
    in_steps!(
        "messages",
        "messages_dead",
        "status = 'dead_letter'",
        "x.target_service = r.target_service AND x.id = r.id"
    ),
    in_steps!(
        "messages",
        "messages_final",
        "status IN ('delivered', 'cancelled', 'expired', 'discarded')",
        "x.processed_at = r.processed_at"
    ),
];

/// All tables with indexes but `idempotency`, whose rows have no numbers ([`Reader::scrub_keys`]).
static TABLES: [Table; 4] = [
    Table { indexes: &DELIVERIES, step: None, row: Some(CheckedRow::Delivery) },
    Table { indexes: &HELD, step: None, row: None },
    Table { indexes: &ARCHIVE, step: step!("archive"), row: None },
    Table { indexes: &MESSAGES, step: step!("messages"), row: Some(CheckedRow::Message) },
];

impl Reader {
    /// Finds indexes that lack entries of intact rows. The entry of a damaged row may be correct, so it does
    /// not count. Like [`Self::scrub_messages`], forces no commits, unless it restores an id.
    pub(in crate::sqlite) async fn incomplete_indexes(&self) -> Result<Vec<&'static Index>, DbError> {
        let mut incomplete = Vec::new();
        for table in &TABLES {
            let Some(step) = table.step else {
                self.compare(table, None, &mut incomplete).await?;
                continue;
            };
            let mut from = i64::MIN;
            loop {
                let to = sqlx::query_scalar(step).bind(from).fetch_one(&self.pool()).await;
                let Some(to) = to.map_err(DbError::sql("looking for rows to compare"))? else { break };
                self.compare(table, Some((from, to)), &mut incomplete).await?;
                from = to;
                tokio::time::sleep(STEP_DELAY).await;
            }
        }
        Ok(incomplete)
    }

    /// Adds the indexes that lack entries of rows after the first number, up to the second.
    async fn compare(
        &self,
        table: &Table,
        rows: Option<(i64, i64)>,
        incomplete: &mut Vec<&'static Index>,
    ) -> Result<(), DbError> {
        for index in table.indexes {
            let query = sqlx::query_scalar::<Sqlite, i64>(index.find_missing);
            let query = match rows {
                Some((from, to)) => query.bind(from).bind(to),
                None => query,
            };
            let found = query.fetch_all(&self.pool()).await;
            let found = found.map_err(DbError::sql("comparing indexes with their tables"))?;
            let is_listed = incomplete.iter().any(|listed| std::ptr::eq(*listed, index));
            if !is_listed && self.any_intact(&found, table.row).await? {
                incomplete.push(index);
            }
        }
        Ok(())
    }

    /// Rebuilds an index from its table. Writes wait until this is done.
    pub(in crate::sqlite) async fn rebuild(&self, index: &Index) -> Result<(), DbError> {
        let (_paused, mut connection) = self.exclusive_connection().await?;
        self.reindex(&mut connection, index.rebuild).await
    }

    /// Whether an index of a large database is being rebuilt. This node applies nothing meanwhile, so it
    /// should neither lead nor take traffic.
    #[must_use]
    pub fn is_rebuilding(&self) -> watch::Receiver<bool> {
        self.is_rebuilding.subscribe()
    }

    /// Runs a `REINDEX` on the exclusive connection.
    pub(super) async fn reindex(
        &self,
        connection: &mut SqliteConnection,
        statement: &'static str,
    ) -> Result<(), DbError> {
        self.is_rebuilding.send_replace(database::is_large(self.pool().connect_options().get_filename())?);
        let rebuilt = sqlx::query(statement).execute(connection).await;
        self.is_rebuilding.send_replace(false);
        rebuilt.map(drop).map_err(DbError::sql("rebuilding an index"))
    }

    async fn any_intact(&self, numbers: &[i64], kind: Option<CheckedRow>) -> Result<bool, DbError> {
        let Some(kind) = kind else { return Ok(!numbers.is_empty()) };
        let query = match kind {
            CheckedRow::Delivery => SELECT_DELIVERY_BY_SEQ.as_str(),
            CheckedRow::Message => SELECT_MESSAGE_BY_SEQ.as_str(),
        };
        for number in numbers {
            let row = sqlx::query(query).bind(number).fetch_optional(&self.pool()).await;
            // The message may have ended in the meantime.
            let Some(row) = row.map_err(DbError::sql("reading a row that an index lacks"))? else {
                continue;
            };
            let read = match kind {
                CheckedRow::Delivery => deliveries::read(&row).map(drop),
                CheckedRow::Message => messages::read_message(&row).map(drop),
            };
            match read {
                Ok(()) => return Ok(true),
                Err(error) => tracing::error!(%error, "a row of the message database is damaged"),
            }
            if kind == CheckedRow::Message {
                // Before an index is rebuilt with the wrong id, and hides the message.
                self.restore_id(*number).await?;
            }
        }
        Ok(false)
    }
}
