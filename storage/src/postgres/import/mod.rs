//! Receives a copy of an embedded store. Each part is written in one transaction with its progress. No hub uses the database
//! until the copy is finished.

mod columns;
mod found;
mod write;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::port::Clock;
use hub_core::time::Timestamp;
use secrecy::SecretString;
use sqlx::{Connection, PgConnection};

use super::fault::{Fault, command, within};
use super::gap::Gap;
use super::setup::{self, SetupError};
use crate::copy::{Done, Origin};

pub use found::Standing;

/// Differs from the name used by hubs, because connected hubs are counted by theirs.
const SESSION_NAME: &str = "message-hub-store-copy";
const SESSION: &str = "SET statement_timeout = 0; SET idle_in_transaction_session_timeout = '5min'; \
     SET client_min_messages = warning; SET timezone = 'UTC'; \
     SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'";

/// Time limits for connecting, for one part of the copy, and for the migrations and the final counts.
const CONNECT: Duration = Duration::from_secs(10);
const PART: Duration = Duration::from_secs(120);
const WHOLE: Duration = Duration::from_secs(3_600);

const HUBS: &str = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
     AND pid <> pg_backend_pid() AND application_name = 'message-hub'";
const BEGIN: &str = "INSERT INTO store_copy (cluster, node, entry) VALUES ($1, $2, $3)";
const NOW: &str = "SELECT hub_millis(hub_now())";
/// Held until this session ends.
const ALONE: &str = "SELECT pg_try_advisory_lock(4854, 3)";
const ONLY_THE_COPY: &str = "SELECT count(*) = (SELECT messages FROM store_copy) FROM messages";
const FINISH: &str = "UPDATE store_copy SET finished_at = coalesce(finished_at, hub_now()) \
     WHERE cluster = $1 AND node = $2 AND entry = $3 AND copied_at IS NOT NULL";
const WIPE: &str = "TRUNCATE messages, attempts, deliveries, endings, idempotency, backlog, audit, held, archive, store_copy";

/// Why a copy into a database failed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The database cannot be used at all.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// Its contents do not allow this copy to begin or resume.
    #[error("{0}")]
    Refused(Standing),
    /// Hubs are connected to it.
    #[error("hubs are using the database: they have {0} open connections")]
    InUse(i64),
    /// Writing failed. The parts already written stay.
    #[error("the database failed: {0}")]
    Interrupted(String),
    /// The written data differs from the source.
    #[error("the copy is not what it should be: {0}")]
    Wrong(String),
}

impl From<Fault> for ImportError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Corrupt(reason) => Self::Wrong(reason),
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
    gap: Gap,
    done: Done,
    days: write::Days,
}

impl Import {
    /// Determines the state of the database relative to a copy of `origin`. Changes nothing.
    ///
    /// # Errors
    /// The database cannot be used.
    pub async fn look(
        url: &SecretString,
        origin: Origin,
        clock: &dyn Clock,
    ) -> Result<Standing, ImportError> {
        let mut connection = connect(url, clock).await?;
        let deadline = clock.instant() + PART;
        timed(clock.instant() + PART, setup::missing(&mut connection)).await?;
        let standing = found::standing(&mut connection, origin, deadline).await?;
        if !matches!(standing, Standing::Finished(_)) {
            nobody_works(&mut connection, deadline).await?;
        }
        drop(connection.close().await);
        Ok(standing)
    }

