-- Claims due messages of several targets. The first message of each priority decides which priority comes next: higher ones go
-- first, but a message rises by one priority for each $6 milliseconds that it waits (`aging` in the core has the full rule).
-- Walks the index for each target and priority separately, so that it reads no messages that are not due yet.
-- Claims at most $7 bytes, but with $11 always one message. A target gets no more once it has reached its bytes in $8, and the claim ends
-- once it has reached $9. $10 are the floors.
-- Unless $12 is null, it goes beyond that many messages only while at most $13 of them may not wait, and all have at most $14 bytes.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now, $6::int8 * interval '1 millisecond' AS lift),
wants AS MATERIALIZED (
    SELECT * FROM unnest($1::text[], $2::int8[], $3::int8[], $8::int8[]) WITH ORDINALITY AS w(target, wanted, lease, max_bytes, ordinal)
),
-- Higher priorities have a head start: their first message counts as if it had become due that much earlier.
firsts AS MATERIALIZED (
    SELECT w.ordinal, level.priority, level.priority * m.lift AS head_start, f.due - level.priority * m.lift AS start, f.due, f.id
    FROM wants w CROSS JOIN moment m CROSS JOIN generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
        SELECT d.due, d.id FROM deliveries d
        WHERE d.target = w.target AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= m.now
            AND (d.expires_at IS NULL OR d.expires_at > m.now) AND {above_floor}
        ORDER BY d.due, d.id LIMIT 1
    ) AS f
),
turns AS MATERIALIZED (
    SELECT ordinal, priority, due, id, row_number() OVER line AS turn,
        coalesce(lead(start) OVER line + head_start + interval '1 microsecond', 'infinity') AS until
    FROM firsts WINDOW line AS (PARTITION BY ordinal ORDER BY start, priority DESC)
),
stretches AS MATERIALIZED (
    SELECT ordinal, priority, turn, due AS since, id AS since_id, until FROM turns
    UNION ALL
    SELECT ordinal, priority, 20 - priority, until, '00000000-0000-0000-0000-000000000000', 'infinity'
    FROM turns CROSS JOIN moment m WHERE until <= m.now
),
picked AS MATERIALIZED (
    SELECT p.id, p.bytes, w.lease, w.ordinal, row_number() OVER running AS rank, sum(p.bytes) OVER running AS total_bytes,
        count(*) FILTER (WHERE p.is_urgent) OVER running AS urgent
    FROM wants w CROSS JOIN moment m CROSS JOIN LATERAL (
        SELECT x.id, x.bytes, x.is_urgent, sum(x.bytes) OVER (ROWS UNBOUNDED PRECEDING) AS target_bytes
        FROM (SELECT * FROM stretches WHERE ordinal = w.ordinal ORDER BY turn) AS s CROSS JOIN LATERAL (
            SELECT d.id, d.bytes, $12::int8 IS NOT NULL AND NOT {may_wait} AS is_urgent FROM deliveries d
            WHERE d.target = w.target AND d.priority = s.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= m.now
                AND d.due >= s.since AND (d.due, d.id) >= (s.since, s.since_id) AND d.due < s.until
                AND (d.expires_at IS NULL OR d.expires_at > m.now)
            ORDER BY d.due, d.id LIMIT w.wanted
            FOR UPDATE SKIP LOCKED
        ) AS x
        LIMIT w.wanted
    ) AS p
    WHERE p.target_bytes - p.bytes < w.max_bytes
    WINDOW running AS (ROWS UNBOUNDED PRECEDING)
),
claimed AS (
    UPDATE deliveries d SET status = 'delivering', attempt = d.attempt + 1, owner = $4, claimed_at = m.now,
        lease_end = m.now + p.lease * interval '1 millisecond', publish_after = NULL
    FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id]) AND ((p.rank = 1 AND $11::bool) OR p.total_bytes <= $7::int8)
        AND p.total_bytes - p.bytes < $9::int8
        AND ($12::int8 IS NULL OR p.rank <= $12::int8 OR (p.urgent <= $13::int8 AND p.total_bytes <= $14::int8))
    RETURNING d.id, d.target, d.owner, d.attempt, d.retry_count, d.claimed_at, d.error_message, d.flow, p.rank, p.ordinal
),
counted AS (
    INSERT INTO backlog AS b (target, slot, in_flight, touched_at)
    SELECT c.target, $5::int8, count(*), max(m.now) FROM claimed c CROSS JOIN moment m GROUP BY c.target
    ON CONFLICT (target, slot) DO UPDATE SET in_flight = b.in_flight + excluded.in_flight,
        touched_at = excluded.touched_at
)
SELECT {claimed_columns}
FROM claimed c JOIN messages m ON m.id = ANY (ARRAY[c.id])
ORDER BY c.rank
