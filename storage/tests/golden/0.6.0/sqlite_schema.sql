-- The schema of a database that holds every kind of data of version 0.6.0.
CREATE TABLE machine (
    one          INTEGER PRIMARY KEY CHECK (one = 1),
    applied      INTEGER NOT NULL,
    opaque       BLOB    NOT NULL,
    clock        INTEGER NOT NULL,
    next_seq     INTEGER NOT NULL,
    late_settles INTEGER NOT NULL,
    checksum     INTEGER NOT NULL
) STRICT;
CREATE TABLE messages (
    seq              INTEGER PRIMARY KEY,
    id               BLOB    NOT NULL,
    sender_service   TEXT    NOT NULL,
    target_service   TEXT    NOT NULL,
    message_type     TEXT    NOT NULL,
    priority         INTEGER NOT NULL,
    status           TEXT    NOT NULL,
    created_at       INTEGER NOT NULL,
    processed_at     INTEGER,
    retry_count      INTEGER NOT NULL DEFAULT 0,
    attempt          INTEGER NOT NULL DEFAULT 0,
    may_have_arrived INTEGER NOT NULL DEFAULT 0,
    deliver_at       INTEGER,
    expires_at       INTEGER,
    too_old_at       INTEGER NOT NULL,
    max_retries      INTEGER,
    dead_reason      TEXT,
    last_request     BLOB,
    checksum         INTEGER NOT NULL,
    correlation_id   TEXT,
    traceparent      TEXT,
    error_message    TEXT,
    metadata         TEXT,
    content          TEXT    NOT NULL
, ordering_key TEXT, extras TEXT) STRICT;
CREATE UNIQUE INDEX messages_id ON messages (id);
CREATE INDEX messages_target ON messages (target_service, id);
CREATE INDEX messages_sender ON messages (sender_service, id);
CREATE INDEX messages_correlation ON messages (correlation_id, id) WHERE correlation_id IS NOT NULL;
CREATE INDEX messages_rare ON messages (status, id)
    WHERE status IN ('dead_letter', 'cancelled', 'expired', 'discarded');
CREATE INDEX messages_dead ON messages (target_service, id) WHERE status = 'dead_letter';
CREATE INDEX messages_final ON messages (processed_at)
    WHERE status IN ('delivered', 'cancelled', 'expired', 'discarded');
