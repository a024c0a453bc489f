//! Where the table is.

use std::path::PathBuf;
use std::time::Instant;

use secrecy::ExposeSecret as _;

use super::connection::Connection;
use super::postgres::PostgresSession;
use super::sqlite::SqliteFile;
use super::{Error, Table};
use crate::ServerUrl;
use crate::postgres::SetupError;
use crate::postgres::connector::Connector;

/// An application's database.
pub struct Database(Location);

enum Location {
    Postgres(Connector),
    Sqlite(PathBuf),
}

impl Database {
    /// Takes a URL of PostgreSQL or SQLite, or the path of a file. An error does not repeat the text, which
    /// may hold a password.
    pub fn parse(url: ServerUrl) -> Result<Self, String> {
        let secret = url.get();
        let text = secret.expose_secret();
        if !(text.starts_with("postgres") && text.contains("://")) {
            return Ok(Self(Location::Sqlite(sqlite_path(text)?.into())));
        }

        match Connector::new(url) {
            Ok(connector) => {
                Ok(Self(Location::Postgres(connector.with_application_name("message-hub relay"))))
            }
            Err(SetupError::Url(detail)) => Err(detail),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The names of the URL's parameters that have no effect.
    #[must_use]
    pub fn ignored_parameters(&self) -> Vec<String> {
        match &self.0 {
            Location::Postgres(connector) => connector.ignored_parameters(),
            Location::Sqlite(_) => Vec::new(),
        }
    }

    /// The statements that create the table.
    #[must_use]
    pub const fn schema(&self) -> &'static str {
        match self.0 {
            Location::Postgres(_) => include_str!("../../../migrations/outgoing/postgres.sql"),
            Location::Sqlite(_) => include_str!("../../../migrations/outgoing/sqlite.sql"),
        }
    }

    /// Creates neither the database nor the table.
    pub async fn connect(&self, deadline: Instant) -> Result<Table, Error> {
        let connection = match &self.0 {
            Location::Postgres(connector) => {
                Connection::Postgres(PostgresSession::connect(connector, deadline).await?)
            }
            Location::Sqlite(path) => Connection::Sqlite(SqliteFile::new(path)),
        };
        Ok(Table::new(connection))
    }
}

/// As in SQLAlchemy and dj-database-url, `sqlite:///a` is relative, and `sqlite:////a` absolute.
fn sqlite_path(text: &str) -> Result<&str, &'static str> {
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    let rest = rest.split_once('?').map_or(rest, |(path, _query)| path);

    let path = match scheme.split_once('+').map_or(scheme, |(dialect, _driver)| dialect) {
        "sqlite" | "sqlite3" => rest.strip_prefix("///").or_else(|| rest.strip_prefix("//")).unwrap_or(rest),
        "file" => rest.strip_prefix("//").unwrap_or(rest),
        _ if text.contains("://") || text.contains('=') || rest.contains('@') => {
            return Err(
                "must be postgres://user:password@host/database, sqlite:///FILE, or the path of a file",
            );
        }
        _ => text,
    };

    if matches!(path, "" | ":memory:") {
        return Err("names no file, and the relay cannot read a database in the memory of another process");
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sqlite_urls_mean_what_they_mean_to_an_orm() {
        for url in [
            "app.db",
            "sqlite:app.db",
            "sqlite://app.db",
            "sqlite+aiosqlite:///app.db?timeout=5",
            "file:app.db",
        ] {
            assert_eq!(sqlite_path(url), Ok("app.db"), "{url}");
        }
        for url in ["/data/app.db", "sqlite:/data/app.db", "sqlite:////data/app.db", "file:///data/app.db"] {
            assert_eq!(sqlite_path(url), Ok("/data/app.db"), "{url}");
        }
    }

    #[test]
    fn other_databases_are_not_taken_for_files() {
        for url in
            ["mysql://a:b@db/app", "host=db password=b", "a:b@db/app", "sqlite://", "sqlite:///:memory:", ""]
        {
            assert!(sqlite_path(url).is_err(), "{url}");
        }
    }
}
