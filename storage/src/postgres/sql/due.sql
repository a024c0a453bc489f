-- The earliest due time of each target with waiting messages (one index lookup for each priority), and the time when the
-- first claim ends. Both come with the current time. Rows behind the head of an ordering key are due in the year 9999.
-- $1 is the floor of the claims, and $2 are those of the queues. Without $3, only a claim that has expired counts.
-- With floors, it looks at the targets $4 instead of the counters, whose dead rows no floor can skip.
SELECT hub_millis(hub_now()) AS now, b.target, (
    SELECT hub_millis(min(x.due)) FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
        SELECT d.due FROM deliveries d
        WHERE d.target = b.target AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due < '9999-01-01'
            AND {above_floor}
        ORDER BY d.due LIMIT 1
    ) AS x) AS at
FROM (
    SELECT target FROM backlog WHERE $2::jsonb IS NULL GROUP BY target HAVING sum(depth) > sum(in_flight)
    UNION ALL SELECT unnest($4::text[])
) AS b
UNION ALL
SELECT hub_millis(hub_now()), NULL, (
    SELECT hub_millis(d.lease_end) FROM deliveries d
    WHERE d.owner IS NOT NULL AND d.lease_end > '-infinity' AND d.lease_end > hub_time($1)
        AND d.lease_end <= CASE WHEN $3::bool THEN 'infinity' ELSE hub_now() END
    ORDER BY d.lease_end LIMIT 1)
