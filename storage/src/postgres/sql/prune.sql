-- Deletes messages that ended at least $1 milliseconds ago, with their attempts; dead letters stay. One hub runs this at a
-- time. Delivered messages are found by their ids, which are about as old as the messages, so a delivery need not write an index.
-- Reads at most $4 messages, those after $3, because there may be millions of dead letters among them. Returns how many messages
-- were deleted, the id after which to continue (null: all were read), and the id at which the last hour of old messages begins.
WITH turn AS MATERIALIZED (
    SELECT pg_try_advisory_xact_lock(4854, 2) AS mine, hub_now() - $1 * interval '1 millisecond' AS before
),
seen AS MATERIALIZED (
    SELECT m.id, m.status = 'delivered' AND m.processed_at <= (SELECT before FROM turn) AS is_old FROM messages m
    WHERE (SELECT mine FROM turn) AND m.id > $3 AND m.id < hub_id_at((SELECT before FROM turn) + interval '1 minute')
    ORDER BY m.id LIMIT $4
),
delivered AS MATERIALIZED (
    SELECT s.id FROM seen s WHERE s.is_old ORDER BY s.id LIMIT $2
),
old AS MATERIALIZED (
    SELECT d.id FROM delivered d
    UNION ALL
    (SELECT e.id FROM endings e
     WHERE (SELECT mine FROM turn) AND e.status <> 'dead_letter' AND e.ended_at <= (SELECT before FROM turn)
     ORDER BY e.ended_at LIMIT $2)
    LIMIT $2
),
gone AS (DELETE FROM messages m USING old o WHERE m.id = ANY (ARRAY[o.id]) RETURNING m.id),
rare AS (DELETE FROM endings e USING old o WHERE e.id = ANY (ARRAY[o.id])),
noted AS (DELETE FROM attempts a USING old o WHERE a.id = ANY (ARRAY[o.id]))
SELECT (SELECT count(*) FROM gone) AS count, CASE
    WHEN NOT t.mine THEN $3
    WHEN (SELECT count(*) FROM delivered) >= $2 THEN coalesce((SELECT d.id FROM delivered d ORDER BY d.id DESC LIMIT 1), $3)
    WHEN (SELECT count(*) FROM seen) >= $4 THEN (SELECT s.id FROM seen s ORDER BY s.id DESC LIMIT 1)
END AS next, hub_id_at(t.before - interval '1 hour') AS recent FROM turn t
