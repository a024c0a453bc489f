-- The content of each message whose `messages.content` is empty, as one zstd frame. Not a migration: the table stays empty until
-- the upgrade to 0.5 is finished, and earlier versions ignore it.
CREATE TABLE IF NOT EXISTS compressed_contents (
    seq            INTEGER PRIMARY KEY,
    original_bytes INTEGER NOT NULL,
    frame          BLOB    NOT NULL
) STRICT;
