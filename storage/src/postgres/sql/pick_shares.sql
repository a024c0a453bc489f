-- Locks the first due messages of each share of a plan, and one more: the next head of its flow. $5 and $6 are the floors.
-- With $7, it says whether each may wait in a consumer.
-- The conditions on `flow` and the year repeat those of `deliveries_flow`, so that the planner has no other index to choose.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now)
-- Rounding a due time up would put its floor above the row.
SELECT s.ordinal, p.id, p.bytes, p.may_wait, hub_millis(date_trunc('milliseconds', p.due)) AS due
FROM unnest($1::text[], $2::int2[], $3::int8[], $4::int8[], $5::int8[], $6::uuid[])
    WITH ORDINALITY AS s(target, priority, flow, wanted, floor_due, floor_id, ordinal)
CROSS JOIN moment m CROSS JOIN LATERAL (
    SELECT d.id, d.bytes, d.due, $7::bool AND {may_wait} AS may_wait FROM deliveries d
    WHERE d.target = s.target AND d.priority = s.priority AND d.flow = s.flow
        AND d.owner IS NULL AND d.flow >= 0 AND d.due < '9999-01-01 00:00+00' AND d.due <= m.now
        AND (d.due, d.id) >= (coalesce(hub_time(s.floor_due), '-infinity'), s.floor_id)
        AND (d.expires_at IS NULL OR d.expires_at > m.now)
    ORDER BY d.due, d.id LIMIT s.wanted + 1
    FOR UPDATE SKIP LOCKED
) AS p
ORDER BY s.ordinal, p.due, p.id
