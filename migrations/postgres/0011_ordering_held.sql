-- What version 0.3 adds to `held`. It is not recorded as a migration, so version 0.2 still accepts the database.
ALTER TABLE held ADD COLUMN ordering_key text COLLATE "C";
