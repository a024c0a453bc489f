//! Reads the table `messages` of a hub that this one replaces, for `store import`. All reads share one
//! read-only snapshot.

use std::time::Instant;

use secrecy::SecretString;
use sqlx::postgres::PgRow;
use sqlx::{Executor as _, PgConnection, Row as _};
use uuid::Uuid;

use super::connector::Connector;
use super::setup::{SetupError, with_connection};

/// The transaction idles while the hub takes the rows.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL idle_in_transaction_session_timeout = 0; \
     SET LOCAL statement_timeout = 0";
const IS_MESSAGE_HUB: &str =
    "SELECT to_regclass('database_id') IS NOT NULL AND to_regclass('deliveries') IS NOT NULL";
/// Background processes have no user.
const COUNT_OTHER_SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity \
     WHERE datname = current_database() AND pid <> pg_backend_pid() AND usename IS NOT NULL";
/// The casts also admit enumerations, `varchar` and `json`.
const COUNT_BY_STATUS: &str =
    "SELECT lower(coalesce(status::text, 'pending')), count(*) FROM messages GROUP BY 1 ORDER BY 1";
const DECLARE: &str = "DECLARE unfinished NO SCROLL CURSOR FOR \
     SELECT id::text::uuid, sender_service::text, target_service::text, message_type::text, \
      content::json::text, metadata::json::text \
     FROM messages WHERE lower(coalesce(status::text, 'pending')) = ANY ($1) ORDER BY created_at, 1";
const FETCH: &str = "FETCH 250 FROM unfinished";

/// Why the database cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LegacyError {
    /// There is no connection.
    #[error(transparent)]
    Connect(#[from] SetupError),
    /// Its open messages would be delivered twice.
    #[error("this is a database of Message Hub itself: name that of the old hub")]
    OwnDatabase,
    /// A query failed.
    #[error("the table messages cannot be read: {0}")]
    Read(String),
}

impl From<sqlx::Error> for LegacyError {
    fn from(error: sqlx::Error) -> Self {
        Self::Read(
            error
                .as_database_error()
                .map_or_else(|| error.to_string(), |refusal| refusal.message().to_owned()),
        )
    }
}

/// A row. The hub validates its values.
#[derive(Clone, Debug)]
pub struct LegacyMessage {
    /// Its primary key.
    pub id: Uuid,
    pub sender_service: Option<String>,
    pub target_service: Option<String>,
    pub message_type: Option<String>,
    /// JSON text.
    pub content: Option<String>,
    /// JSON text.
    pub metadata: Option<String>,
}

impl LegacyMessage {
    fn from_row(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            id: row.try_get("id")?,
            sender_service: row.try_get("sender_service")?,
            target_service: row.try_get("target_service")?,
            message_type: row.try_get("message_type")?,
            content: row.try_get("content")?,
            metadata: row.try_get("metadata")?,
        })
    }
}

/// A snapshot of the old hub's database.
pub struct LegacyDatabase(PgConnection);

impl LegacyDatabase {
    /// Connects before `deadline`.
    pub async fn open(url: &SecretString, deadline: Instant) -> Result<Self, LegacyError> {
        let connector = Connector::new(url)?.with_application_name("message-hub store import");
        let mut connection = with_connection(&connector, deadline, async |connection| Ok(connection)).await?;
        connection.execute(BEGIN).await?;
        if sqlx::query_scalar(IS_MESSAGE_HUB).fetch_one(&mut connection).await? {
            return Err(LegacyError::OwnDatabase);
        }
        Ok(Self(connection))
    }

    /// How many other clients are connected. The old hub may be one of them.
    pub async fn count_other_sessions(&mut self) -> Result<u64, LegacyError> {
        Ok(sqlx::query_scalar(COUNT_OTHER_SESSIONS).fetch_one(&mut self.0).await.map(i64::cast_unsigned)?)
    }

    /// The number of rows with each status, in lower case. A row without a status is `pending`.
    pub async fn count_by_status(&mut self) -> Result<Vec<(String, u64)>, LegacyError> {
        let counts: Vec<(String, i64)> = sqlx::query_as(COUNT_BY_STATUS).fetch_all(&mut self.0).await?;
        Ok(counts.into_iter().map(|(status, count)| (status, count.cast_unsigned())).collect())
    }

    /// Selects the rows with one of these statuses, the oldest first.
    pub async fn select(mut self, statuses: &[String]) -> Result<LegacyCursor, LegacyError> {
        sqlx::query(DECLARE).bind(statuses).execute(&mut self.0).await?;
        Ok(LegacyCursor(self.0))
    }
}

/// The selected rows.
pub struct LegacyCursor(PgConnection);

impl LegacyCursor {
    /// The next rows; `None` at the end.
    pub async fn next_page(&mut self) -> Result<Option<Vec<LegacyMessage>>, LegacyError> {
        let rows = sqlx::query(FETCH).fetch_all(&mut self.0).await?;
        let page = rows.iter().map(LegacyMessage::from_row).collect::<sqlx::Result<Vec<_>>>()?;
        Ok(Some(page).filter(|page| !page.is_empty()))
    }
}
