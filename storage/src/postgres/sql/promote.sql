-- Takes the oldest marks, and gives a head to each of their keys that has neither one nor a lock. A row that is deleted meanwhile
-- leaves a new mark.
-- Returns the new heads, and always whether marks may be left. `publish_lease` is as `$3` in `end_hold.sql`.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
marks AS (
    DELETE FROM key_marks k WHERE k.id = ANY (ARRAY(SELECT o.id FROM key_marks o ORDER BY o.id LIMIT {max_marks}))
    RETURNING k.target, k.ordering_key
),
picked AS MATERIALIZED (
    SELECT (SELECT d.id FROM deliveries d
            WHERE d.target = k.target AND d.ordering_key = k.ordering_key AND d.own_due IS NOT NULL ORDER BY d.place LIMIT 1) AS id
    FROM (SELECT DISTINCT target, ordering_key FROM marks) AS k
    WHERE (SELECT h.id FROM deliveries h WHERE h.target = k.target AND h.ordering_key = k.ordering_key AND h.own_due IS NULL) IS NULL
        AND (SELECT l.id FROM key_locks l WHERE l.target = k.target AND l.ordering_key = k.ordering_key LIMIT 1) IS NULL
),
-- A new head keeps its turn, but its time behind the old one must not make the queue look old. With the epoch as its own
-- time (`FRONT_OF_QUEUE`), it goes first.
fronts AS MATERIALIZED (
    SELECT t.target, least(m.now, (
        SELECT min(f.due) FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
            SELECT d.due FROM deliveries d
            WHERE d.target = t.target AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' ORDER BY d.due LIMIT 1
        ) AS f
    )) AS due
    FROM (SELECT DISTINCT target FROM marks) AS t CROSS JOIN moment m WHERE {is_v0_4}
),
promoted AS (
    UPDATE deliveries d SET due = greatest(d.own_due, (SELECT f.due FROM fronts f WHERE f.target = d.target))
            - CASE WHEN d.own_due = 'epoch' THEN interval '1 millisecond' ELSE interval '0' END,
        own_due = NULL,
        publish_after = CASE WHEN d.own_due <= m.now THEN m.now + {publish_lease}::int8 * interval '1 millisecond' END
    FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id])
    RETURNING d.id, d.target, d.priority, hub_millis(d.due) - hub_millis(m.now) AS wait
)
SELECT c.has_more, p.id, p.target, p.priority, p.wait
FROM (SELECT count(*) = {max_marks} AS has_more FROM marks) AS c LEFT JOIN promoted p ON true
