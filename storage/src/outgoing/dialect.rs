//! The relay's statements, for PostgreSQL and for SQLite.
//!
//! A list is passed as one JSON array. An ordering key travels in hexadecimal, because in that form any key
//! can go to the relay and back. A row is matched by its id and by the end of its idempotency key, which is
//! compared in hexadecimal, too.

pub(super) struct Dialect {
    /// The id and age of the first row, and the numbers of all rows, refused rows, and refused rows without a
    /// retry. Returns no row for an empty table.
    pub(super) count_rows: &'static str,
    /// Whether the database has the table in which the SDKs record the steps of sagas.
    pub(super) has_step_records: &'static str,
    pub(super) requeue_saga_rows: &'static str,

    /// The ids and message sizes of the first `$1` pending rows. The id has an alias, so that `ORDER BY`
    /// means the column.
    pub(super) list_pending: &'static str,
    /// The same for the refused rows whose backoff has ended.
    pub(super) list_due: &'static str,
    /// The same for the blocked rows of the keys `$2`, in a form that reads the index in its order.
    pub(super) list_blocked: &'static str,
    /// The next `$2` blocked keys after `$1`, each with whether its rows may go on.
    pub(super) next_blocked_keys: &'static str,
    /// Those of the keys `$1` that have a refused or blocked row.
    pub(super) find_blocked_keys: &'static str,
    /// Those of the rows `$1` that have the status `$2`, in forms that decode, whatever a row holds. The
    /// concatenation keeps the planner from reading the whole index of that status.
    ///
    /// Of a message above `$3` bytes, it reads 1 MiB at each end, because its other fields stand before or
    /// after its content. No valid idempotency key, trace or correlation id has 2,048 bytes.
    pub(super) read_rows: &'static str,

    /// Deletes the rows `$1`, and returns their ids.
    pub(super) delete: &'static str,
    /// Stores the [`RefusedRow`](super::RefusedRow)s `$1`. A broken correction may have no key, but must not
    /// let the later rows pass, so the row keeps its old one.
    pub(super) mark_refused: &'static str,
    /// Stores the [`BlockedRow`](super::BlockedRow)s `$1`.
    pub(super) mark_blocked: &'static str,
}

