-- The first due message of each priority and flow of the target $1. Jumps from one flow to the next in `deliveries_flow`.
-- $2 are the floors.
WITH RECURSIVE heads (priority, flow, due, id) AS (
    -- A priority without a due message may have a million scheduled ones.
    SELECT level.priority, -1::int8, NULL::timestamptz, NULL::uuid FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
        SELECT FROM deliveries d
        WHERE d.target = $1 AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= (SELECT hub_now())
            AND {above_floor}
        ORDER BY d.due DESC LIMIT 1
    ) AS any_due
    UNION ALL
    SELECT level.priority, n.flow, n.due, n.id FROM heads level CROSS JOIN LATERAL (
        SELECT d.flow, d.due, d.id FROM deliveries d
        WHERE d.target = $1 AND d.priority = level.priority AND d.flow > level.flow
            AND d.owner IS NULL AND d.flow >= 0 AND d.due < '9999-01-01 00:00+00' AND d.due <= (SELECT hub_now())
            AND {above_floor}
        ORDER BY d.flow, d.due, d.id LIMIT 1
    ) AS n
)
-- Rounding a due time up would put its floor above the row.
SELECT h.priority::int2, h.flow, hub_millis(date_trunc('milliseconds', h.due)) AS due, h.id FROM heads h WHERE h.id IS NOT NULL
