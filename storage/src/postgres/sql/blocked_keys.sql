-- Begins a statement with the blocked ordering keys as `blocked`. Unless its head is a dead letter, a key must have been blocked
-- for $1 milliseconds. Reads only the first message behind each head.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
heads AS (
    SELECT l.target, l.ordering_key, l.id, CASE WHEN l.attempt IS NULL THEN 'dead_letter' ELSE 'late_ack' END AS cause, l.attempt,
        l.locked_at AS began_at, l.expires_at AS until
    FROM key_locks l
    UNION ALL
    SELECT d.target, d.ordering_key, d.id, CASE WHEN d.owner = 0 THEN 'lease' ELSE 'retry' END, d.attempt,
        CASE WHEN d.error_message IS NULL THEN d.claimed_at END, coalesce(d.lease_end, d.due)
    FROM deliveries d
    WHERE d.ordering_key IS NOT NULL AND d.own_due IS NULL
        AND (d.owner = 0 OR d.status = 'retrying' OR (d.status = 'delivering' AND d.error_message IS NOT NULL))
),
blocked AS (
    SELECT h.*, hub_millis(m.now) - hub_millis(s.since) AS blocked_for, hub_millis(h.until) - hub_millis(m.now) AS remaining
    FROM heads h CROSS JOIN moment m CROSS JOIN LATERAL (
        SELECT h.began_at AS since WHERE h.cause = 'dead_letter'
        UNION ALL
        -- The epoch is no time, but a mark for `promote.sql`.
        (SELECT greatest(h.began_at, coalesce(nullif(n.own_due, 'epoch'), n.created_at)) FROM deliveries n
         WHERE h.cause <> 'dead_letter' AND n.target = h.target AND n.ordering_key = h.ordering_key AND n.own_due IS NOT NULL
         ORDER BY n.place LIMIT 1)
    ) AS s
    WHERE h.cause = 'dead_letter' OR s.since <= m.now - $1::int8 * interval '1 millisecond'
)