pub(super) const POSTGRES: Dialect = Dialect {
    // An infinite time cannot be subtracted, but its epoch can.
    count_rows: "
        SELECT id::bigint,
            extract(epoch FROM now())::float8 - extract(epoch FROM created_at::timestamptz)::float8,
            (SELECT count(*)::integer FROM (SELECT 1 FROM hub_outgoing ORDER BY id LIMIT 10000) AS counted),
            (SELECT count(*)::integer FROM (
                SELECT 1 FROM hub_outgoing WHERE status = 'refused' ORDER BY retry_at LIMIT 10000
            ) AS counted),
            (SELECT count(*)::integer FROM (
                SELECT 1 FROM hub_outgoing WHERE status = 'refused' AND retry_at IS NULL
                ORDER BY retry_at LIMIT 10000
            ) AS counted)
        FROM hub_outgoing o ORDER BY o.id LIMIT 1",
    has_step_records: "SELECT to_regclass('hub_saga_step') IS NOT NULL",
    requeue_saga_rows: r#"
        UPDATE hub_outgoing SET status = 'pending' WHERE id IN (
            SELECT id FROM hub_outgoing
            WHERE status = 'refused' AND retry_at IS NOT NULL AND blocked_key IS NULL
                AND message::text LIKE '%"saga%' AND message::text LIKE '%"key"%'
            FOR UPDATE SKIP LOCKED)"#,

    list_pending: "
        SELECT id::bigint AS number, coalesce(octet_length(message::text), 0) FROM hub_outgoing
        WHERE status = 'pending' ORDER BY id LIMIT $1",
    list_due: "
        SELECT id::bigint AS number, coalesce(octet_length(message::text), 0) FROM hub_outgoing
        WHERE status = 'refused' AND retry_at <= now() ORDER BY retry_at LIMIT $1
        FOR UPDATE SKIP LOCKED",
    // Without `COLLATE`, a decoded key would have the collation of the encoding's name, which the index does
    // not have.
    list_blocked: r#"
        SELECT id::bigint AS number, coalesce(octet_length(message::text), 0) FROM hub_outgoing
        WHERE blocked_key = ANY (ARRAY(
                SELECT convert_from(decode(value, 'hex'), getdatabaseencoding()) COLLATE "default"
                FROM jsonb_array_elements_text($2::jsonb)))
            AND blocked_key IS NOT NULL AND status = 'blocked'
        ORDER BY blocked_key, status, id LIMIT $1"#,
    next_blocked_keys: r#"
        WITH RECURSIVE visited (name, position) AS (
            SELECT min(blocked_key), 1 FROM hub_outgoing
            WHERE blocked_key > (
                SELECT convert_from(decode($1, 'hex'), getdatabaseencoding()) COLLATE "default")
            UNION ALL
            SELECT (SELECT min(blocked_key) FROM hub_outgoing WHERE blocked_key > name), position + 1
            FROM visited WHERE name IS NOT NULL AND position < $2)
        SELECT encode(convert_to(name, getdatabaseencoding()), 'hex'),
            (SELECT 1 FROM hub_outgoing WHERE blocked_key = name AND status IN ('refused', 'pending') LIMIT 1)
                IS NULL
        FROM visited WHERE name IS NOT NULL ORDER BY position"#,
    find_blocked_keys: "
        SELECT value ->> 'key' FROM jsonb_array_elements($1::jsonb)
        WHERE EXISTS (SELECT 1 FROM hub_outgoing WHERE blocked_key = value ->> 'key')",
    // The texts are converted to UTF-8 if `$4` is true, unless the database does not know their encoding.
    read_rows: "
        SELECT id::bigint AS id,
            encode(convert_to(right(coalesce(idempotency_key::text, ''), 255), getdatabaseencoding()), 'hex')
                AS key_hex,
            CASE WHEN octet_length(message::text) > $3
                THEN substr(convert_to(message::text, wanted.encoding), 1, 1048576)
                ELSE convert_to(message::text, wanted.encoding)
            END AS message,
            CASE WHEN octet_length(message::text) > $3
                THEN substr(
                    convert_to(message::text, wanted.encoding),
                    length(convert_to(message::text, wanted.encoding)) - 1048576)
            END AS message_end,
            substr(convert_to(idempotency_key::text, wanted.encoding), 1, 2048) AS idempotency_key,
            substr(convert_to(traceparent::text, wanted.encoding), 1, 2048) AS traceparent,
            substr(convert_to(tracestate::text, wanted.encoding), 1, 2048) AS tracestate,
            substr(convert_to(correlation_id::text, wanted.encoding), 1, 2048) AS correlation_id,
            CASE status WHEN 'refused' THEN attempts::bigint END AS attempts,
            extract(epoch FROM created_at::timestamptz)::float8 AS created_seconds
        FROM hub_outgoing, (
            SELECT CASE WHEN $4 AND getdatabaseencoding() <> 'SQL_ASCII' THEN 'UTF8'
                ELSE getdatabaseencoding() END AS encoding
        ) AS wanted
        WHERE id IN (SELECT value::bigint FROM jsonb_array_elements($1::jsonb)) AND status || '' = $2",

    delete: "
        DELETE FROM hub_outgoing WHERE id IN (
            SELECT o.id FROM jsonb_array_elements($1::jsonb) CROSS JOIN hub_outgoing o
            WHERE o.id = (value ->> 'id')::bigint
                AND encode(
                    convert_to(right(coalesce(o.idempotency_key::text, ''), 255), getdatabaseencoding()),
                    'hex') = value ->> 'key_hex'
            FOR UPDATE SKIP LOCKED)
        RETURNING id::bigint",
    mark_refused: "
        UPDATE hub_outgoing AS o
        SET status = 'refused', attempts = (value ->> 'attempts')::integer, last_error = value ->> 'reason',
            retry_at = statement_timestamp() + (value ->> 'backoff_seconds')::float8 * interval '1 second',
            blocked_key = nullif(coalesce(value ->> 'blocked_key', blocked_key), '')
        FROM jsonb_array_elements($1::jsonb)
        WHERE o.id = (value ->> 'id')::bigint
            AND encode(
                convert_to(right(coalesce(o.idempotency_key::text, ''), 255), getdatabaseencoding()),
                'hex') = value ->> 'key_hex'",
    mark_blocked: "
        UPDATE hub_outgoing AS o SET status = 'blocked', blocked_key = value ->> 'blocked_key'
        FROM jsonb_array_elements($1::jsonb)
        WHERE o.id = (value ->> 'id')::bigint
            AND encode(
                convert_to(right(coalesce(o.idempotency_key::text, ''), 255), getdatabaseencoding()),
                'hex') = value ->> 'key_hex'
            AND status <> 'blocked'",
};

