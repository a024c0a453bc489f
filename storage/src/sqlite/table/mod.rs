//! One module for each table: its columns, and how a row is bound to a statement and read from a result.
//!
//! Statements take their columns from these lists. A `bind` function binds in the order of its list, and
//! takes its value apart without `..`, so that a new field does not compile until it is stored. A `read`
//! function reads by name.
//!
//! To add a column, write a migration, add the column to the list of its table, and follow the compiler. But
//! SQLite reads a whole `STRICT` table to add a column. So a table that grows with history gets a new table
//! beside it instead.
//!
//! Write a limit as `LIMIT +?` in any statement. With a bare parameter, SQLite compiles the statement again
//! for each run.

pub(super) mod archive;
pub(super) mod attempts;
pub(super) mod audit;
pub(super) mod backlog;
pub(super) mod compressed_contents;
pub(super) mod correlation;
pub(super) mod deliveries;
pub(super) mod erasures;
pub(super) mod held;
pub(super) mod idempotency;
pub(super) mod idempotency_generations;
pub(super) mod idempotency_log;
pub(super) mod key_locks;
pub(super) mod machine;
pub(super) mod message_flows;
pub(super) mod messages;
pub(super) mod pending_compaction;
pub(super) mod release_places;
pub(super) mod replica_hash;
pub(super) mod retention;
pub(super) mod tombstones;

/// `t.a AS a, t.b AS b`, for a `SELECT`.
pub(super) fn select_list(table: &str, columns: &[&str]) -> String {
    join(columns, |column| format!("{table}.{column} AS {column}"))
}

/// `t.a AS "t.a", t.b AS "t.b"`, for a table that is joined to `messages` and has columns of the same names.
pub(super) fn prefixed_list(table: &str, columns: &[&str]) -> String {
    join(columns, |column| format!("{table}.{column} AS \"{table}.{column}\""))
}

/// `a = ?, b = ?`, for an `UPDATE`.
fn assignments(columns: &[&str]) -> String {
    join(columns, |column| format!("{column} = ?"))
}

fn join(columns: &[&str], item: impl Fn(&str) -> String) -> String {
    columns.iter().map(|column| item(column)).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sqlite::database;

    #[tokio::test]
    async fn the_lists_have_every_column_of_the_schema() {
        let folder = tempfile::tempdir().unwrap();
        let mut connection = database::connect(&folder.path().join("messages.db")).await.unwrap();
        let tables = [
            ("archive", archive::COLUMNS.to_vec()),
            ("attempts", attempts::COLUMNS.to_vec()),
            ("audit", audit::COLUMNS.to_vec()),
            ("backlog", backlog::COLUMNS.to_vec()),
            ("compressed_contents", compressed_contents::COLUMNS.to_vec()),
            ("deliveries", deliveries::COLUMNS.to_vec()),
            ("held", held::COLUMNS.to_vec()),
            ("idempotency", idempotency::COLUMNS.to_vec()),
            ("key_locks", key_locks::COLUMNS.to_vec()),
            ("machine", [&["one"], machine::COLUMNS].concat()),
            ("message_flows", message_flows::COLUMNS.to_vec()),
            ("messages", messages::columns()),
        ];
        let mut listed: Vec<String> = tables
            .iter()
            .flat_map(|(table, columns)| columns.iter().map(move |column| format!("{table}.{column}")))
            .collect();
        listed.sort();
        let schema = "SELECT t.name || '.' || c.name FROM sqlite_schema t, pragma_table_info(t.name) c \
                      WHERE t.type = 'table' AND t.name <> 'message_hub_migrations' ORDER BY 1";
        let schema: Vec<String> = sqlx::query_scalar(schema).fetch_all(&mut connection).await.unwrap();
        assert_eq!(listed, schema);
    }
}
