-- Continues a statement that has chosen up to $1 dead letters as `old`. Deletes them with their attempts, and returns the number
-- for each target. $2 is the shard of the counters to change.
-- Skips messages that are being replayed or discarded: their rows are locked.
picked AS MATERIALIZED (
    SELECT m.id, m.target_service FROM old o JOIN messages m ON m.id = ANY (ARRAY[o.id])
    WHERE m.status = 'dead_letter' FOR UPDATE OF m SKIP LOCKED
),
gone AS (DELETE FROM messages m USING picked p WHERE m.id = ANY (ARRAY[p.id])),
rare AS (DELETE FROM endings e USING picked p WHERE e.id = ANY (ARRAY[p.id])),
noted AS (DELETE FROM attempts a USING picked p WHERE a.id = ANY (ARRAY[p.id])),
counted AS (
    INSERT INTO backlog AS b (target, slot, dead_letters, touched_at)
    SELECT p.target_service, $2::int8, -count(*), hub_now() FROM picked p GROUP BY p.target_service
    ON CONFLICT (target, slot) DO UPDATE SET dead_letters = b.dead_letters + excluded.dead_letters,
        touched_at = excluded.touched_at
)
SELECT p.target_service, count(*) FROM picked p GROUP BY p.target_service ORDER BY p.target_service
