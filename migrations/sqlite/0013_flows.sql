-- The flow of each open message: a hash of its sender and its tenant. It stays 0 until the upgrade to 0.6 is finished.
ALTER TABLE deliveries ADD COLUMN flow INTEGER NOT NULL DEFAULT 0;
CREATE INDEX deliveries_flow ON deliveries (target, priority, flow, due, id) WHERE owner IS NULL;

-- The flows of held messages and dead letters, for their release or replay. The extras of a message name its tenant, too, but they
-- may be damaged on one replica.
CREATE TABLE message_flows (
    seq  INTEGER PRIMARY KEY,
    flow INTEGER NOT NULL
) STRICT;
