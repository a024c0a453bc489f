//! Writes the batches of a copy, and finishes it.

use std::collections::HashSet;
use std::time::Instant;

use hub_core::audit::Record;
use hub_core::control::ArchiveRow;
use hub_core::message::Status;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Postgres, Row};
use uuid::Uuid;

use super::{BATCH_TIMEOUT, Import, ImportError, LONG_OPERATION_TIMEOUT, statements};
use crate::copy::{Batch, CopyProgress, CumulativeTotals, SourceTotals, StoredKey, StoredMessage};
use crate::postgres::error::{PgError, execute_command, with_deadline};
use crate::postgres::text::Charset;
use crate::postgres::{archive, audit, session};

const DAY_MS: i64 = 86_400_000;
/// Maximum number of attempts in one statement. Each can hold a kilobyte.
const MAX_ATTEMPTS_PER_STATEMENT: usize = 4_000;

const MAKE_PARTITION: &str = "SELECT hub_make_partitions(hub_time($1), hub_time($1))";
/// Inserts the final states, by which lists find messages.
const INSERT_ENDINGS: &str = "INSERT INTO endings (id, target, status, ended_at) \
     SELECT u.id, u.target, u.status, hub_time(u.ended) \
     FROM unnest($1::uuid[], $2::text[], $3::text[], $4::int8[]) AS u(id, target, status, ended)";
/// Only if the copy is where this process left it, so that no two processes continue the same copy.
const SAVE_PROGRESS: &str = "UPDATE store_copy SET seq = $1, keys_seen = $2, messages = $3, open = $4, dead_letters = $5, \
     attempts = $6, keys = $7 WHERE seq = $8 AND keys_seen = $9 AND copied_at IS NULL";
const MARK_COPIED: &str = "UPDATE store_copy SET copied_at = hub_now() WHERE copied_at IS NULL";
const INSERT_COUNTERS: &str = include_str!("../sql/copy_counters.sql");
const COUNT_ROWS: &str = "SELECT (SELECT count(*) FROM messages) AS messages, (SELECT count(*) FROM deliveries) AS open, \
     (SELECT count(*) FROM endings WHERE status = 'dead_letter') AS dead_letters, (SELECT count(*) FROM attempts) AS attempts, \
     (SELECT count(*) FROM idempotency) AS keys";

/// The days whose partitions exist.
#[derive(Default)]
pub(super) struct KnownPartitions(HashSet<i64>);

impl Import {
    /// Writes one batch of the messages.
    pub(crate) async fn write(&mut self, batch: &Batch) -> Result<(), ImportError> {
        let Some(last) = batch.messages.last() else { return Ok(()) };
        let deadline = self.clock.instant() + BATCH_TIMEOUT;
        self.ensure_partitions(&batch.messages, deadline).await?;
        self.begin_batch(deadline).await?;
        let during = "writing messages";
        let written =
            statements::insert_messages(&batch.messages, self.clock_offset).execute(&mut self.connection);
        with_deadline(during, deadline, written).await?;
        let open: Vec<_> =
            batch.messages.iter().filter_map(|row| Some((row, row.delivery.as_ref()?))).collect();
        if !open.is_empty() {
            let written =
                statements::insert_deliveries(&open, self.clock_offset).execute(&mut self.connection);
            with_deadline(during, deadline, written).await?;
        }
        let held: Vec<_> = batch.messages.iter().filter_map(|row| Some((row, row.hold.as_ref()?))).collect();
        if !held.is_empty() {
            let written = statements::insert_held(&held, self.clock_offset).execute(&mut self.connection);
            with_deadline(during, deadline, written).await?;
        }
        let dead_letters = self.write_endings(&batch.messages, deadline).await?;
        let mut attempts = 0;
        for chunk in batch.attempts.chunks(MAX_ATTEMPTS_PER_STATEMENT) {
            let written = statements::insert_attempts(chunk).execute(&mut self.connection);
            attempts += with_deadline("writing attempts", deadline, written).await?.rows_affected();
        }
        let done = CopyProgress {
            seq: last.seq,
            messages: self.progress.messages + batch.messages.len() as u64,
            open: self.progress.open + open.len() as u64,
            dead_letters: self.progress.dead_letters + dead_letters,
            attempts: self.progress.attempts + attempts,
            ..self.progress
        };
        self.commit_batch(done, deadline).await
    }

