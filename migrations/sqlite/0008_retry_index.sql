-- Finds the messages that wait for a retry among those that were scheduled for later. Few messages are ever retried, so it costs
-- the others nothing. Not a migration: earlier versions can still open the database.
CREATE INDEX IF NOT EXISTS deliveries_retry ON deliveries (target, priority, due, id) WHERE status = 'retrying';
