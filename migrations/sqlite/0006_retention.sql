-- Applied by the first log entry that needs it, so only after the upgrade to 0.4 is finished. Of the existing tables, it reads only
-- `held`.

-- What the log has said about retention. One row.
CREATE TABLE retention (
    one              INTEGER PRIMARY KEY CHECK (one = 1),
    key_retention_ms INTEGER NOT NULL,
    -- The byte limit has taken no message that was created or has finished after this time.
    trimmed_until    INTEGER NOT NULL,
    checksum         INTEGER NOT NULL
) STRICT;

-- The messages of sagas and schedules that the byte limit has taken, until their retention is over. A deposed leader may still
-- try to store them again.
CREATE TABLE tombstones (
    id            BLOB    PRIMARY KEY,
    -- The message had finished by then.
    trimmed_until INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- Where held messages joined their ordering keys. For other messages, that is their `seq`.
CREATE TABLE release_places (
    id    BLOB    PRIMARY KEY,
    place INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- The messages that are erased. A repair goes by this table, because the row of the message may be damaged.
CREATE TABLE erasures (
    id        BLOB    PRIMARY KEY,
    erased_at INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- One row while unused space in this file may still hold erased content: the time of the first such erasure.
CREATE TABLE pending_compaction (
    one   INTEGER PRIMARY KEY CHECK (one = 1),
    since INTEGER NOT NULL
) STRICT;

-- The rolling hash of the applied entries' effects, which the nodes compare. One row, written with the applied mark.
CREATE TABLE replica_hash (
    one      INTEGER PRIMARY KEY CHECK (one = 1),
    hash     INTEGER NOT NULL,
    checksum INTEGER NOT NULL
) STRICT;

-- Takes the new idempotency keys instead of `idempotency`. `seq` is that of the key's message, so rows are only appended, and
-- expire from the start. A key is in at most one row of the two tables.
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

-- Its index: for a range of rows, a filter of their keys, and a hash table. Each node chooses its own ranges.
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

-- Only for a copy that waits for a backfill, which has neither a transaction nor a path. `place` is the `seq` of its message.
ALTER TABLE held ADD COLUMN topic TEXT;
ALTER TABLE held ADD COLUMN subscriber TEXT;
ALTER TABLE held ADD COLUMN place INTEGER;
ALTER TABLE held ADD COLUMN bytes INTEGER;
CREATE INDEX held_copies ON held (topic, subscriber, place) WHERE topic IS NOT NULL;

PRAGMA user_version = 6;
