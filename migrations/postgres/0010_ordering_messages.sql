-- What version 0.3 adds to `messages`. It is not recorded as a migration, so version 0.2 still accepts the database.
ALTER TABLE messages ADD COLUMN ordering_key text COLLATE "C", ADD COLUMN extras text;