CREATE TABLE deliveries (
    id               BLOB    PRIMARY KEY,
    seq              INTEGER NOT NULL,
    target           TEXT    NOT NULL,
    priority         INTEGER NOT NULL,
    status           TEXT    NOT NULL,
    created_at       INTEGER NOT NULL,
    due              INTEGER NOT NULL,
    expires_at       INTEGER,
    too_old_at       INTEGER NOT NULL,
    ends_at          INTEGER NOT NULL,
    attempt          INTEGER NOT NULL,
    retry_count      INTEGER NOT NULL,
    may_have_arrived INTEGER NOT NULL,
    owner            INTEGER,
    term             INTEGER,
    claimed_at       INTEGER,
    lease_end        INTEGER,
    error_message    TEXT,
    checksum         INTEGER NOT NULL
, bytes INTEGER NOT NULL DEFAULT 0, ordering_key TEXT, place INTEGER, own_due INTEGER, flow INTEGER NOT NULL DEFAULT 0) STRICT, WITHOUT ROWID;
CREATE INDEX deliveries_due ON deliveries (target, priority, due, id) WHERE owner IS NULL;
CREATE INDEX deliveries_end ON deliveries (ends_at, id) WHERE owner IS NULL;
CREATE INDEX deliveries_target ON deliveries (target, id) WHERE owner IS NULL;
CREATE INDEX deliveries_lease ON deliveries (lease_end, id) WHERE owner IS NOT NULL;
CREATE TABLE attempts (
    id          BLOB    NOT NULL,
    number      INTEGER NOT NULL,
    node        INTEGER NOT NULL,
    started_at  INTEGER NOT NULL,
    duration_ms INTEGER NOT NULL,
    outcome     TEXT    NOT NULL,
    http_status INTEGER,
    instance    TEXT,
    error_class TEXT,
    response    TEXT,
    PRIMARY KEY (id, number)
) STRICT, WITHOUT ROWID;
CREATE TABLE idempotency (
    caller      TEXT    NOT NULL,
    key         TEXT    NOT NULL,
    fingerprint BLOB    NOT NULL,
    message     BLOB    NOT NULL,
    accepted_at INTEGER NOT NULL,
    stored_at   INTEGER NOT NULL, twin BLOB,
    PRIMARY KEY (caller, key)
) STRICT, WITHOUT ROWID;
CREATE INDEX idempotency_age ON idempotency (stored_at);
CREATE TABLE backlog (
    target          TEXT    PRIMARY KEY,
    depth           INTEGER NOT NULL,
    in_flight       INTEGER NOT NULL,
    accepted_total  INTEGER NOT NULL,
    delivered_total INTEGER NOT NULL,
    dead_letters    INTEGER NOT NULL
, bytes INTEGER NOT NULL DEFAULT 0) STRICT, WITHOUT ROWID;
CREATE TABLE message_hub_migrations (number INTEGER PRIMARY KEY, name TEXT NOT NULL, min_version TEXT NOT NULL) STRICT;
CREATE TABLE audit (
    id     BLOB    PRIMARY KEY,
    at     INTEGER NOT NULL,
    actor  TEXT    NOT NULL,
    action TEXT    NOT NULL,
    target TEXT    NOT NULL,
    reason TEXT
) STRICT, WITHOUT ROWID;
CREATE TABLE held (
    id             BLOB    PRIMARY KEY,
    sender         TEXT    NOT NULL,
    created_at     INTEGER NOT NULL,
    expires_at     INTEGER,
    -- Of its transaction; or else of its sender, who is asked there, from then on.
    transaction_id BLOB,
    check_path     TEXT,
    check_at       INTEGER
, topic TEXT, subscriber TEXT, place INTEGER, bytes INTEGER) STRICT, WITHOUT ROWID;
CREATE INDEX held_end ON held (expires_at, id) WHERE expires_at IS NOT NULL;
CREATE TABLE archive (
    id       BLOB    PRIMARY KEY,
    ended_at INTEGER NOT NULL,
    record   BLOB    NOT NULL
) STRICT;
CREATE INDEX archive_age ON archive (ended_at, id);
CREATE INDEX deliveries_retry ON deliveries (target, priority, due, id) WHERE status = 'retrying';
CREATE INDEX deliveries_key ON deliveries (target, ordering_key, place) WHERE ordering_key IS NOT NULL;
CREATE TABLE key_locks (
    id           BLOB    PRIMARY KEY,
    target       TEXT    NOT NULL,
    ordering_key TEXT    NOT NULL,
    -- The attempt whose holder may still be at work after a late ack; null for a strict dead letter.
    attempt      INTEGER,
    bytes        INTEGER NOT NULL,
    locked_at    INTEGER NOT NULL,
    -- The end of that attempt's lease, or the dead letter's expiry.
    expires_at   INTEGER,
    checksum     INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE TABLE compressed_contents (
    seq            INTEGER PRIMARY KEY,
    original_bytes INTEGER NOT NULL,
    frame          BLOB    NOT NULL
) STRICT;
CREATE INDEX deliveries_flow ON deliveries (target, priority, flow, due, id) WHERE owner IS NULL;
CREATE TABLE message_flows (
    seq  INTEGER PRIMARY KEY,
    flow INTEGER NOT NULL
) STRICT;
CREATE TABLE retention (
    one              INTEGER PRIMARY KEY CHECK (one = 1),
    key_retention_ms INTEGER NOT NULL,
    -- The byte limit has taken no message that was created or has finished after this time.
    trimmed_until    INTEGER NOT NULL,
    checksum         INTEGER NOT NULL
) STRICT;
CREATE TABLE tombstones (
    id            BLOB    PRIMARY KEY,
    -- The message had finished by then.
    trimmed_until INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE TABLE release_places (
    id    BLOB    PRIMARY KEY,
    place INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE TABLE erasures (
    id        BLOB    PRIMARY KEY,
    erased_at INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE TABLE pending_compaction (
    one   INTEGER PRIMARY KEY CHECK (one = 1),
    since INTEGER NOT NULL
) STRICT;
CREATE TABLE replica_hash (
    one      INTEGER PRIMARY KEY CHECK (one = 1),
    hash     INTEGER NOT NULL,
    checksum INTEGER NOT NULL
) STRICT;
CREATE TABLE idempotency_log (
    seq         INTEGER PRIMARY KEY,
    caller      TEXT    NOT NULL,
    key         TEXT    NOT NULL,
    fingerprint BLOB    NOT NULL,
    message     BLOB    NOT NULL,
    accepted_at INTEGER NOT NULL,
    stored_at   INTEGER NOT NULL,
    twin        BLOB    NOT NULL
) STRICT;
CREATE TABLE idempotency_generations (
    first_seq    INTEGER PRIMARY KEY,
    last_seq     INTEGER NOT NULL,
    bucket_count INTEGER NOT NULL,
    checksum     INTEGER NOT NULL,
    filter       BLOB    NOT NULL
) STRICT;
CREATE TABLE idempotency_buckets (
    first_seq INTEGER NOT NULL,
    number    INTEGER NOT NULL,
    checksum  INTEGER NOT NULL,
    entries   BLOB    NOT NULL,
    PRIMARY KEY (first_seq, number)
) STRICT, WITHOUT ROWID;
CREATE INDEX held_copies ON held (topic, subscriber, place) WHERE topic IS NOT NULL;
PRAGMA application_id = 1296586050;
PRAGMA user_version = 7;
INSERT INTO message_hub_migrations (number, name, min_version) VALUES
    (1, '0001_messages', '0.1.0'),
    (2, '0002_audit', '0.1.0'),
    (3, '0003_backlog_bytes', '0.1.0'),
    (4, '0004_transactions', '0.1.0'),
    (5, '0005_ordering_mark', '0.3.0'),
    (6, '0006_retention', '0.4.0'),
    (7, '0007_compression_mark', '0.5.0'),
    (8, '0008_retry_index', '0.1.0'),
    (9, '0009_idempotency_twin', '0.1.0'),
    (10, '0010_ordering', '0.2.0'),
    (11, '0011_key_locks', '0.3.0'),
    (12, '0012_compressed_contents', '0.4.0'),
    (13, '0013_flows', '0.5.0');
