//! Reads the copy of the control state for a restore, and hands the database over to the restored cluster.

use std::time::Instant;

use hub_core::control::Marker;
use hub_core::port::{CopyHeader, CopySource, CopyUpdate, EncryptedRecord, MIN_COPY_SILENCE};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection};
use uuid::Uuid;

use super::connector::Connector;
use super::control_copy::{SELECT_HEADER, read_header, write};
use super::error::PgError;
use super::provenance::{self, Provenance};
use super::session::{self, Isolation};
use super::setup::{SetupError, check_pooler, setup_error, with_connection};
use crate::ServerUrl;

const EXAMINE: &str = "SELECT pg_is_in_recovery(), to_regclass('control_copy') IS NOT NULL";
const SELECT_ROOT: &str = "SELECT (SELECT id FROM database_id), root, record_count FROM control_copy";
const SELECT_RECORDS: &str = "SELECT id, bytes FROM control_records";
const DISCARD: &str = "WITH root AS (DELETE FROM control_copy WHERE cluster = $1 RETURNING 1) \
     DELETE FROM control_records WHERE EXISTS (SELECT FROM root)";

/// The old nodes then connect again, and find that they are fenced. The sessions of other users stay, until
/// their nodes stop within a few seconds.
const END_OLD_SESSIONS: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
     WHERE datname = current_database() AND usename = current_user AND application_name = 'message-hub' AND pid <> pg_backend_pid()";

/// Why no cluster can be restored from a database.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    /// The database cannot be used at all.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// It takes no writes.
    #[error("the server is a standby: promote it first")]
    Standby,
    /// No cluster has written a copy.
    #[error(
        "the database has no copy of the control state: a cluster writes one once its upgrade to 0.6 is finished, if it has \
         a SECRET_KEY or a CLUSTER_KEY"
    )]
    NoCopy,
    /// A leader has written the copy a moment ago.
    #[error(
        "the cluster {0} has written to the database within the last {seconds} seconds: stop all its nodes if any still \
         run, and wait that long",
        seconds = MIN_COPY_SILENCE.as_secs()
    )]
    InUse(Uuid),
    /// Rows are missing, or were added.
    #[error(
        "the copy of the control state has {found} records instead of {expected}: create the database again, and restore \
         the whole dump into it before a node starts"
    )]
    Incomplete {
        /// The rows of the table.
        found: usize,
        /// What the last write has left.
        expected: i64,
    },
}

/// The whole copy.
#[derive(Debug)]
pub struct StoredCopy {
    /// The id of the database.
    pub database: Uuid,
    pub header: CopyHeader,
    pub root: EncryptedRecord,
    /// The other records.
    pub records: Vec<EncryptedRecord>,
}

/// A restore's access to the database.
pub struct Takeover(Connector);

impl Takeover {
    /// Connects to nothing yet.
    ///
    /// # Errors
    /// [`SetupError::Url`].
    pub fn new(url: impl Into<ServerUrl>) -> Result<Self, SetupError> {
        Ok(Self(Connector::new(url)?.with_application_name("message-hub restore")))
    }

    /// Reads the header; `None` if there is no copy. Changes nothing.
    ///
    /// # Errors
    /// The server is a standby, or the database fails.
    pub async fn header(&self, deadline: Instant) -> Result<Option<CopyHeader>, TakeoverError> {
        let work = async |mut connection: PgConnection| {
            check_pooler(&self.0, &mut connection).await?;
            Ok(find_header(&mut connection).await)
        };
        with_connection(&self.0, deadline, work).await?
    }

    /// Compares the database with the newest marker that the copy's state has. Changes nothing.
    ///
    /// # Errors
    /// The database fails.
    pub async fn provenance(
        &self,
        marker: Option<Marker>,
        deadline: Instant,
    ) -> Result<Provenance, SetupError> {
        let work = async |mut connection: PgConnection| {
            provenance::read(&mut connection, marker).await.map_err(setup_error)
        };
        with_connection(&self.0, deadline, work).await
    }

