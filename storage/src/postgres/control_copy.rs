//! The tables with the copy of the control state, as a running node writes them.

use std::collections::HashSet;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::port::{
    ControlCopyStore, CopyHeader, CopySource, CopyUpdate, CopyVersion, EncryptedRecord, StoreError,
};
use sqlx::PgConnection;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::error::{PgError, with_deadline};
use super::row;
use super::server_state::WrongServer;
use super::session::Isolation;
use super::store::Store;

/// `$1` is the cluster that asks.
pub(super) const SELECT_HEADER: &str = "SELECT c.sequence, c.root_id, c.cluster, c.generation, c.term, c.revision, c.open_work, \
      hub_millis(c.written_at) AS written_at, hub_millis(clock_timestamp()) AS now, \
      EXISTS (SELECT FROM replaced_clusters r WHERE r.cluster = $1) AS is_replaced \
     FROM control_copy c ORDER BY c.sequence DESC LIMIT 1";
const SELECT_IDS: &str = "SELECT id FROM control_records";
const UPDATE: &str = include_str!("sql/update_control_copy.sql");
const ADD_RECORDS: &str =
    "INSERT INTO control_records (id, bytes) SELECT * FROM unnest($1::uuid[], $2::bytea[])";

/// Most records in one statement. A saga can have some hundred kilobytes.
const MAX_RECORDS_PER_STATEMENT: usize = 1_000;
const WRITING: &str = "copying the control state";

pub(super) fn read_header(row: &PgRow) -> Result<CopyHeader, PgError> {
    let written_at = row::time(row, "written_at")?;
    Ok(CopyHeader {
        version: CopyVersion { sequence: row::sum(row, "sequence")?, root: row::get(row, "root_id")? },
        source: CopySource {
            cluster: row::get(row, "cluster")?,
            generation: row::sum(row, "generation")?,
            term: row::sum(row, "term")?,
            revision: row::sum(row, "revision")?,
        },
        has_open_work: row::get(row, "open_work")?,
        written_at,
        age: row::time(row, "now")?.since(written_at),
    })
}

fn columns(records: &[EncryptedRecord]) -> (Vec<Uuid>, Vec<&[u8]>) {
    records.iter().map(|record| (record.id, record.bytes.as_slice())).unzip()
}

/// Needs a transaction if the update adds more records than one statement takes.
pub(super) async fn write(
    connection: &mut PgConnection,
    update: &CopyUpdate,
    deadline: Instant,
) -> Result<Option<CopyVersion>, PgError> {
    let CopyUpdate { base, source, root, .. } = update;
    let mut batches = update.added.chunks(MAX_RECORDS_PER_STATEMENT);

    let (ids, bytes) = columns(batches.next().unwrap_or_default());
    let query = sqlx::query(UPDATE)
        .bind(base.map(|base| base.sequence.cast_signed()))
        .bind(base.map(|base| base.root))
        .bind(source.cluster)
        .bind(source.generation.cast_signed())
        .bind(source.term.cast_signed())
        .bind(source.revision.cast_signed())
        .bind(i64::try_from(update.record_count).unwrap_or(i64::MAX))
        .bind(root.id)
        .bind(&root.bytes)
        .bind(&update.removed)
        .bind(ids)
        .bind(bytes)
        .bind(update.has_open_work);
    // Unlike `fetch_optional`, this waits for the commit.
    let rows = with_deadline(WRITING, deadline, query.fetch_all(&mut *connection)).await?;
    let Some(written) = rows.first() else { return Ok(None) };

    for (ids, bytes) in batches.map(columns) {
        let query = sqlx::query(ADD_RECORDS).bind(ids).bind(bytes);
        with_deadline(WRITING, deadline, query.execute(&mut *connection)).await?;
    }
    Ok(Some(CopyVersion { sequence: row::sum(written, "sequence")?, root: root.id }))
}

#[async_trait]
impl ControlCopyStore for Store {
    async fn copy_header(&self, deadline: Instant) -> Result<Option<CopyHeader>, StoreError> {
        let inner = self.inner();
        let query = || sqlx::query(SELECT_HEADER).bind(inner.connector.cluster());
        let rows = inner.work.read("looking at the copy of the control state", deadline, query).await;
        let rows = rows.map_err(PgError::into_read_error)?;
        let Some(row) = rows.first() else { return Ok(None) };

        // An open connection is verified again only when the cluster has a new marker.
        if row::get(row, "is_replaced")? {
            inner.connector.mark_replaced();
            return Err(PgError::Blocked(WrongServer::Fenced.to_string()).into());
        }
        Ok(Some(read_header(row)?))
    }

    async fn copy_record_ids(&self, deadline: Instant) -> Result<HashSet<Uuid>, StoreError> {
        let query = || sqlx::query(SELECT_IDS);
        let rows = self.inner().work.read("listing the copy of the control state", deadline, query).await;
        rows.and_then(|rows| rows.iter().map(row::scalar).collect()).map_err(PgError::into_read_error)
    }

    async fn update_copy(
        &self,
        update: CopyUpdate,
        deadline: Instant,
    ) -> Result<Option<CopyVersion>, StoreError> {
        let pool = &self.inner().work;
        let mut guard = if update.added.len() > MAX_RECORDS_PER_STATEMENT {
            pool.begin(Isolation::ReadCommitted, deadline).await?
        } else {
            pool.acquire(deadline).await?
        };

        let written = write(guard.connection(), &update, deadline).await;
        Ok(guard.finish(written).await?)
    }
}
