-- Claims those of these messages that are due and unclaimed. A target gets no more once it has reached its bytes in $5, and the
-- claim ends once it has reached $6.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
found AS MATERIALIZED (
    SELECT p.id, p.bytes, w.lease, w.ordinal, w.max_bytes,
        sum(p.bytes) OVER (PARTITION BY p.target ORDER BY w.ordinal) AS target_bytes
    FROM unnest($1::uuid[], $2::int8[], $5::int8[]) WITH ORDINALITY AS w(id, lease, max_bytes, ordinal)
    CROSS JOIN moment m
    CROSS JOIN LATERAL (
        SELECT d.id, d.target, d.bytes FROM deliveries d
        WHERE d.id = ANY (ARRAY[w.id]) AND d.owner IS NULL AND d.due <= m.now AND (d.expires_at IS NULL OR d.expires_at > m.now)
        FOR UPDATE SKIP LOCKED
    ) AS p
),
picked AS MATERIALIZED (
    SELECT id, bytes, lease, ordinal, sum(bytes) OVER (ORDER BY ordinal) AS total_bytes
    FROM found WHERE target_bytes - bytes < max_bytes
),
claimed AS (
    UPDATE deliveries d SET status = 'delivering', attempt = d.attempt + 1, owner = $3, claimed_at = m.now,
        lease_end = m.now + p.lease * interval '1 millisecond', publish_after = NULL
    FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id]) AND p.total_bytes - p.bytes < $6::int8
    RETURNING d.id, d.target, d.owner, d.attempt, d.retry_count, d.claimed_at, d.error_message, d.flow, p.ordinal
),
counted AS (
    INSERT INTO backlog AS b (target, slot, in_flight, touched_at)
    SELECT c.target, $4::int8, count(*), max(m.now) FROM claimed c CROSS JOIN moment m GROUP BY c.target
    ON CONFLICT (target, slot) DO UPDATE SET in_flight = b.in_flight + excluded.in_flight,
        touched_at = excluded.touched_at
)
SELECT {claimed_columns}
FROM claimed c JOIN messages m ON m.id = ANY (ARRAY[c.id])
ORDER BY c.ordinal
