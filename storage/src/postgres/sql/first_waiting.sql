-- The first waiting row in each queue of the targets $1, from the floors $2 on, if it has been due for more than $3 milliseconds.
-- Always returns that time, as `until`.
WITH moment AS MATERIALIZED (SELECT hub_now() - $3::int8 * interval '1 millisecond' AS until),
firsts AS MATERIALIZED (
    SELECT f.* FROM unnest($1::text[]) AS w(target) CROSS JOIN moment m CROSS JOIN generate_series(0, 9) AS level(priority)
    CROSS JOIN LATERAL (
        SELECT d.id, d.target, d.priority, d.flow, d.due FROM deliveries d
        WHERE d.target = w.target AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due < m.until
            AND {above_floor}
        ORDER BY d.due, d.id LIMIT 1
    ) AS f
)
-- Rounding a due time up would put its floor above the row.
SELECT hub_millis(m.until) AS until, f.id, f.target, f.priority, f.flow, hub_millis(date_trunc('milliseconds', f.due)) AS due
FROM moment m LEFT JOIN firsts f ON true
