-- Begins a statement with the blocked ordering keys as `blocked`. Unless its head is a dead letter, a key must have been blocked
-- since ?1. Reads only the first message behind each head.
WITH heads AS (
    SELECT k.target, k.ordering_key, k.id, iif(k.attempt IS NULL, 'dead_letter', 'late_ack') AS cause, k.attempt,
        k.locked_at AS began_at, k.expires_at AS until, 0 AS place
    FROM key_locks k
    UNION ALL
    SELECT d.target, d.ordering_key, d.id, 'retry', d.attempt, d.created_at, d.due, d.place
    FROM deliveries d INDEXED BY deliveries_retry WHERE d.status = 'retrying' AND d.ordering_key IS NOT NULL
    UNION ALL
    SELECT d.target, d.ordering_key, d.id, iif(d.owner = 0, 'lease', 'retry'), d.attempt,
        iif(d.error_message IS NULL, d.claimed_at, d.created_at), d.lease_end, d.place
    FROM deliveries d INDEXED BY deliveries_lease
    WHERE d.owner IS NOT NULL AND d.ordering_key IS NOT NULL AND (d.owner = 0 OR d.error_message IS NOT NULL)
),
blocked AS (
    SELECT h.*, iif(h.cause = 'dead_letter', h.began_at, max(h.began_at, (
        -- A virtual time lies before the message began to wait.
        SELECT max(n.own_due, n.created_at) FROM deliveries n INDEXED BY deliveries_key
        WHERE n.target = h.target AND n.ordering_key = h.ordering_key AND n.place > h.place ORDER BY n.place LIMIT 1
    ))) AS since
    FROM heads h WHERE h.cause = 'dead_letter' OR since <= ?1
)
