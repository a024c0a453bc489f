-- Ends attempts after which the message waits again, each only while its claim is valid. `wait` is in milliseconds from now; null
-- leaves the due time as it was. Without an attempt to record, `started_at` is the time of the claim, if that is known: a claim that
-- was rolled back has the same number as the next one.
-- A snooze replaces the earlier one of its message. After the message's end, it lasts until a sweep has surely run.
-- $1 is the shard of the counters. For the names in braces, see `tables`.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
input AS MATERIALIZED (
    SELECT * FROM unnest($2::uuid[], $3::int4[], $4::int8[], $5::text[], $6::bool[], $7::bool[], $8::int8[], $9::int4[],
        {attempt_arrays})
        AS u(id, attempt, owner, error, unanswered, has_attempt, wait, counted, {attempt_columns})
),
waits AS (
    UPDATE deliveries d SET
        status = CASE WHEN i.wait IS NOT NULL OR d.retry_count > 0 THEN 'retrying' ELSE 'pending' END,
        due = CASE WHEN i.wait IS NULL THEN d.due
            WHEN i.error_class = '{snoozed}' AND d.ends_at <= n.now
                THEN n.now + greatest(i.wait, {overdue_delay_ms}) * interval '1 millisecond'
            ELSE n.now + i.wait * interval '1 millisecond' END,
        retry_count = d.retry_count + i.counted, may_have_arrived = d.may_have_arrived OR i.unanswered,
        error_message = CASE WHEN i.wait IS NULL THEN d.error_message ELSE i.error END,
        owner = NULL, claimed_at = NULL, lease_end = NULL, publish_after = NULL
    FROM input i CROSS JOIN moment n WHERE d.id = ANY (ARRAY[i.id]) AND d.owner = i.owner AND d.attempt = i.attempt
        AND (i.has_attempt OR i.started_at IS NULL OR hub_millis(d.claimed_at) = i.started_at)
    RETURNING d.id, d.target, d.priority, d.flow, d.due, d.due <= n.now AS is_due, i.attempt, i.has_attempt, {attempt_inputs}
),
noted AS (
    INSERT INTO attempts (id, number, {attempt_columns})
    SELECT r.id, r.attempt, {attempt_values}
    FROM waits r WHERE r.has_attempt
    ON CONFLICT (id, number) DO NOTHING
),
replaced AS (
    DELETE FROM attempts a USING waits r
    WHERE r.error_class = '{snoozed}' AND a.id = ANY (ARRAY[r.id]) AND a.number < r.attempt AND a.error_class = '{snoozed}'
),
counted AS (
    INSERT INTO backlog AS b (target, slot, in_flight, touched_at)
    SELECT w.target, $1::int8, -count(*), max(n.now) FROM waits w CROSS JOIN moment n GROUP BY w.target
    ON CONFLICT (target, slot) DO UPDATE SET in_flight = b.in_flight + excluded.in_flight,
        touched_at = excluded.touched_at
)
SELECT w.id, w.attempt AS number, w.target, w.priority, w.flow, hub_millis(w.due) AS due, w.is_due FROM waits w