    /// Writes one batch of the keys.
    pub(crate) async fn write_keys(&mut self, keys: &[StoredKey]) -> Result<(), ImportError> {
        let deadline = self.clock.instant() + BATCH_TIMEOUT;
        self.begin_batch(deadline).await?;
        let written = statements::insert_keys(keys, self.clock_offset).execute(&mut self.connection);
        let kept = with_deadline("writing keys", deadline, written).await?.rows_affected();
        let done = CopyProgress {
            keys_read: self.progress.keys_read + keys.len() as u64,
            keys: self.progress.keys + kept,
            ..self.progress
        };
        self.commit_batch(done, deadline).await
    }

    /// Writes the record of operators' actions. Existing rows stay.
    pub(crate) async fn write_audits(&mut self, records: &[Record]) -> Result<(), ImportError> {
        let deadline = self.clock.instant() + BATCH_TIMEOUT;
        self.execute_alone("writing what operators did", audit::insert(records, Charset::Unicode), deadline)
            .await?;
        Ok(())
    }

    /// Writes ended transactions. Existing rows stay.
    pub(crate) async fn write_archived(&mut self, ended: &[ArchiveRow]) -> Result<(), ImportError> {
        let deadline = self.clock.instant() + BATCH_TIMEOUT;
        let written = archive::insert(
            ended.iter().map(|one| one.id).collect(),
            ended.iter().map(|one| one.ended_at.as_millis()).collect(),
            ended.iter().map(|one| one.record.clone()).collect(),
        );
        self.execute_alone("archiving transactions", written, deadline).await?;
        Ok(())
    }

    /// Writes the counters once, and checks that everything has arrived.
    pub(crate) async fn complete(
        &mut self,
        cumulative: &[CumulativeTotals],
        totals: &SourceTotals,
    ) -> Result<(), ImportError> {
        let done = self.progress;
        let copied = SourceTotals {
            messages: done.messages,
            open: done.open,
            dead_letters: done.dead_letters,
            keys: done.keys_read,
        };
        if copied != *totals {
            return Err(ImportError::Mismatch(format!("{copied:?} were copied of {totals:?}")));
        }
        let deadline = self.clock.instant() + LONG_OPERATION_TIMEOUT;
        self.begin_batch(deadline).await?;
        let first = with_deadline(
            "closing the copy",
            deadline,
            sqlx::query(MARK_COPIED).execute(&mut self.connection),
        );
        if first.await?.rows_affected() > 0 {
            let targets: Vec<&str> = cumulative.iter().map(|one| one.target.as_str()).collect();
            let accepted: Vec<i64> = cumulative.iter().map(|one| one.accepted.cast_signed()).collect();
            let delivered: Vec<i64> = cumulative.iter().map(|one| one.delivered.cast_signed()).collect();
            let write = sqlx::query(INSERT_COUNTERS).bind(targets).bind(accepted).bind(delivered);
            with_deadline("writing the counters", deadline, write.execute(&mut self.connection)).await?;
        }
        let counted = sqlx::query(COUNT_ROWS).fetch_one(&mut self.connection);
        let counted = with_deadline("counting the copy", deadline, counted).await?;
        for (column, name, written) in [
            ("messages", "messages", done.messages),
            ("open", "open messages", done.open),
            ("dead_letters", "dead letters", done.dead_letters),
            ("attempts", "attempts", done.attempts),
            ("keys", "keys", done.keys),
        ] {
            let found: i64 =
                counted.try_get(column).map_err(|error| PgError::from_sqlx("counting the copy", &error))?;
            if found.cast_unsigned() != written {
                return Err(ImportError::Mismatch(format!(
                    "{written} {name} were written, and the database holds {found}"
                )));
            }
        }
        execute_command(&mut self.connection, "closing the copy", deadline, "COMMIT").await?;
        Ok(())
    }

