//! The column lists and row mappers of the tables that several statements write or read.
//!
//! A statement writes many rows at once: it takes one array for each column, and `unnest`s them. Its own
//! parameters come first, and the arrays of these lists follow, so a new column changes no `$n` in the SQL.
//! `format!` puts the lists into the SQL files, once for each process. Results are read by column name.

pub(super) mod attempts;
pub(super) mod held;
pub(super) mod messages;

use sqlx::postgres::{PgArguments, PgBindIterExt, PgHasArrayType};
use sqlx::query::Query;
use sqlx::{Encode, Postgres, Type};

/// A statement with its arguments.
pub(super) type PgQuery = Query<'static, Postgres, PgArguments>;

/// One value of each row, as an array parameter.
pub(super) fn array<'a, R, T>(
    rows: &'a [R],
    value: impl FnMut(&'a R) -> T,
) -> impl Encode<'a, Postgres> + Type<Postgres>
where
    T: Encode<'a, Postgres> + Type<Postgres> + PgHasArrayType,
{
    rows.iter().map(value).bind_iter()
}

#[derive(Clone, Copy)]
enum ColumnType {
    Uuid,
    Text,
    Int2,
    Int4,
    Int8,
    /// Passed and returned as text.
    Json,
    /// Passed and returned as milliseconds since the Unix epoch.
    Time,
}

impl ColumnType {
    /// The SQL type in which the hub passes a value.
    const fn parameter_type(self) -> &'static str {
        match self {
            Self::Uuid => "uuid",
            Self::Text | Self::Json => "text",
            Self::Int2 => "int2",
            Self::Int4 => "int4",
            Self::Int8 | Self::Time => "int8",
        }
    }

    /// The SQL that converts a passed value to the stored one.
    fn write(self, value: &str) -> String {
        match self {
            Self::Json => format!("{value}::json"),
            Self::Time => format!("hub_time({value})"),
            Self::Uuid | Self::Text | Self::Int2 | Self::Int4 | Self::Int8 => value.to_owned(),
        }
    }

    /// The SQL that converts a stored value to the returned one.
    fn read(self, value: &str) -> String {
        match self {
            Self::Json => format!("{value}::text"),
            Self::Time => format!("hub_millis({value})"),
            Self::Uuid | Self::Text | Self::Int2 | Self::Int4 | Self::Int8 => value.to_owned(),
        }
    }
}

/// The names and types of columns, in the order in which their arrays are bound.
pub(super) struct Columns(&'static [(&'static str, ColumnType)]);

impl Columns {
    /// `id, created_at`
    pub(super) fn names(&self) -> String {
        join(self.0.iter().map(|(name, _)| (*name).to_owned()))
    }

    /// `u.id, u.created_at`, for the alias `u`.
    pub(super) fn qualified(&self, alias: &str) -> String {
        join(self.0.iter().map(|(name, _)| format!("{alias}.{name}")))
    }

    /// `$3::uuid[], $4::int8[]`, if `first` is 3.
    pub(super) fn arrays(&self, first: usize) -> String {
        let numbered = self.0.iter().zip(first..);
        join(numbered.map(|((_, kind), number)| format!("${number}::{}[]", kind.parameter_type())))
    }

    /// `u.id AS id, hub_time(u.created_at) AS created_at`: the values to store, from the unnested arrays `u`.
    pub(super) fn values(&self, alias: &str) -> String {
        join(
            self.0.iter().map(|(name, kind)| format!("{} AS {name}", kind.write(&format!("{alias}.{name}")))),
        )
    }

    /// The number of the parameter that follows these arrays, if they begin at `first`.
    pub(super) const fn end(&self, first: usize) -> usize {
        first + self.0.len()
    }
}

/// `m.id AS id, hub_millis(m.created_at) AS created_at`: the values to return, from the table `m`.
fn select_list<'a>(columns: impl IntoIterator<Item = &'a (&'static str, ColumnType)>, alias: &str) -> String {
    let select =
        |(name, kind): &(&str, ColumnType)| format!("{} AS {name}", kind.read(&format!("{alias}.{name}")));
    join(columns.into_iter().map(select))
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
