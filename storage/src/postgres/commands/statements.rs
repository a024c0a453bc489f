//! The SQL of the commands. `$1` is always the ids of the messages. Those that change them take the new
//! status as `$2`, the request id as `$3`, and the shard of the counters as `$4`.

/// Locks the messages that are neither claimed nor locked by another session, and returns them.
pub(in crate::postgres) const LOCK_IDLE: &str = "SELECT u.id FROM unnest($1::uuid[]) AS u(id) WHERE CASE \
     WHEN (SELECT true FROM deliveries d WHERE d.id = ANY (ARRAY[u.id]) AND d.owner IS NULL FOR UPDATE SKIP LOCKED) \
      OR (SELECT true FROM deliveries d WHERE d.id = ANY (ARRAY[u.id])) IS NULL \
     THEN (SELECT true FROM messages m WHERE m.id = ANY (ARRAY[u.id]) FOR UPDATE SKIP LOCKED) END";

/// Counts every attempt that the target may have seen, whether or not it answered.
pub(in crate::postgres) const LOCK_DELIVERIES: &str = "SELECT x.* FROM unnest($1::uuid[]) AS u(id) CROSS JOIN LATERAL ( \
     SELECT d.id, d.status, d.attempt, d.retry_count, d.may_have_arrived OR EXISTS (SELECT FROM attempts a \
      WHERE a.id = ANY (ARRAY[u.id]) AND a.outcome NOT IN ('not_sent', 'hub_fault')) AS may_have_arrived, \
     d.owner IS NOT NULL AND d.lease_end <= hub_now() AS lease_expired \
     FROM deliveries d WHERE d.id = ANY (ARRAY[u.id]) FOR UPDATE) AS x";
pub(in crate::postgres) const LOCK_MESSAGES: &str = "SELECT x.* FROM unnest($1::uuid[]) AS u(id) CROSS JOIN LATERAL ( \
     SELECT m.id, m.status, m.may_have_arrived OR EXISTS (SELECT FROM attempts a \
      WHERE a.id = ANY (ARRAY[u.id]) AND a.outcome NOT IN ('not_sent', 'hub_fault')) AS may_have_arrived, m.last_request, \
     m.attempt, m.error_message, m.ordering_key IS NOT NULL AS has_ordering_key, \
     hub_millis(m.expires_at) AS expires_at, hub_millis(hub_now()) AS now \
     FROM messages m WHERE m.id = ANY (ARRAY[u.id]) FOR UPDATE) AS x";

/// Records claims that have expired; it is unknown what their owners did. `$2` is the clock offset,
/// and `$3` the error of a consumer's lease.
pub(in crate::postgres) const EXPIRE_CLAIMS: &str = "WITH noted AS (INSERT INTO attempts (id, number, node, started_at, duration_ms, outcome, error_class) \
      SELECT d.id, d.attempt, d.owner, d.claimed_at - $2::int8 * interval '1 millisecond', \
       hub_millis(d.lease_end) - hub_millis(d.claimed_at), 'no_answer', 'lease_expired' \
      FROM unnest($1::uuid[]) AS u(id) JOIN deliveries d ON d.id = ANY (ARRAY[u.id]) ON CONFLICT (id, number) DO NOTHING) \
     UPDATE deliveries d SET may_have_arrived = true, retry_count = d.retry_count + (d.owner = 0)::int, \
      error_message = CASE WHEN d.owner = 0 THEN $3 ELSE 'the node that made the attempt did not report how it ended' END \
     FROM unnest($1::uuid[]) AS u(id) WHERE d.id = ANY (ARRAY[u.id])";
pub(in crate::postgres) const CANCEL: &str = "WITH gone AS (DELETE FROM deliveries d USING unnest($1::uuid[]) AS u(id) \
      WHERE d.id = ANY (ARRAY[u.id]) RETURNING d.*), \
     ended AS (UPDATE messages m SET status = $2, processed_at = hub_now(), retry_count = g.retry_count, \
      attempt = g.attempt, may_have_arrived = g.may_have_arrived, error_message = g.error_message, last_request = $3 \
      FROM gone g WHERE m.id = ANY (ARRAY[g.id])), \
     rare AS (INSERT INTO endings (id, target, status, ended_at) SELECT g.id, g.target, $2, hub_now() FROM gone g) \
     INSERT INTO backlog AS b (target, slot, depth, bytes, in_flight, touched_at) \
     SELECT g.target, $4::int8, -count(*), -sum(g.bytes), -count(g.owner), hub_now() FROM gone g GROUP BY g.target \
     ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes, \
      in_flight = b.in_flight + excluded.in_flight, touched_at = excluded.touched_at";
