//! A database that a benchmark creates for itself, and removes again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hub_core::parse;
use secrecy::{ExposeSecret as _, SecretString};
use sqlx::{AssertSqlSafe, Executor as _, PgConnection};

use super::DatabaseUrl;
use super::connector::Connector;
use super::setup::{self, SetupError};

/// Time limit for connecting, and for each statement.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A database named `message_hub_bench_…`.
pub struct ScratchDatabase {
    /// The URL of a database that exists.
    server: SecretString,
    name: String,
    url: SecretString,
    may_exist: AtomicBool,
}

/// Keeps PostgreSQL from vacuuming deleted rows, until it is dropped.
pub struct SnapshotGuard {
    _connection: PgConnection,
}

impl ScratchDatabase {
    /// Names a database on the server of `url` after the hex digits of a random `id`. Nothing is created yet.
    ///
    /// # Errors
    /// The URL is not valid.
    pub fn new(url: &SecretString, id: &str) -> Result<Self, SetupError> {
        let name = format!(
            "message_hub_bench_{}",
            id.replace(|letter: char| !letter.is_ascii_hexdigit(), "").to_lowercase()
        );
        let server = SecretString::from(parse::value(url.expose_secret()));
        let url = with_database(&server, &name)?;
        Ok(Self { server, name, url, may_exist: AtomicBool::new(false) })
    }

    #[must_use]
    pub fn url(&self) -> SecretString {
        self.url.clone()
    }

    /// Creates the database, in place of the one before.
    pub async fn recreate(&self) -> Result<(), SetupError> {
        self.remove().await?;
        let mut connection = connect(&self.server).await?;
        self.may_exist.store(true, Ordering::Relaxed);
        run(&mut connection, &format!("CREATE DATABASE {} TEMPLATE template0 ENCODING 'UTF8'", self.name))
            .await
    }

    /// Removes the database, if it was created.
    pub async fn remove(&self) -> Result<(), SetupError> {
        if self.may_exist.load(Ordering::Relaxed) {
            let statement = format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", self.name);
            run(&mut connect(&self.server).await?, &statement).await?;
            self.may_exist.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Takes a snapshot of the database.
    pub async fn hold_snapshot(&self) -> Result<SnapshotGuard, SetupError> {
        let mut connection = connect(&self.url).await?;
        run(&mut connection, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
        run(&mut connection, "SET LOCAL idle_in_transaction_session_timeout = 0").await?;
        Ok(SnapshotGuard { _connection: connection })
    }
}

async fn connect(url: &SecretString) -> Result<PgConnection, SetupError> {
    #[expect(clippy::disallowed_methods, reason = "a benchmark runs in real time")]
    let deadline = Instant::now() + TIMEOUT;
    setup::with_connection(&Connector::new(url)?, deadline, async |connection| Ok(connection)).await
}

async fn run(connection: &mut PgConnection, statement: &str) -> Result<(), SetupError> {
    let done = tokio::time::timeout(TIMEOUT, connection.execute(AssertSqlSafe(statement))).await;
    let done = done.unwrap_or_else(|late| Err(sqlx::Error::Io(late.into())));
    done.map(drop).map_err(setup::setup_error)
}

/// The same server, with another database.
fn with_database(server: &SecretString, name: &str) -> Result<SecretString, SetupError> {
    let parse = |url: &SecretString| DatabaseUrl::parse(url.expose_secret()).map_err(SetupError::Url);
    parse(server)?;
    let text = server.expose_secret();
    let (base, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    let without_path = base.split('/').take(3).collect::<Vec<_>>().join("/");
    let url = SecretString::from(format!("{without_path}/{name}{query}"));
    // A parameter can win over the path. The benchmark would then write to the user's database.
    if parse(&url)?.servers.iter().any(|server| server.get_database() != Some(name)) {
        return Err(SetupError::Url("name the database in its path, not with dbname".to_owned()));
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_of_a_scratch_database_differs_only_in_the_database_name() {
        let other = |url: &str| with_database(&url.into(), "own").unwrap().expose_secret().to_owned();
        assert_eq!(
            other("postgres://a:b%40@db:1/hub?sslmode=require"),
            "postgres://a:b%40@db:1/own?sslmode=require"
        );
        assert_eq!(other("postgresql://db"), "postgresql://db/own");
        assert_eq!(other("postgresql://a:1,b:2/hub"), "postgresql://a:1,b:2/own");
    }

    #[test]
    fn a_url_that_could_lead_to_another_database_is_refused() {
        for url in ["postgres://db/?dbname=hub", "db:5432", "host=db"] {
            assert!(with_database(&url.into(), "own").is_err(), "{url}");
        }
    }
}