pub(super) const SQLITE: Dialect = Dialect {
    count_rows: "
        SELECT CAST(id AS BIGINT),
            unixepoch('subsec') - unixepoch(created_at, 'auto', 'subsec'),
            (SELECT count(*) FROM (SELECT 1 FROM hub_outgoing ORDER BY id LIMIT 10000) AS counted),
            (SELECT count(*) FROM (
                SELECT 1 FROM hub_outgoing WHERE status = 'refused' ORDER BY retry_at LIMIT 10000
            ) AS counted),
            (SELECT count(*) FROM (
                SELECT 1 FROM hub_outgoing WHERE status = 'refused' AND retry_at IS NULL
                ORDER BY retry_at LIMIT 10000
            ) AS counted)
        FROM hub_outgoing o ORDER BY o.id LIMIT 1",
    has_step_records: "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'hub_saga_step')",
    requeue_saga_rows: r#"
        UPDATE hub_outgoing SET status = 'pending' WHERE id IN (
            SELECT id FROM hub_outgoing
            WHERE status = 'refused' AND retry_at IS NOT NULL AND blocked_key IS NULL
                AND CAST(message AS TEXT) LIKE '%"saga%' AND CAST(message AS TEXT) LIKE '%"key"%')"#,

    list_pending: "
        SELECT CAST(id AS BIGINT) AS number, coalesce(octet_length(message), 0) FROM hub_outgoing
        WHERE status = 'pending' ORDER BY id LIMIT $1",
    list_due: "
        SELECT CAST(id AS BIGINT) AS number, coalesce(octet_length(message), 0) FROM hub_outgoing
        WHERE status = 'refused' AND retry_at <= datetime('now', 'subsec') ORDER BY retry_at LIMIT $1",
    list_blocked: "
        SELECT CAST(id AS BIGINT) AS number, coalesce(octet_length(message), 0) FROM hub_outgoing
        WHERE blocked_key IN (SELECT CAST(unhex(value) AS TEXT) FROM json_each($2))
            AND blocked_key IS NOT NULL AND status = 'blocked'
        ORDER BY blocked_key, status, id LIMIT $1",
    next_blocked_keys: "
        WITH RECURSIVE visited (name, position) AS (
            SELECT min(blocked_key), 1 FROM hub_outgoing WHERE blocked_key > CAST(unhex($1) AS TEXT)
            UNION ALL
            SELECT (SELECT min(blocked_key) FROM hub_outgoing WHERE blocked_key > name), position + 1
            FROM visited WHERE name IS NOT NULL AND position < $2)
        SELECT hex(name),
            (SELECT 1 FROM hub_outgoing WHERE blocked_key = name AND status IN ('refused', 'pending') LIMIT 1)
                IS NULL
        FROM visited WHERE name IS NOT NULL ORDER BY position",
    find_blocked_keys: "
        SELECT value ->> 'key' FROM json_each($1)
        WHERE EXISTS (SELECT 1 FROM hub_outgoing WHERE blocked_key = value ->> 'key')",
    read_rows: "
        SELECT CAST(id AS BIGINT) AS id,
            hex(substr(CAST(idempotency_key AS BLOB), -255)) AS key_hex,
            CASE WHEN octet_length(message) > $3
                THEN substr(CAST(message AS BLOB), 1, 1048576)
                ELSE CAST(message AS BLOB)
            END AS message,
            CASE WHEN octet_length(message) > $3
                THEN substr(CAST(message AS BLOB), length(CAST(message AS BLOB)) - 1048576)
            END AS message_end,
            substr(CAST(idempotency_key AS BLOB), 1, 2048) AS idempotency_key,
            substr(CAST(traceparent AS BLOB), 1, 2048) AS traceparent,
            substr(CAST(tracestate AS BLOB), 1, 2048) AS tracestate,
            substr(CAST(correlation_id AS BLOB), 1, 2048) AS correlation_id,
            CASE status WHEN 'refused' THEN CAST(attempts AS BIGINT) END AS attempts,
            CAST(unixepoch(created_at, 'auto', 'subsec') AS REAL) AS created_seconds
        FROM hub_outgoing o
        WHERE o.id IN (SELECT CAST(value AS BIGINT) FROM json_each($1)) AND status || '' = $2",

    delete: "
        DELETE FROM hub_outgoing WHERE id IN (
            SELECT o.id FROM json_each($1) CROSS JOIN hub_outgoing o
            WHERE o.id = CAST(value ->> 'id' AS BIGINT)
                AND hex(substr(CAST(o.idempotency_key AS BLOB), -255)) = value ->> 'key_hex')
        RETURNING CAST(id AS BIGINT)",
    mark_refused: "
        UPDATE hub_outgoing AS o
        SET status = 'refused', attempts = CAST(value ->> 'attempts' AS INTEGER),
            last_error = value ->> 'reason',
            retry_at = datetime('now', 'subsec', (value ->> 'backoff_seconds') || ' seconds'),
            blocked_key = nullif(coalesce(value ->> 'blocked_key', blocked_key), '')
        FROM json_each($1)
        WHERE o.id = CAST(value ->> 'id' AS BIGINT)
            AND hex(substr(CAST(o.idempotency_key AS BLOB), -255)) = value ->> 'key_hex'",
    mark_blocked: "
        UPDATE hub_outgoing AS o SET status = 'blocked', blocked_key = value ->> 'blocked_key'
        FROM json_each($1)
        WHERE o.id = CAST(value ->> 'id' AS BIGINT)
            AND hex(substr(CAST(o.idempotency_key AS BLOB), -255)) = value ->> 'key_hex'
            AND status <> 'blocked'",
};
