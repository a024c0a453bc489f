-- Removes claims that have expired. Their nodes may have died during an attempt, so it is unknown whether the target
-- got the message. $1 is the floor of the claims.
-- Attempts begin in the cluster's time: for $4 and $5, see $3 and $4 in `insert.sql`.
-- The lease of a consumer (owner 0) counts as a retry, with the error $6.
WITH moment AS MATERIALIZED (
    SELECT n.now, (CASE WHEN abs(hub_millis(n.now) - $4::int8) < 1000 THEN 0 ELSE hub_millis(n.now) - $4::int8 END - $5::int8)
        * interval '1 millisecond' AS clock_offset
    FROM (SELECT hub_now() AS now) AS n
),
picked AS MATERIALIZED (
    SELECT d.id, d.attempt, d.owner, d.claimed_at, d.lease_end FROM deliveries d
    WHERE d.owner IS NOT NULL AND d.lease_end > '-infinity' AND d.lease_end > hub_time($1) AND d.lease_end <= hub_now()
    ORDER BY d.lease_end LIMIT $2
    FOR UPDATE SKIP LOCKED
),
expired AS (
    UPDATE deliveries d SET status = CASE WHEN d.retry_count > 0 OR d.owner = 0 THEN 'retrying' ELSE 'pending' END, owner = NULL,
        claimed_at = NULL, lease_end = NULL, may_have_arrived = true, retry_count = d.retry_count + (d.owner = 0)::int,
        error_message = CASE WHEN d.owner = 0 THEN $6 ELSE 'the node that made the attempt did not report how it ended' END
    FROM picked p WHERE d.id = ANY (ARRAY[p.id])
    RETURNING d.id, d.target, d.priority, d.flow, d.due
),
noted AS (
    INSERT INTO attempts (id, number, node, started_at, duration_ms, outcome, error_class)
    SELECT p.id, p.attempt, p.owner, p.claimed_at - m.clock_offset, hub_millis(p.lease_end) - hub_millis(p.claimed_at), 'no_answer',
        'lease_expired'
    FROM picked p CROSS JOIN moment m
    ON CONFLICT (id, number) DO NOTHING
),
counted AS (
    INSERT INTO backlog AS b (target, slot, in_flight, touched_at)
    SELECT l.target, $3::int8, -count(*), max(m.now) FROM expired l CROSS JOIN moment m GROUP BY l.target
    ON CONFLICT (target, slot) DO UPDATE SET in_flight = b.in_flight + excluded.in_flight,
        touched_at = excluded.touched_at
)
SELECT l.id, l.target, l.priority, l.flow, hub_millis(l.due) AS due FROM expired l
