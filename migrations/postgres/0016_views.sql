-- Views, columns and comments for people and reports that read the database. With each change here, change the comment on one of
-- the views, too: it tells a hub whether the database is up to date.
SET LOCAL lock_timeout = '5s';

CREATE OR REPLACE VIEW message_status AS
SELECT m.id, m.sender_service, m.target_service, m.message_type, m.content, m.created_at, m.processed_at,
       coalesce(d.status, m.status) AS status, coalesce(d.retry_count, m.retry_count) AS retry_count,
       CASE WHEN d.id IS NULL THEN m.error_message ELSE d.error_message END AS error_message,
       m.metadata, CASE WHEN d.owner IS NULL AND d.own_due IS NULL THEN d.due END AS next_attempt_at
FROM messages m LEFT JOIN deliveries d ON d.id = m.id;

COMMENT ON VIEW message_status IS 'Every message with its current state. Read this instead of the table messages.';

CREATE OR REPLACE VIEW messages_jsonb AS
SELECT id, sender_service, target_service, message_type, hub_jsonb(content::text) AS content, created_at, processed_at, status,
       retry_count, error_message, metadata
FROM message_status;

COMMENT ON VIEW messages_jsonb IS 'The view message_status with content as jsonb. Content that jsonb cannot hold is NULL.';
COMMENT ON TABLE messages IS
    'What was sent, and how it ended. While a message is open, the view message_status says where it stands.';
COMMENT ON COLUMN messages.status IS 'As accepted (pending or held) until the message ends. The view message_status has the current one.';
COMMENT ON COLUMN messages.retry_count IS '0 until the message ends. The view message_status has the current one.';
COMMENT ON COLUMN messages.error_message IS 'Empty until the message ends. The view message_status has the current one.';
COMMENT ON TABLE deliveries IS 'One row for each open message: its status, retries and last error.';

ALTER TABLE circuit_breaker_state ADD COLUMN IF NOT EXISTS id uuid NOT NULL DEFAULT gen_random_uuid();

-- A generated column would rewrite the whole table.
ALTER TABLE transactions ADD COLUMN IF NOT EXISTS updated_at timestamptz, ADD COLUMN IF NOT EXISTS timeout_at timestamptz;
COMMENT ON COLUMN transactions.timeout_at IS 'The same as expires_at.';
COMMENT ON COLUMN transactions.updated_at IS 'When this row was written last.';
CREATE OR REPLACE FUNCTION hub_updated() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.updated_at := statement_timestamp();
    NEW.timeout_at := NEW.expires_at;
    RETURN NEW;
END $$;
DROP TRIGGER IF EXISTS transactions_updated ON transactions;
UPDATE transactions SET timeout_at = expires_at WHERE status NOT IN ('committed', 'aborted');
CREATE TRIGGER transactions_updated BEFORE INSERT OR UPDATE ON transactions FOR EACH ROW EXECUTE FUNCTION hub_updated();
