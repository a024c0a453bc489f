-- Takes the oldest marks, and gives a head to each of their keys that has neither one nor a lock. A row that is deleted meanwhile
-- leaves a new mark.
-- Returns the new heads, and always whether marks may be left, and the last one that it has taken.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
marks AS (
    DELETE FROM key_marks k WHERE k.id = ANY (ARRAY(SELECT o.id FROM key_marks o WHERE o.id >= {first_mark} ORDER BY o.id LIMIT {max_marks}))
    RETURNING k.id, k.target, k.ordering_key
),
headless AS MATERIALIZED (
    SELECT k.target, k.ordering_key FROM (SELECT DISTINCT target, ordering_key FROM marks) AS k
    WHERE (SELECT h.id FROM deliveries h WHERE h.target = k.target AND h.ordering_key = k.ordering_key AND h.own_due IS NULL) IS NULL
),
{promote_keys}
SELECT c.has_more, c.last_mark, p.id, p.target, p.priority, p.flow, p.due, p.wait
FROM (SELECT count(*) = {max_marks} AS has_more, max(id) AS last_mark FROM marks) AS c LEFT JOIN promoted p ON true
