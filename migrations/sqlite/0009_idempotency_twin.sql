-- Adds the second copy of each key to a table of an earlier version. Not a migration: that version ignores the column if it opens
-- the database again.
ALTER TABLE idempotency ADD COLUMN twin BLOB;
