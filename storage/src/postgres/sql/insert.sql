-- Writes everything for accepted messages in one statement: keys, messages, open rows, counters. Returns the ids that were
-- new. $1 is this node, and $2 the shard of the counters. For the names in braces, see `tables`.
-- All times are given in the cluster's time. The database decides when a message is due and when it ends, so it stores these
-- times by its own clock, which is `clock_offset` ahead. $3 is the true date, and $4 how far the cluster's time is ahead of it, in
-- milliseconds. The database's clock counts as right if it is less than a second off.
-- A message with a `dead_reason` is stored as a dead letter.
WITH moment AS MATERIALIZED (
    SELECT n.now, (CASE WHEN abs(hub_millis(n.now) - $3::int8) < 1000 THEN 0 ELSE hub_millis(n.now) - $3::int8 END - $4::int8)
        * interval '1 millisecond' AS clock_offset
    FROM (SELECT hub_now() AS now) AS n
),
input AS MATERIALIZED (
    SELECT u.caller, u.key, u.fingerprint, u.lease, u.publish,
           u.risky_metadata, u.dead_reason, u.dead_error, u.ordinal, {message_values}, {hold_values},
           num_nonnulls(u.transaction_id, u.check_path, u.backfill_topic) > 0 AS held,
           num_nonnulls(u.transaction_id, u.check_path, u.backfill_topic, u.dead_reason) = 0 AS open,
           octet_length(u.content) + coalesce(octet_length(u.metadata_text), 0) AS bytes
    FROM unnest($5::text[], $6::text[], $7::bytea[], $8::int8[], $9::int8[], $10::bool[], $11::text[], $12::text[],
                {message_arrays}, {hold_arrays}) WITH ORDINALITY
         AS u(caller, key, fingerprint, lease, publish, risky_metadata, dead_reason, dead_error, {message_columns},
              {hold_columns}, ordinal)
),
-- Sorted by key, so that two statements never deadlock.
keyed AS (
    INSERT INTO idempotency AS k (caller, key, fingerprint, message, accepted_at, stored_at)
    SELECT i.caller, i.key, i.fingerprint, i.id, i.created_at, m.now FROM input i CROSS JOIN moment m
    WHERE i.key IS NOT NULL ORDER BY i.caller, i.key
    ON CONFLICT (caller, key) DO UPDATE SET fingerprint = excluded.fingerprint, message = excluded.message,
        accepted_at = excluded.accepted_at, stored_at = excluded.stored_at
        WHERE k.stored_at <= excluded.stored_at - interval '24 hours'
    RETURNING message
),
fresh AS MATERIALIZED (
    SELECT i.* FROM input i WHERE i.key IS NULL OR i.id IN (SELECT message FROM keyed)
),
stored AS (
    INSERT INTO messages ({message_columns}, metadata, status, processed_at, dead_reason, error_message)
    SELECT {message_columns}, CASE WHEN f.risky_metadata THEN hub_jsonb(f.metadata_text) ELSE f.metadata_text::jsonb END,
        CASE WHEN f.held THEN 'held' WHEN f.open THEN 'pending' ELSE 'dead_letter' END,
        CASE WHEN f.dead_reason IS NOT NULL THEN m.now END, f.dead_reason, f.dead_error
    FROM fresh f CROSS JOIN moment m ORDER BY f.ordinal
    ON CONFLICT (id) DO NOTHING
    RETURNING id, target_service, status, processed_at
),
rare AS (
    INSERT INTO endings (id, target, status, ended_at)
    SELECT s.id, s.target_service, s.status, s.processed_at FROM stored s WHERE s.processed_at IS NOT NULL
),
opened AS (
    INSERT INTO deliveries (id, target, priority, status, created_at, due, expires_at, ends_at, attempt, owner,
        claimed_at, lease_end, publish_after, bytes, ordering_key, flow)
    SELECT f.id, f.target_service, f.priority, CASE WHEN f.lease IS NULL THEN 'pending' ELSE 'delivering' END, f.created_at,
        coalesce(f.deliver_at + m.clock_offset, m.now), f.expires_at + m.clock_offset,
        least(f.expires_at, f.too_old_at) + m.clock_offset,
        CASE WHEN f.lease IS NULL THEN 0 ELSE 1 END, CASE WHEN f.lease IS NOT NULL THEN $1::int8 END,
        CASE WHEN f.lease IS NOT NULL THEN m.now END, m.now + f.lease * interval '1 millisecond',
        m.now + f.publish * interval '1 millisecond', f.bytes, f.ordering_key, f.flow
    FROM fresh f CROSS JOIN moment m
    -- Not a join, which would compare each row with every other.
    WHERE (f.id IN (SELECT s.id FROM stored s)) IS TRUE AND f.open
    -- Messages join their ordering keys in this order.
    ORDER BY f.ordinal
),
-- Held messages do not count towards a backlog. Hubs compare `check_at` with the cluster's time.
held_back AS (
    INSERT INTO held (id, sender, target, priority, created_at, deliver_at, expires_at, age, bytes, ordering_key, place,
        {hold_columns})
    SELECT f.id, f.sender_service, f.target_service, f.priority, f.created_at, f.deliver_at + m.clock_offset, f.expires_at + m.clock_offset,
        f.too_old_at - f.created_at, f.bytes, f.ordering_key,
        CASE WHEN f.backfill_topic IS NOT NULL THEN nextval('first_places') END, {hold_columns}
    FROM fresh f CROSS JOIN moment m WHERE (f.id IN (SELECT s.id FROM stored s)) IS TRUE AND f.held
),
counted AS (
    INSERT INTO backlog AS b (target, slot, depth, bytes, in_flight, accepted_total, dead_letters, touched_at)
    SELECT f.target_service, $2::int8, count(*) FILTER (WHERE f.open), coalesce(sum(f.bytes) FILTER (WHERE f.open), 0),
        count(f.lease), count(*), count(f.dead_reason), max(m.now)
    FROM fresh f CROSS JOIN moment m
    WHERE (f.id IN (SELECT s.id FROM stored s)) IS TRUE
    GROUP BY f.target_service
    ON CONFLICT (target, slot) DO UPDATE SET depth = b.depth + excluded.depth,
        bytes = b.bytes + excluded.bytes, in_flight = b.in_flight + excluded.in_flight, accepted_total = b.accepted_total + excluded.accepted_total,
        dead_letters = b.dead_letters + excluded.dead_letters, touched_at = excluded.touched_at
)
SELECT s.id FROM stored s
