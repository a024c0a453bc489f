CREATE TABLE IF NOT EXISTS hub_outgoing (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    idempotency_key TEXT NOT NULL DEFAULT (lower(hex(randomblob(16)))),
    created_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP,

    -- The application writes these. The message is the body of POST /api/v1/messages.
    message TEXT NOT NULL,
    traceparent TEXT,
    tracestate TEXT,
    correlation_id TEXT,

    -- The relay writes these. A row is pending, refused, or blocked behind a refused row of its ordering key.
    status TEXT NOT NULL DEFAULT 'pending',
    attempts INTEGER NOT NULL DEFAULT 0,
    last_error TEXT,
    retry_at TIMESTAMP,
    blocked_key TEXT
);

CREATE INDEX IF NOT EXISTS hub_outgoing_pending ON hub_outgoing (id) WHERE status = 'pending';
CREATE INDEX IF NOT EXISTS hub_outgoing_refused ON hub_outgoing (retry_at) WHERE status = 'refused';
CREATE INDEX IF NOT EXISTS hub_outgoing_blocked ON hub_outgoing (blocked_key, status, id) WHERE blocked_key IS NOT NULL;
