-- The counters of a copied store. Those that can be counted are counted here; totals that only grow are copied.
-- Strict dead letters lock their ordering keys again.
WITH locked AS (
    INSERT INTO key_locks (id, target, ordering_key, bytes, locked_at, expires_at)
    SELECT m.id, e.target, m.ordering_key, octet_length(m.content::text) + coalesce(octet_length(m.metadata_text), 0), e.ended_at,
        m.expires_at
    FROM endings e JOIN messages m ON m.id = ANY (ARRAY[e.id])
    WHERE e.status = 'dead_letter' AND m.extras::json ->> 'strict' = 'true' AND coalesce(m.expires_at > hub_now(), true)
    RETURNING target, bytes
)
INSERT INTO backlog AS b (target, slot, depth, bytes, accepted_total, delivered_total, dead_letters, touched_at)
SELECT c.target, 0, sum(c.depth)::int8, sum(c.bytes)::int8, sum(c.accepted)::int8, sum(c.delivered)::int8, sum(c.dead)::int8, max(hub_now())
FROM (
    SELECT u.target, 0 AS depth, 0 AS bytes, u.accepted, u.delivered, 0 AS dead
    FROM unnest($1::text[], $2::int8[], $3::int8[]) AS u(target, accepted, delivered)
    UNION ALL
    SELECT d.target, count(*), sum(d.bytes), 0, 0, 0 FROM deliveries d GROUP BY d.target
    UNION ALL
    SELECT l.target, 1, l.bytes, 0, 0, 0 FROM locked l
    UNION ALL
    SELECT e.target, 0, 0, 0, 0, count(*) FROM endings e WHERE e.status = 'dead_letter' GROUP BY e.target
) c GROUP BY c.target
ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth,
    bytes = b.bytes + excluded.bytes,
    accepted_total = b.accepted_total + excluded.accepted_total,
    delivered_total = b.delivered_total + excluded.delivered_total,
    dead_letters = b.dead_letters + excluded.dead_letters, touched_at = excluded.touched_at
