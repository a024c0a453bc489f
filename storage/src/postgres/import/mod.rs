//! Receives a copy of an embedded store. Each batch is written in one transaction with its progress. No hub
//! uses the database until the copy is finished.

mod destination;
mod statements;
mod write;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::port::Clock;
use hub_core::time::Timestamp;
use secrecy::SecretString;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::clock_offset::ClockOffset;
use super::connector::Connector;
use super::error::{PgError, execute_command, with_deadline};
use super::migrations;
use super::session::{self, SessionKind};
use super::setup::{self, SetupError};
use crate::copy::{CopyProgress, Origin};

pub use destination::DestinationState;

/// Differs from the name used by hubs, because connected hubs are counted by theirs.
const APPLICATION_NAME: &str = "message-hub-store-copy";
/// Time limits for connecting, for one batch of the copy, and for the migrations and the final counts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const BATCH_TIMEOUT: Duration = Duration::from_secs(120);
const LONG_OPERATION_TIMEOUT: Duration = Duration::from_secs(3_600);

const COUNT_HUB_SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
     AND pid <> pg_backend_pid() AND application_name = 'message-hub'";
const BEGIN_COPY: &str = "INSERT INTO store_copy (cluster, node, entry) VALUES ($1, $2, $3)";
const NOW: &str = "SELECT hub_millis(hub_now())";
/// Held until this session ends, so it is not for a shared one. There, the recorded progress stops one of two
/// copies.
const TRY_LOCK: &str = "SELECT pg_try_advisory_lock(4854, 3)";
const HAS_ONLY_COPIED_ROWS: &str = "SELECT count(*) = (SELECT messages FROM store_copy) FROM messages";
const FINISH_COPY: &str = "UPDATE store_copy SET finished_at = coalesce(finished_at, hub_now()) \
     WHERE cluster = $1 AND node = $2 AND entry = $3 AND copied_at IS NOT NULL";
const TRUNCATE_ALL: &str = "TRUNCATE messages, attempts, deliveries, key_marks, key_locks, endings, idempotency, backlog, audit, held, archive, store_copy";

/// Why a copy into a database failed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The database cannot be used at all.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// Its contents do not allow this copy to begin or resume.
    #[error("{0}")]
    Refused(DestinationState),
    /// Hubs are connected to it.
    #[error("hubs are using the database: they have {0} open connections")]
    InUse(i64),
    /// Writing failed. The batches already written stay.
    #[error("the database failed: {0}")]
    Interrupted(String),
    /// The written data differs from the source.
    #[error("the copy is not what it should be: {0}")]
    Mismatch(String),
}

impl From<PgError> for ImportError {
    fn from(error: PgError) -> Self {
        match error {
            PgError::Corrupt(reason) => Self::Mismatch(reason),
            other => Self::Interrupted(other.to_string()),
        }
    }
}

/// A database that receives a copy.
pub struct Import {
    connection: PgConnection,
    clock: Arc<dyn Clock>,
    origin: Origin,
    database: u128,
    clock_offset: ClockOffset,
    progress: CopyProgress,
    partitions: write::KnownPartitions,
}

impl Import {
    /// Determines the state of the database relative to a copy of `origin`. Changes nothing.
    ///
    /// # Errors
    /// The database cannot be used.
    pub async fn inspect(
        url: &SecretString,
        origin: Origin,
        clock: &dyn Clock,
    ) -> Result<DestinationState, ImportError> {
        let (mut connection, _) = connect(url, clock).await?;
        let deadline = clock.instant() + BATCH_TIMEOUT;
        with_timeout(clock.instant() + BATCH_TIMEOUT, migrations::count_pending(&mut connection)).await?;
        let state = destination::inspect(&mut connection, origin, deadline).await?;
        if !matches!(state, DestinationState::Finished(_)) {
            ensure_no_hubs(&mut connection, deadline).await?;
        }
        drop(connection.close().await);
        Ok(state)
    }

