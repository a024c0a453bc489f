-- The first message of each priority and flow of target ?1 that is due at the time ?2. Jumps from one flow to the next in the index.
WITH RECURSIVE heads (priority, flow) AS (
    -- A priority without a due message may have a million scheduled ones.
    SELECT p.column1, -1 FROM (VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)) p
    WHERE EXISTS (
        SELECT 1 FROM deliveries d INDEXED BY deliveries_due
        WHERE d.target = ?1 AND d.priority = p.column1 AND d.owner IS NULL AND d.due <= ?2
    )
    UNION ALL
    SELECT h.priority, (
        SELECT d.flow FROM deliveries d INDEXED BY deliveries_flow
        WHERE d.target = ?1 AND d.priority = h.priority AND d.flow > h.flow AND d.owner IS NULL AND d.due <= ?2
        ORDER BY d.flow LIMIT 1
    )
    FROM heads h WHERE h.flow IS NOT NULL
)
SELECT h.priority, h.flow, m.due, m.id
FROM heads h CROSS JOIN deliveries m ON m.id = (
    SELECT d.id FROM deliveries d INDEXED BY deliveries_flow
    WHERE d.target = ?1 AND d.priority = h.priority AND d.flow = h.flow AND d.owner IS NULL
    ORDER BY d.due, d.id LIMIT 1
)
