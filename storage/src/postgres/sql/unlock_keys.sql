-- Continues a statement that has chosen key locks as `picked`. Deletes them, and takes the dead letters among them out of their
-- backlogs. $1 is the shard of the counters.
gone AS (DELETE FROM key_locks l USING picked p WHERE l.id = ANY (ARRAY[p.id]) RETURNING l.*),
counted AS (
    INSERT INTO backlog AS b (target, slot, depth, bytes, touched_at)
    SELECT g.target, $1::int8, -count(*), -sum(g.bytes), hub_now() FROM gone g WHERE g.attempt IS NULL GROUP BY g.target
    ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes,
        touched_at = excluded.touched_at
)