    async fn ensure_partitions(&mut self, rows: &[StoredMessage], deadline: Instant) -> Result<(), PgError> {
        for made in rows.iter().map(|row| row.message.id.timestamp_ms()) {
            if self.partitions.0.insert(made.div_euclid(DAY_MS)) {
                self.execute_alone("making partitions", sqlx::query(MAKE_PARTITION).bind(made), deadline)
                    .await?;
            }
        }
        Ok(())
    }

    async fn write_endings(&mut self, rows: &[StoredMessage], deadline: Instant) -> Result<u64, PgError> {
        let rare = |row: &&StoredMessage| {
            !row.status.is_open() && row.delivery.is_none() && row.status != Status::Delivered
        };
        let rare: Vec<&StoredMessage> = rows.iter().filter(rare).collect();
        if rare.is_empty() {
            return Ok(0);
        }
        let ended = |row: &&StoredMessage| {
            self.clock_offset.to_database_millis(row.processed_at.unwrap_or(row.message.created_at))
        };
        let write = sqlx::query(INSERT_ENDINGS)
            .bind(rare.iter().map(|row| row.message.id.0).collect::<Vec<Uuid>>())
            .bind(rare.iter().map(|row| row.message.target.as_str()).collect::<Vec<_>>())
            .bind(rare.iter().map(|row| row.status.into_str()).collect::<Vec<_>>())
            .bind(rare.iter().map(ended).collect::<Vec<_>>());
        with_deadline("writing how messages ended", deadline, write.execute(&mut self.connection)).await?;
        Ok(rare.iter().filter(|row| row.status == Status::DeadLetter).count() as u64)
    }

    /// Runs a statement in a transaction of its own. Returns the number of rows that it affected.
    pub(super) async fn execute_alone(
        &mut self,
        during: &'static str,
        query: Query<'_, Postgres, PgArguments>,
        deadline: Instant,
    ) -> Result<u64, PgError> {
        self.begin_batch(deadline).await?;
        let done = with_deadline(during, deadline, query.execute(&mut self.connection)).await?;
        execute_command(&mut self.connection, during, deadline, "COMMIT").await?;
        Ok(done.rows_affected())
    }

    async fn begin_batch(&mut self, deadline: Instant) -> Result<(), PgError> {
        execute_command(
            &mut self.connection,
            "beginning a part of the copy",
            deadline,
            AssertSqlSafe(session::begin_long()),
        )
        .await
    }

    /// Records the progress in the same transaction.
    async fn commit_batch(&mut self, done: CopyProgress, deadline: Instant) -> Result<(), ImportError> {
        let during = "writing how far the copy came";
        let mark = sqlx::query(SAVE_PROGRESS)
            .bind(done.seq)
            .bind(done.keys_read.cast_signed())
            .bind(done.messages.cast_signed())
            .bind(done.open.cast_signed())
            .bind(done.dead_letters.cast_signed())
            .bind(done.attempts.cast_signed())
            .bind(done.keys.cast_signed())
            .bind(self.progress.seq)
            .bind(self.progress.keys_read.cast_signed());
        let marked = with_deadline(during, deadline, mark.execute(&mut self.connection)).await?;
        if marked.rows_affected() != 1 {
            return Err(ImportError::Mismatch("another process goes on with the same copy".to_owned()));
        }
        execute_command(&mut self.connection, during, deadline, "COMMIT").await?;
        self.progress = done;
        Ok(())
    }
}