    /// Deletes the copy if it is this cluster's, so that a new cluster can use the database.
    ///
    /// # Errors
    /// The database fails.
    pub async fn discard(&self, cluster: Uuid, deadline: Instant) -> Result<(), SetupError> {
        let work = async |mut connection: PgConnection| {
            sqlx::query(DISCARD).bind(cluster).execute(&mut connection).await.map(drop).map_err(setup_error)
        };
        with_connection(&self.0, deadline, work).await
    }

    /// Reads the copy, unless its cluster still runs. Changes nothing.
    ///
    /// # Errors
    /// See [`TakeoverError`].
    pub async fn read(&self, deadline: Instant) -> Result<StoredCopy, TakeoverError> {
        let work = async |mut connection: PgConnection| {
            check_pooler(&self.0, &mut connection).await?;
            let mut snapshot =
                connection.begin_with(Isolation::ReadOnlySnapshot.begin()).await.map_err(setup_error)?;
            Ok(read_copy(&mut snapshot).await)
        };
        with_connection(&self.0, deadline, work).await?
    }

    /// Makes the copy that of a new cluster, and fences the old one. Its content stays, so a restore that is
    /// interrupted afterwards can be repeated.
    ///
    /// # Errors
    /// The old cluster has written since the copy was read, or the database fails.
    pub async fn claim(
        &self,
        copy: &StoredCopy,
        source: CopySource,
        deadline: Instant,
    ) -> Result<(), TakeoverError> {
        let update = CopyUpdate {
            base: Some(copy.header.version),
            source,
            has_open_work: copy.header.has_open_work,
            root: copy.root.clone(),
            record_count: copy.records.len(),
            added: Vec::new(),
            removed: Vec::new(),
        };

        let work = async |mut connection: PgConnection| {
            let begin = connection.begin_with(AssertSqlSafe(session::begin_long()));
            let mut transaction = begin.await.map_err(setup_error)?;
            if write(&mut transaction, &update, deadline).await.map_err(failed)?.is_none() {
                return Ok(Err(TakeoverError::InUse(copy.header.source.cluster)));
            }
            transaction.commit().await.map_err(setup_error)?;

            connection.execute(END_OLD_SESSIONS).await.map_err(setup_error)?;
            Ok(Ok(()))
        };
        with_connection(&self.0, deadline, work).await?
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: PgError) -> SetupError {
    SetupError::Failed(error.to_string())
}

async fn find_header(connection: &mut PgConnection) -> Result<Option<CopyHeader>, TakeoverError> {
    let (is_standby, has_tables): (bool, bool) =
        sqlx::query_as(EXAMINE).fetch_one(&mut *connection).await.map_err(setup_error)?;
    if is_standby {
        return Err(TakeoverError::Standby);
    }
    if !has_tables {
        return Ok(None);
    }

    let row = sqlx::query(SELECT_HEADER).bind(None::<Uuid>).fetch_optional(connection).await;
    Ok(row.map_err(setup_error)?.as_ref().map(read_header).transpose().map_err(failed)?)
}

async fn read_copy(connection: &mut PgConnection) -> Result<StoredCopy, TakeoverError> {
    let header = find_header(connection).await?.ok_or(TakeoverError::NoCopy)?;
    if header.age < MIN_COPY_SILENCE {
        return Err(TakeoverError::InUse(header.source.cluster));
    }

    let (database, root, expected): (Uuid, Vec<u8>, i64) =
        sqlx::query_as(SELECT_ROOT).fetch_one(&mut *connection).await.map_err(setup_error)?;
    let records: Vec<(Uuid, Vec<u8>)> =
        sqlx::query_as(SELECT_RECORDS).fetch_all(connection).await.map_err(setup_error)?;
    if i64::try_from(records.len()) != Ok(expected) {
        return Err(TakeoverError::Incomplete { found: records.len(), expected });
    }

    Ok(StoredCopy {
        database,
        header,
        root: EncryptedRecord { id: header.version.root, bytes: root },
        records: records.into_iter().map(|(id, bytes)| EncryptedRecord { id, bytes }).collect(),
    })
}
