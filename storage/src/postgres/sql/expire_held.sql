-- Ends messages that expired while they were held.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
picked AS MATERIALIZED (
    SELECT h.id FROM held h WHERE h.expires_at > '-infinity' AND h.expires_at <= hub_now()
    ORDER BY h.expires_at LIMIT $1
    FOR UPDATE SKIP LOCKED
),
gone AS (
    DELETE FROM held h USING picked p WHERE h.id = ANY (ARRAY[p.id]) RETURNING h.id, h.target
),
ended AS (
    UPDATE messages m SET status = 'expired', processed_at = n.now, error_message = 'never_released'
    FROM gone g CROSS JOIN moment n WHERE m.id = ANY (ARRAY[g.id])
),
rare AS (
    INSERT INTO endings (id, target, status, ended_at)
    SELECT g.id, g.target, 'expired', m.now FROM gone g CROSS JOIN moment m
)
SELECT count(*) FROM gone
