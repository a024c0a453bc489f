-- Takes the oldest marks, and gives a head to each of their keys that has none. A row that is deleted meanwhile leaves a new mark.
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
),
promoted AS (
    UPDATE deliveries d SET due = d.own_due, own_due = NULL,
        publish_after = CASE WHEN d.own_due <= m.now THEN m.now + {publish_lease}::int8 * interval '1 millisecond' END
    FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id])
    RETURNING d.id, d.target, d.priority, hub_millis(d.due) - hub_millis(m.now) AS wait
)
SELECT c.has_more, p.id, p.target, p.priority, p.wait
FROM (SELECT count(*) = {max_marks} AS has_more FROM marks) AS c LEFT JOIN promoted p ON true
