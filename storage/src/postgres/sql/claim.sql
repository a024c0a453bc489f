-- Claims due messages of several targets. The first message of each priority decides which priority comes next: higher ones go
-- first, but a message rises by one priority for each $6 milliseconds that it waits (`turns` in the core has the full rule).
-- Walks the index for each target and priority separately, so that it reads no messages that are not due yet.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now, $6::int8 * interval '1 millisecond' AS lift),
wants AS MATERIALIZED (
    SELECT * FROM unnest($1::text[], $2::int8[], $3::int8[]) WITH ORDINALITY AS w(target, wanted, lease, place)
),
-- Higher priorities have a head start: their first message counts as if it had become due that much earlier.
firsts AS MATERIALIZED (
    SELECT w.place, level.priority, level.priority * m.lift AS head_start, f.due - level.priority * m.lift AS start
    FROM wants w CROSS JOIN moment m CROSS JOIN generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
        SELECT d.due FROM deliveries d
        WHERE d.target = w.target AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= m.now
            AND (d.expires_at IS NULL OR d.expires_at > m.now)
        ORDER BY d.due LIMIT 1
    ) AS f
),
turns AS MATERIALIZED (
    SELECT place, priority, row_number() OVER line AS turn,
        coalesce(lead(start) OVER line + head_start + interval '1 microsecond', 'infinity') AS until
    FROM firsts WINDOW line AS (PARTITION BY place ORDER BY start, priority DESC)
),
stretches AS MATERIALIZED (
    SELECT place, priority, turn, '-infinity'::timestamptz AS since, until FROM turns
    UNION ALL
    SELECT place, priority, 20 - priority, until, 'infinity' FROM turns CROSS JOIN moment m WHERE until <= m.now
),
picked AS MATERIALIZED (
    SELECT p.id, w.lease, w.place, row_number() OVER () AS rank
    FROM wants w CROSS JOIN moment m CROSS JOIN LATERAL (
        SELECT x.id FROM (SELECT * FROM stretches WHERE place = w.place ORDER BY turn) AS s CROSS JOIN LATERAL (
            SELECT d.id FROM deliveries d
            WHERE d.target = w.target AND d.priority = s.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= m.now
                AND d.due >= s.since AND d.due < s.until AND (d.expires_at IS NULL OR d.expires_at > m.now)
            ORDER BY d.due, d.id LIMIT w.wanted
            FOR UPDATE SKIP LOCKED
        ) AS x
        LIMIT w.wanted
    ) AS p
),
claimed AS (
    UPDATE deliveries d SET status = 'delivering', attempt = d.attempt + 1, owner = $4, claimed_at = m.now,
        lease_end = m.now + p.lease * interval '1 millisecond', publish_after = NULL
    FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id])
    RETURNING d.id, d.target, d.attempt, d.retry_count, d.claimed_at, d.error_message, p.rank, p.place
),
counted AS (
    INSERT INTO backlog AS b (target, slot, in_flight, touched_at)
    SELECT c.target, $5::int8, count(*), max(m.now) FROM claimed c CROSS JOIN moment m GROUP BY c.target
    ON CONFLICT (target, slot) DO UPDATE SET in_flight = b.in_flight + excluded.in_flight,
        touched_at = excluded.touched_at
)
SELECT m.id, m.sender_service, m.target_service, m.message_type, m.content::text, m.metadata_text, m.priority,
    hub_millis(m.created_at), hub_millis(m.expires_at), m.max_retries, m.traceparent, c.attempt, c.retry_count, c.place,
    hub_millis(c.claimed_at), c.error_message
FROM claimed c JOIN messages m ON m.id = ANY (ARRAY[c.id])
ORDER BY c.rank
