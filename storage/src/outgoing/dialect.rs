//! The expressions in which PostgreSQL and SQLite differ.

pub(super) struct Dialect {
    /// The items of the JSON array `$1`, as a table with the column `value`.
    pub(super) items: &'static str,
    /// Whether `blocked_key` is in the JSON array `$1` of hexadecimal keys, in a form that reads the index in
    /// its order.
    pub(super) is_listed_key: &'static str,
    /// The key `name` in hexadecimal, and the key that `$1` holds so. In that form, any key can go to the
    /// relay and back.
    pub(super) name_hex: &'static str,
    pub(super) unhex_parameter: &'static str,
    /// The text of a column of any type as bytes, which need not be valid UTF-8.
    pub(super) bytes: fn(&str) -> String,
    /// The end of `o.idempotency_key` in hexadecimal, which can be compared whatever the column holds.
    pub(super) key_hex: &'static str,
    pub(super) message_size: &'static str,
    /// The seconds since `created_at`.
    pub(super) age: &'static str,
    /// `created_at` in seconds since the epoch.
    pub(super) created: &'static str,
    /// Whether the database has the table in which the SDKs record the steps of sagas.
    pub(super) has_step_records: &'static str,
    /// The end of an item's `backoff_seconds`; null if that is null.
    pub(super) backoff_end: &'static str,
    /// Comparable with `backoff_end`.
    pub(super) now: &'static str,
    pub(super) skip_locked: &'static str,
}

pub(super) const POSTGRES: Dialect = Dialect {
    items: "jsonb_array_elements($1::jsonb)",
    is_listed_key: "blocked_key = ANY (ARRAY(SELECT convert_from(decode(value, 'hex'), getdatabaseencoding()) COLLATE \"default\" \
         FROM jsonb_array_elements_text($1::jsonb)))",
    name_hex: "encode(convert_to(name, getdatabaseencoding()), 'hex')",
    // The result would have the collation of the encoding's name, which the index does not have.
    unhex_parameter: "(SELECT convert_from(decode($1, 'hex'), getdatabaseencoding()) COLLATE \"default\")",
    bytes: |column| {
        format!(
            "convert_to({column}::text, CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END)"
        )
    },
    key_hex: "encode(convert_to(right(coalesce(o.idempotency_key::text, ''), 255), getdatabaseencoding()), 'hex')",
    message_size: "octet_length(message::text)",
    // An infinite time cannot be subtracted.
    age: "extract(epoch FROM now())::float8 - extract(epoch FROM created_at::timestamptz)::float8",
    created: "extract(epoch FROM created_at::timestamptz)::float8",
    has_step_records: "to_regclass('hub_saga_step') IS NOT NULL",
    backoff_end: "statement_timestamp() + (value ->> 'backoff_seconds')::float8 * interval '1 second'",
    now: "now()",
    skip_locked: "FOR UPDATE SKIP LOCKED",
};

pub(super) const SQLITE: Dialect = Dialect {
    items: "json_each($1)",
    is_listed_key: "blocked_key IN (SELECT CAST(unhex(value) AS TEXT) FROM json_each($1))",
    name_hex: "hex(name)",
    unhex_parameter: "CAST(unhex($1) AS TEXT)",
    bytes: |column| format!("CAST({column} AS BLOB)"),
    key_hex: "hex(substr(CAST(o.idempotency_key AS BLOB), -255))",
    message_size: "octet_length(message)",
    age: "unixepoch('subsec') - unixepoch(created_at, 'auto', 'subsec')",
    created: "CAST(unixepoch(created_at, 'auto', 'subsec') AS REAL)",
    has_step_records: "EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'hub_saga_step')",
    backoff_end: "datetime('now', 'subsec', (value ->> 'backoff_seconds') || ' seconds')",
    now: "datetime('now', 'subsec')",
    skip_locked: "",
};

/// Like [`Dialect::bytes`], in the encoding of a PostgreSQL database.
pub(super) fn unconverted_bytes(column: &str) -> String {
    format!("convert_to({column}::text, getdatabaseencoding())")
}
