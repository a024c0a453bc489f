//! The comparison's own PostgreSQL database. It is new for each measurement, so that no program finds the tables or the rows of
//! another.

use std::cell::Cell;
use std::time::Duration;

use message_hub_client::source;
use secrecy::{ExposeSecret as _, SecretString};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection};
use url::Url;

use crate::bench::Error;

/// Time limit for connecting and running a statement.
const LIMIT: Duration = Duration::from_secs(60);

/// A database with a random name.
pub(super) struct Database {
    /// The URL of a database that exists.
    server: SecretString,
    name: String,
    url: SecretString,
    may_exist: Cell<bool>,
}

impl Database {
    /// Chooses the name. Nothing is created yet.
    pub(super) fn new(server: &SecretString) -> Result<Self, Error> {
        let random = source::request_key().map_err(message_hub_client::Error::from)?;
        let name = format!("message_hub_bench_{random}");
        let server = hub_core::written::value(server.expose_secret());
        let url = with_database(server, &name)?.into();
        Ok(Self { server: server.into(), name, url, may_exist: Cell::new(false) })
    }

    pub(super) fn url(&self) -> SecretString {
        self.url.clone()
    }

    /// Creates the database, in place of the one before.
    pub(super) async fn renew(&self) -> Result<(), Error> {
        self.remove().await?;
        self.may_exist.set(true);
        let create = format!("CREATE DATABASE {} TEMPLATE template0 ENCODING 'UTF8'", self.name);
        run(&self.server, create).await.map(drop)
    }

    pub(super) async fn remove(&self) -> Result<(), Error> {
        if self.may_exist.get() {
            run(&self.server, format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", self.name)).await?;
            self.may_exist.set(false);
        }
        Ok(())
    }

    /// Holds a snapshot of the database until the connection is dropped.
    pub(super) async fn hold_snapshot(&self) -> Result<PgConnection, Error> {
        run(&self.url, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1".to_owned()).await
    }
}

/// Runs a statement on a new connection, and returns that connection.
async fn run(url: &SecretString, statement: String) -> Result<PgConnection, Error> {
    let work = async {
        let mut connection = PgConnection::connect(url.expose_secret()).await?;
        connection.execute(AssertSqlSafe(statement.as_str())).await?;
        Ok(connection)
    };
    let late = || Err(sqlx::Error::Io(std::io::ErrorKind::TimedOut.into()));
    let done = tokio::time::timeout(LIMIT, work).await.unwrap_or_else(|_| late());
    done.map_err(|source| Error::Database { statement, source })
}

/// The same server, with another database.
fn with_database(server: &str, name: &str) -> Result<String, Error> {
    let invalid = |why: &dyn std::fmt::Display| Error::Usage(format!("--database-url is not valid: {why}"));
    let mut url = Url::parse(server).map_err(|error| invalid(&error))?;
    if !matches!(url.scheme(), "postgres" | "postgresql") {
        return Err(invalid(&"it must begin with postgres://"));
    }
    // This parameter would win over the path, and the measurement would write to the user's database.
    if url.query_pairs().any(|(key, _)| key == "dbname") {
        return Err(invalid(&"name the database in the path, not with dbname"));
    }
    url.set_path(&format!("/{name}"));
    Ok(url.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_database_changes() {
        let other = |url| with_database(url, "own").unwrap();
        assert_eq!(
            other("postgres://a:b%40@db:1/hub?sslmode=require"),
            "postgres://a:b%40@db:1/own?sslmode=require"
        );
        assert_eq!(other("postgresql://db"), "postgresql://db/own");
    }

    #[test]
    fn a_url_that_could_lead_to_another_database_is_refused() {
        for url in ["postgres://db/?dbname=hub", "db:5432", "host=db"] {
            assert!(with_database(url, "own").is_err(), "{url}");
        }
    }
}
