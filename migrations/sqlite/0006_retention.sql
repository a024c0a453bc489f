-- Applied by the first log entry that needs it, so only after the upgrade to 0.4 is finished. It reads no existing table.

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

PRAGMA user_version = 6;