/// A replayed message gets its full lifetime again. `$5` is the clock offset.
pub(in crate::postgres) const REPLAY: &str = "WITH again AS (UPDATE messages m SET status = $2, processed_at = NULL, retry_count = 0, \
      dead_reason = NULL, error_message = NULL, last_request = $3 FROM unnest($1::uuid[]) AS u(id) WHERE m.id = ANY (ARRAY[u.id]) \
      RETURNING m.*, m.expires_at + $5::int8 * interval '1 millisecond' AS expiry), \
     opened AS (INSERT INTO deliveries (id, target, priority, status, created_at, due, expires_at, ends_at, attempt, \
       may_have_arrived, ordering_key, flow, bytes) \
      SELECT a.id, a.target_service, a.priority, $2, a.created_at, hub_now(), a.expiry, \
       least(a.expiry, hub_now() + (a.too_old_at - a.created_at)), a.attempt, a.may_have_arrived, a.ordering_key, a.flow, \
       octet_length(a.content::text) + coalesce(octet_length(a.metadata_text), 0) FROM again a RETURNING target, bytes), \
     alive AS (DELETE FROM endings e USING again a WHERE e.id = ANY (ARRAY[a.id])) \
     INSERT INTO backlog AS b (target, slot, depth, bytes, dead_letters, touched_at) \
     SELECT o.target, $4::int8, count(*), sum(o.bytes), -count(*), hub_now() FROM opened o GROUP BY o.target \
     ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth, bytes = b.bytes + excluded.bytes, \
      dead_letters = b.dead_letters + excluded.dead_letters, touched_at = excluded.touched_at";
pub(in crate::postgres) const DISCARD: &str = "WITH ended AS (UPDATE messages m SET status = $2, processed_at = hub_now(), last_request = $3 \
      FROM unnest($1::uuid[]) AS u(id) WHERE m.id = ANY (ARRAY[u.id]) RETURNING m.id, m.target_service), \
     rare AS (UPDATE endings e SET status = $2, ended_at = hub_now() FROM ended a WHERE e.id = ANY (ARRAY[a.id])) \
     INSERT INTO backlog AS b (target, slot, dead_letters, touched_at) \
     SELECT a.target_service, $4::int8, -count(*), hub_now() FROM ended a GROUP BY a.target_service \
     ON CONFLICT (target, slot) DO UPDATE SET dead_letters = b.dead_letters + excluded.dead_letters, \
      touched_at = excluded.touched_at";
/// The ack is a new attempt. `$5` is its reply, `$6` its error class, and `$7` the clock offset.
pub(in crate::postgres) const ACK_DEAD_LETTER: &str = "WITH ended AS (UPDATE messages m SET status = $2, processed_at = hub_now(), \
      attempt = m.attempt + 1, dead_reason = NULL, error_message = NULL, last_request = $3 \
      FROM unnest($1::uuid[]) AS u(id) WHERE m.id = ANY (ARRAY[u.id]) RETURNING m.id, m.target_service, m.attempt), \
     noted AS (INSERT INTO attempts (id, number, node, started_at, duration_ms, outcome, response, error_class) \
      SELECT a.id, a.attempt, 0, hub_now() - $7::int8 * interval '1 millisecond', 0, 'delivered', $5::text, $6::text FROM ended a \
      ON CONFLICT (id, number) DO NOTHING), \
     alive AS (DELETE FROM endings e USING ended a WHERE e.id = ANY (ARRAY[a.id])) \
     INSERT INTO backlog AS b (target, slot, dead_letters, delivered_total, touched_at) \
     SELECT a.target_service, $4::int8, -count(*), count(*), hub_now() FROM ended a GROUP BY a.target_service \
     ON CONFLICT (target, slot) DO UPDATE SET dead_letters = b.dead_letters + excluded.dead_letters, \
      delivered_total = b.delivered_total + excluded.delivered_total, touched_at = excluded.touched_at";
