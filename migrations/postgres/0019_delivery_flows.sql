-- The flow of each open message, as in `messages`.
ALTER TABLE deliveries ADD COLUMN flow bigint NOT NULL DEFAULT 0;

-- With a large backlog, this would block all writes for seconds. A node or `message-hub migrate` then builds the index concurrently:
-- see `flow_index.rs`, which has the same definition.
DO $$
BEGIN
    IF pg_relation_size('deliveries') < 8 * 1024 * 1024 THEN
        CREATE INDEX deliveries_flow ON deliveries (target, priority, flow, due, id)
            WHERE owner IS NULL AND flow >= 0 AND due < '9999-01-01 00:00+00';
    END IF;
END $$;
