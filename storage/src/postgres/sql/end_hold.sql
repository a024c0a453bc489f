-- Releases held messages that have no reason, and drops those that have one. Messages that are no longer held are left as is.
-- `$3`: how long the sweeper leaves publishing of due messages to this node; null without a broker.
-- `$5`: the order in which they join their ordering keys.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
-- Sorted by id, so that two statements never deadlock.
picked AS MATERIALIZED (
    SELECT p.id, u.reason, u.ordinal FROM unnest($1::uuid[], $2::text[], $5::int4[]) AS u(id, reason, ordinal)
    CROSS JOIN LATERAL (SELECT h.id FROM held h WHERE h.id = ANY (ARRAY[u.id]) FOR UPDATE) AS p
),
gone AS (
    DELETE FROM held h USING picked p WHERE h.id = ANY (ARRAY[p.id])
    RETURNING h.id, h.target, h.priority, h.created_at, h.deliver_at, h.expires_at, h.age, h.bytes, h.ordering_key, p.reason, p.ordinal,
        coalesce((SELECT m.flow FROM messages m WHERE m.id = ANY (ARRAY[h.id])), 0) AS flow
),
opened AS (
    INSERT INTO deliveries (id, target, priority, status, created_at, due, expires_at, ends_at, publish_after, bytes, ordering_key, flow)
    SELECT g.id, g.target, g.priority, 'pending', g.created_at, greatest(g.deliver_at, m.now), g.expires_at,
        least(g.expires_at, m.now + g.age),
        CASE WHEN g.deliver_at > m.now THEN NULL ELSE m.now + $3::int8 * interval '1 millisecond' END, g.bytes, g.ordering_key, g.flow
    FROM gone g CROSS JOIN moment m WHERE g.reason IS NULL ORDER BY g.ordinal
),
placed AS (
    UPDATE messages m SET first_place = p.place
    FROM (SELECT g.id, nextval('first_places') AS place FROM gone g
          WHERE g.reason IS NULL AND g.ordering_key IS NOT NULL ORDER BY g.ordinal) AS p
    WHERE m.id = ANY (ARRAY[p.id])
),
ended AS (
    UPDATE messages m SET status = 'cancelled', processed_at = n.now, error_message = g.reason
    FROM gone g CROSS JOIN moment n WHERE g.reason IS NOT NULL AND m.id = ANY (ARRAY[g.id])
),
rare AS (
    INSERT INTO endings (id, target, status, ended_at)
    SELECT g.id, g.target, 'cancelled', m.now FROM gone g CROSS JOIN moment m WHERE g.reason IS NOT NULL
),
counted AS (
    INSERT INTO backlog AS b (target, slot, depth, bytes, touched_at)
    SELECT g.target, $4::int8, count(*), sum(g.bytes), max(m.now)
    FROM gone g CROSS JOIN moment m WHERE g.reason IS NULL GROUP BY g.target
    ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes,
        touched_at = excluded.touched_at
)
SELECT g.id, g.target, g.priority, g.flow, g.bytes, g.reason IS NOT NULL AS dropped, g.ordering_key IS NOT NULL AS has_ordering_key,
    hub_millis(greatest(g.deliver_at, m.now)) AS due, hub_millis(greatest(g.deliver_at, m.now)) - hub_millis(m.now) AS wait
FROM gone g CROSS JOIN moment m
