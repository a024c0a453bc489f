//! The expressions in which PostgreSQL and SQLite differ.

pub(super) struct Dialect {
    /// The items of the JSON array `$1`, as a table with the column `value`.
    pub(super) items: &'static str,
    /// Whether `blocked_key` is in the JSON array `$1`, in a form that reads the index in its order.
    pub(super) is_listed_key: &'static str,
    pub(super) message_bytes: &'static str,
    /// The seconds since `created_at`.
    pub(super) age: &'static str,
    /// The end of an item's `backoff_seconds`.
    pub(super) backoff_end: &'static str,
    /// Comparable with `backoff_end`.
    pub(super) now: &'static str,
    pub(super) skip_locked: &'static str,
}

pub(super) const POSTGRES: Dialect = Dialect {
    items: "jsonb_array_elements($1::jsonb)",
    is_listed_key: "blocked_key = ANY (ARRAY(SELECT jsonb_array_elements_text($1::jsonb)))",
    message_bytes: "convert_to(message, 'UTF8')",
    age: "extract(epoch FROM now() - created_at)::float8",
    backoff_end: "statement_timestamp() + (value ->> 'backoff_seconds')::float8 * interval '1 second'",
    now: "now()",
    skip_locked: "FOR UPDATE SKIP LOCKED",
};

pub(super) const SQLITE: Dialect = Dialect {
    items: "json_each($1)",
    is_listed_key: "blocked_key IN (SELECT value FROM json_each($1))",
    message_bytes: "CAST(message AS BLOB)",
    age: "unixepoch('subsec') - unixepoch(created_at, 'auto', 'subsec')",
    backoff_end: "datetime('now', 'subsec', (value ->> 'backoff_seconds') || ' seconds')",
    now: "datetime('now', 'subsec')",
    skip_locked: "",
};
