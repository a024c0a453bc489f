-- A part of `promote.sql` and `finish.sql`. Gives a head to each key in `headless` that has no lock, and lists those in `promoted`.
-- `publish_grace` is as `$3` in `end_hold.sql`. For `above_floor`, see `floors`.
picked AS MATERIALIZED (
    SELECT (SELECT d.id FROM deliveries d
            WHERE d.target = k.target AND d.ordering_key = k.ordering_key AND d.own_due IS NOT NULL ORDER BY d.place LIMIT 1) AS id
    FROM headless k
    WHERE (SELECT l.id FROM key_locks l WHERE l.target = k.target AND l.ordering_key = k.ordering_key LIMIT 1) IS NULL
),
-- A new head keeps its turn, but its time behind the old one must not make the queue look old. With the epoch as its own
-- time, which version 0.5 writes, it goes first.
fronts AS MATERIALIZED (
    SELECT t.target, least(m.now, (
        SELECT min(f.due) FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
            SELECT d.due FROM deliveries d
            WHERE d.target = t.target AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= m.now
                AND {above_floor}
            ORDER BY d.due LIMIT 1
        ) AS f
    )) AS due
    FROM (SELECT DISTINCT target FROM headless) AS t CROSS JOIN moment m
),
promoted AS (
    UPDATE deliveries d SET due = greatest(d.own_due, (SELECT f.due FROM fronts f WHERE f.target = d.target))
            - CASE WHEN d.own_due = 'epoch' THEN interval '1 millisecond' ELSE interval '0' END,
        own_due = NULL,
        publish_after = CASE WHEN d.own_due <= m.now THEN m.now + {publish_grace}::int8 * interval '1 millisecond' END
    FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id])
    RETURNING d.id, d.target, d.priority, d.flow, hub_millis(d.due) AS due, hub_millis(d.due) - hub_millis(m.now) AS wait
)
