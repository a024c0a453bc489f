-- The ordering keys that wait for a message which is no longer open. Not a migration: the table stays empty until the upgrade to
-- 0.4 is finished, and earlier versions ignore it.
CREATE TABLE IF NOT EXISTS key_locks (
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
