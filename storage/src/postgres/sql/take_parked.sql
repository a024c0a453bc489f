-- Takes messages of a target that are due and not in the broker, for this node to publish, in the order of `claim.sql`.
-- $5 are the floors.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now, $4::int8 * interval '1 millisecond' AS lift),
firsts AS MATERIALIZED (
    SELECT level.priority, level.priority * m.lift AS head_start, f.due - level.priority * m.lift AS start, f.due, f.id
    FROM moment m CROSS JOIN generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
        SELECT d.due, d.id FROM deliveries d
        WHERE d.target = $1 AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= m.now
            AND d.publish_after IS NULL AND (d.expires_at IS NULL OR d.expires_at > m.now) AND {above_floor}
        ORDER BY d.due, d.id LIMIT 1
    ) AS f
),
turns AS MATERIALIZED (
    SELECT priority, due, id, row_number() OVER line AS turn,
        coalesce(lead(start) OVER line + head_start + interval '1 microsecond', 'infinity') AS until
    FROM firsts WINDOW line AS (ORDER BY start, priority DESC)
),
stretches AS MATERIALIZED (
    SELECT priority, turn, due AS since, id AS since_id, until FROM turns
    UNION ALL
    SELECT priority, 20 - priority, until, '00000000-0000-0000-0000-000000000000', 'infinity'
    FROM turns CROSS JOIN moment m WHERE until <= m.now
),
picked AS MATERIALIZED (
    SELECT x.id FROM (SELECT * FROM stretches ORDER BY turn) AS s CROSS JOIN moment m CROSS JOIN LATERAL (
        SELECT d.id FROM deliveries d
        WHERE d.target = $1 AND d.priority = s.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= m.now
            AND d.due >= s.since AND (d.due, d.id) >= (s.since, s.since_id) AND d.due < s.until
            AND d.publish_after IS NULL AND (d.expires_at IS NULL OR d.expires_at > m.now)
        ORDER BY d.due, d.id LIMIT $2
        FOR UPDATE SKIP LOCKED
    ) AS x
    LIMIT $2
)
UPDATE deliveries d SET publish_after = m.now + $3::int8 * interval '1 millisecond'
FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id])
RETURNING d.id, d.target, d.priority