    /// Migrates the database and begins a copy, or resumes it. With `start_over`, the data of an unfinished copy is deleted
    /// first.
    ///
    /// # Errors
    /// The database cannot be used, holds other data, or is in use by hubs.
    pub async fn begin(
        url: &SecretString,
        origin: Origin,
        clock: Arc<dyn Clock>,
        start_over: bool,
    ) -> Result<(Self, Standing), ImportError> {
        let mut connection = connect(url, &*clock).await?;
        let database = timed(clock.instant() + WHOLE, setup::bring_up_to_date(&mut connection)).await?.id;
        let deadline = clock.instant() + PART;
        command(&mut connection, "setting up the session", deadline, SESSION).await?;
        let alone = sqlx::query_scalar(ALONE).fetch_one(&mut connection);
        if !within("looking for other copies", deadline, alone).await? {
            return Err(ImportError::Wrong("another process is copying into the same database".to_owned()));
        }
        let gap = compare(&mut connection, &*clock, deadline).await?;
        let during = "beginning the copy";
        command(&mut connection, during, deadline, "BEGIN").await?;
        command(&mut connection, during, deadline, "LOCK TABLE store_copy IN EXCLUSIVE MODE").await?;
        let mut standing = found::standing(&mut connection, origin, deadline).await?;
        if !matches!(standing, Standing::Finished(_)) {
            nobody_works(&mut connection, deadline).await?;
            if start_over && standing.is_unfinished() {
                let alone = sqlx::query_scalar(ONLY_THE_COPY).fetch_one(&mut connection);
                if !within("counting the rows to delete", clock.instant() + WHOLE, alone).await? {
                    return Err(ImportError::Refused(Standing::Occupied));
                }
                command(&mut connection, "starting over", deadline, WIPE).await?;
                standing = Standing::Empty;
            }
        }
        let done = match standing {
            Standing::Empty => {
                let begin = sqlx::query(BEGIN)
                    .bind(found::cluster_text(origin.cluster))
                    .bind(origin.node.cast_signed())
                    .bind(origin.entry.cast_signed());
                within(during, deadline, begin.execute(&mut connection)).await?;
                Done::default()
            }
            Standing::Part(done) | Standing::Finished(done) => done,
            other => return Err(ImportError::Refused(other)),
        };
        command(&mut connection, during, deadline, "COMMIT").await?;
        // A hub that connected earlier does not know of this copy. One that connects from now on will find it.
        if standing == Standing::Empty
            && let Err(error) = nobody_works(&mut connection, deadline).await
        {
            command(&mut connection, "undoing the start of the copy", deadline, "DELETE FROM store_copy")
                .await?;
            return Err(error);
        }
        let days = write::Days::default();
        Ok((Self { connection, clock, origin, database, gap, done, days }, standing))
    }

    /// The id of the database.
    #[must_use]
    pub const fn database(&self) -> u128 {
        self.database
    }

    /// The progress so far.
    #[must_use]
    pub const fn done(&self) -> Done {
        self.done
    }

    /// Lets hubs use the database. Call this only once the source can no longer be started with its own copy.
    ///
    /// # Errors
    /// The database failed. The call may be repeated.
    pub async fn finish(mut self) -> Result<(), ImportError> {
        let deadline = self.clock.instant() + PART;
        let finish = sqlx::query(FINISH)
            .bind(found::cluster_text(self.origin.cluster))
            .bind(self.origin.node.cast_signed())
            .bind(self.origin.entry.cast_signed());
        let finished = within("finishing the copy", deadline, finish.execute(&mut self.connection)).await?;
        if finished.rows_affected() != 1 {
            return Err(ImportError::Wrong("the copy is no longer in the database".to_owned()));
        }
        drop(self.connection.close().await);
        Ok(())
    }
}

/// Fails if a hub is connected.
async fn nobody_works(connection: &mut PgConnection, deadline: Instant) -> Result<(), ImportError> {
    let hubs = sqlx::query_scalar(HUBS).fetch_one(connection);
    match within("looking for hubs", deadline, hubs).await? {
        0_i64 => Ok(()),
        hubs => Err(ImportError::InUse(hubs)),
    }
}

/// Compares the database's clock with that of this process.
async fn compare(connection: &mut PgConnection, clock: &dyn Clock, deadline: Instant) -> Result<Gap, Fault> {
    let before = clock.moment();
    let there = sqlx::query_scalar(NOW).fetch_one(connection);
    let there = Timestamp::from_millis(within("reading the clock", deadline, there).await?);
    Ok(Gap::between(before, there, clock.moment()))
}

async fn connect(url: &SecretString, clock: &dyn Clock) -> Result<PgConnection, ImportError> {
    let options = setup::parse(url)?.application_name(SESSION_NAME);
    Ok(setup::visit(&options, clock.instant() + CONNECT, async |connection| Ok(connection)).await?)
}

async fn timed<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, SetupError>>,
) -> Result<T, SetupError> {
    let late = |_| Err(SetupError::Failed("no answer in time".to_owned()));
    tokio::time::timeout_at(deadline.into(), work).await.unwrap_or_else(late)
}
