-- Ends messages that need no further attempt, each only while its claim is valid.
-- Returns a row for each of them, and one with `wait` for each new head of an ordering key.
-- $1 is the shard of the counters. For the names in braces, see `tables`.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
input AS MATERIALIZED (
    SELECT * FROM unnest($2::uuid[], $3::int4[], $4::int8[], $5::text[], $6::bool[], $7::bool[], $8::text[], $9::text[],
        {attempt_arrays})
        AS u(id, attempt, owner, error, unanswered, has_attempt, status, reason, {attempt_columns})
),
gone AS (
    DELETE FROM deliveries d USING input i WHERE d.id = ANY (ARRAY[i.id]) AND d.owner = i.owner AND d.attempt = i.attempt
    RETURNING d.id, d.target, d.retry_count, d.may_have_arrived, d.error_message, d.bytes, i.attempt, i.status, i.reason, i.error,
        i.unanswered, i.has_attempt, i.owner, d.ordering_key, d.expires_at, {attempt_inputs}
),
ended AS (
    UPDATE messages m SET status = g.status, processed_at = n.now, retry_count = g.retry_count, attempt = g.attempt,
        may_have_arrived = g.may_have_arrived OR g.unanswered, dead_reason = g.reason,
        error_message = CASE WHEN g.status = 'delivered' THEN g.error ELSE coalesce(g.error, g.error_message) END
    FROM gone g CROSS JOIN moment n WHERE m.id = ANY (ARRAY[g.id])
    RETURNING g.id, g.target, g.ordering_key, g.bytes, g.expires_at, n.now,
        CASE WHEN g.status = 'dead_letter' THEN m.extras::json ->> 'strict' = 'true' END AS locks_key
),
locked AS (
    INSERT INTO key_locks (id, target, ordering_key, bytes, locked_at, expires_at)
    SELECT e.id, e.target, e.ordering_key, e.bytes, e.now, e.expires_at FROM ended e WHERE e.locks_key
    RETURNING target, bytes
),
rare AS (
    INSERT INTO endings (id, target, status, ended_at)
    SELECT g.id, g.target, g.status, n.now FROM gone g CROSS JOIN moment n WHERE g.status <> 'delivered'
),
noted AS (
    INSERT INTO attempts (id, number, {attempt_columns})
    SELECT r.id, r.attempt, {attempt_values}
    FROM gone r WHERE r.has_attempt
    ON CONFLICT (id, number) DO NOTHING
),
counted AS (
    INSERT INTO backlog AS b (target, slot, depth, bytes, in_flight, delivered_total, dead_letters, touched_at)
    SELECT g.target, $1::int8, (SELECT count(*) FROM locked l WHERE l.target = g.target) - count(*),
        (SELECT coalesce(sum(l.bytes), 0) FROM locked l WHERE l.target = g.target) - sum(g.bytes),
        -count(*), count(*) FILTER (WHERE g.status = 'delivered'),
        count(*) FILTER (WHERE g.status = 'dead_letter'), max(n.now)
    FROM gone g CROSS JOIN moment n GROUP BY g.target
    ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth,
        bytes = b.bytes + excluded.bytes, in_flight = b.in_flight + excluded.in_flight, delivered_total = b.delivered_total + excluded.delivered_total,
        dead_letters = b.dead_letters + excluded.dead_letters, touched_at = excluded.touched_at
),
-- This needs no lock against `promote.sql`, which sees either the old head of a key or the new one. A dead letter may lock its key,
-- which this statement would not see.
headless AS MATERIALIZED (
    SELECT g.target, g.ordering_key FROM gone g WHERE g.ordering_key IS NOT NULL AND g.status = 'delivered'
),
{promote_keys}
SELECT g.id, g.target, NULL AS priority, NULL AS flow, NULL AS due, NULL AS wait, g.attempt AS number, g.bytes, g.owner, g.reason,
    g.ordering_key IS NOT NULL AS has_ordering_key FROM gone g
UNION ALL
SELECT p.id, p.target, p.priority, p.flow, p.due, p.wait, NULL, NULL, NULL, NULL, NULL FROM promoted p
