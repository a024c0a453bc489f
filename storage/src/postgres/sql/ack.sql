-- Ends open messages as delivered that were claimed at least once, whoever holds them now. Without a claim, the ack is a new
-- attempt. $1 is the shard of the counters, and $4 the cluster's time. After the ack of an earlier attempt, the ordering key
-- waits for the current lease.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
gone AS (
    DELETE FROM deliveries d USING unnest($2::uuid[], $3::text[], $5::int8[], $6::text[]) AS u(id, reply, attempt, error_class)
    CROSS JOIN moment n
    WHERE d.id = ANY (ARRAY[u.id]) AND d.attempt > 0
    RETURNING d.id, d.target, d.retry_count, d.may_have_arrived, d.bytes, d.owner, d.ordering_key, u.reply, n.now,
        u.attempt < d.attempt AS is_late, d.lease_end, u.error_class,
        d.attempt + (d.owner IS NULL)::int AS attempt, greatest(hub_millis(n.now) - hub_millis(d.claimed_at), 0) AS duration_ms
),
ended AS (
    UPDATE messages m SET status = 'delivered', processed_at = g.now, retry_count = g.retry_count, attempt = g.attempt,
        may_have_arrived = g.may_have_arrived, error_message = NULL
    FROM gone g WHERE m.id = ANY (ARRAY[g.id])
),
locked AS (
    INSERT INTO key_locks (id, target, ordering_key, attempt, bytes, locked_at, expires_at)
    SELECT g.id, g.target, g.ordering_key, g.attempt, g.bytes, g.now, g.lease_end FROM gone g
    WHERE g.is_late AND g.lease_end > g.now AND g.ordering_key IS NOT NULL
),
noted AS (
    INSERT INTO attempts (id, number, node, started_at, duration_ms, outcome, response, error_class)
    SELECT g.id, g.attempt, 0, hub_time($4::int8 - g.duration_ms), g.duration_ms, 'delivered', g.reply, g.error_class FROM gone g
    ON CONFLICT (id, number) DO NOTHING
),
counted AS (
    INSERT INTO backlog AS b (target, slot, depth, bytes, in_flight, delivered_total, touched_at)
    SELECT g.target, $1::int8, -count(*), -sum(g.bytes), -count(g.owner), count(*), max(g.now) FROM gone g GROUP BY g.target
    ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes,
        in_flight = b.in_flight + excluded.in_flight, delivered_total = b.delivered_total + excluded.delivered_total,
        touched_at = excluded.touched_at
)
SELECT g.id, g.target, g.bytes, g.ordering_key IS NOT NULL AS has_ordering_key FROM gone g