    /// Migrates the database and begins a copy, or resumes it. With `start_over`, the data of an unfinished
    /// copy is deleted first.
    ///
    /// # Errors
    /// The database cannot be used, holds other data, or is in use by hubs.
    pub async fn begin(
        url: &SecretString,
        origin: Origin,
        clock: Arc<dyn Clock>,
        start_over: bool,
    ) -> Result<(Self, DestinationState), ImportError> {
        let (mut connection, session) = connect(url, &*clock).await?;
        let database = with_timeout(
            clock.instant() + LONG_OPERATION_TIMEOUT,
            setup::prepare_connection(&mut connection),
        )
        .await?
        .id;
        let deadline = clock.instant() + BATCH_TIMEOUT;
        if session == SessionKind::Dedicated {
            ensure_no_other_copy(&mut connection, deadline).await?;
        }
        let clock_offset = measure_clock_offset(&mut connection, &*clock, deadline).await?;
        let during = "beginning the copy";
        execute_command(&mut connection, during, deadline, AssertSqlSafe(session::begin_long())).await?;
        execute_command(&mut connection, during, deadline, "LOCK TABLE store_copy IN EXCLUSIVE MODE").await?;
        let mut state = destination::inspect(&mut connection, origin, deadline).await?;
        if !matches!(state, DestinationState::Finished(_)) {
            ensure_no_hubs(&mut connection, deadline).await?;
            if start_over && state.is_unfinished() {
                let locked = sqlx::query_scalar(HAS_ONLY_COPIED_ROWS).fetch_one(&mut connection);
                if !with_deadline(
                    "counting the rows to delete",
                    clock.instant() + LONG_OPERATION_TIMEOUT,
                    locked,
                )
                .await?
                {
                    return Err(ImportError::Refused(DestinationState::Occupied));
                }
                execute_command(&mut connection, "starting over", deadline, TRUNCATE_ALL).await?;
                state = DestinationState::Empty;
            }
        }
        let progress = match state {
            DestinationState::Empty => {
                let begin = sqlx::query(BEGIN_COPY)
                    .bind(destination::cluster_text(origin.cluster))
                    .bind(origin.node.cast_signed())
                    .bind(origin.entry.cast_signed());
                with_deadline(during, deadline, begin.execute(&mut connection)).await?;
                CopyProgress::default()
            }
            DestinationState::Partial(progress) | DestinationState::Finished(progress) => progress,
            other => return Err(ImportError::Refused(other)),
        };
        execute_command(&mut connection, during, deadline, "COMMIT").await?;
        // A hub that connected earlier does not know of this copy. One that connects from now on will find
        // it.
        if state == DestinationState::Empty
            && let Err(error) = ensure_no_hubs(&mut connection, deadline).await
        {
            execute_command(
                &mut connection,
                "undoing the start of the copy",
                deadline,
                "DELETE FROM store_copy",
            )
            .await?;
            return Err(error);
        }
        let partitions = write::KnownPartitions::default();
        Ok((Self { connection, clock, origin, database, clock_offset, progress, partitions }, state))
    }

    /// The id of the database.
    #[must_use]
    pub const fn database(&self) -> u128 {
        self.database
    }

    /// The progress so far.
    #[must_use]
    pub const fn progress(&self) -> CopyProgress {
        self.progress
    }

    /// Lets hubs use the database. Call this only once the source can no longer be started with its own copy.
    ///
    /// # Errors
    /// The database failed. The call may be repeated.
    pub async fn finish(mut self) -> Result<(), ImportError> {
        let deadline = self.clock.instant() + BATCH_TIMEOUT;
        let finish = sqlx::query(FINISH_COPY)
            .bind(destination::cluster_text(self.origin.cluster))
            .bind(self.origin.node.cast_signed())
            .bind(self.origin.entry.cast_signed());
        if self.execute_alone("finishing the copy", finish, deadline).await? != 1 {
            return Err(ImportError::Mismatch("the copy is no longer in the database".to_owned()));
        }
        drop(self.connection.close().await);
        Ok(())
    }
}

async fn ensure_no_other_copy(connection: &mut PgConnection, deadline: Instant) -> Result<(), ImportError> {
    let locked = sqlx::query_scalar(TRY_LOCK).fetch_one(connection);
    if with_deadline("looking for other copies", deadline, locked).await? {
        return Ok(());
    }
    Err(ImportError::Mismatch("another process is copying into the same database".to_owned()))
}

/// Fails if a hub is connected.
async fn ensure_no_hubs(connection: &mut PgConnection, deadline: Instant) -> Result<(), ImportError> {
    let hubs = sqlx::query_scalar(COUNT_HUB_SESSIONS).fetch_one(connection);
    match with_deadline("looking for hubs", deadline, hubs).await? {
        0_i64 => Ok(()),
        hubs => Err(ImportError::InUse(hubs)),
    }
}

/// Compares the database's clock with that of this process.
async fn measure_clock_offset(
    connection: &mut PgConnection,
    clock: &dyn Clock,
    deadline: Instant,
) -> Result<ClockOffset, PgError> {
    let before = clock.moment();
    let database_time = sqlx::query_scalar(NOW).fetch_one(connection);
    let database_time =
        Timestamp::from_millis(with_deadline("reading the clock", deadline, database_time).await?);
    Ok(ClockOffset::measure(before, database_time, clock.moment()))
}

async fn connect(url: &SecretString, clock: &dyn Clock) -> Result<(PgConnection, SessionKind), ImportError> {
    let connector = Connector::new(url)?.with_application_name(APPLICATION_NAME);
    Ok(setup::with_connection(&connector, clock.instant() + CONNECT_TIMEOUT, async |mut connection| {
        let session = setup::check_pooler(&connector, &mut connection).await?;
        Ok((connection, session))
    })
    .await?)
}

async fn with_timeout<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, SetupError>>,
) -> Result<T, SetupError> {
    let late = |_| Err(SetupError::Failed("no answer in time".to_owned()));
    tokio::time::timeout_at(deadline.into(), work).await.unwrap_or_else(late)
}
