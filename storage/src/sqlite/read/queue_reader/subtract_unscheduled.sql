-- Subtracts from the counters of target ?1 all open messages that are not scheduled for after the time ?2. Those behind the head
-- of an ordering key are due at ?3. Returns no row if it has to read ?4 rows or more.
SELECT max(b.depth - o.count, 0) AS count, max(b.bytes - o.bytes, 0) AS bytes
FROM backlog b CROSS JOIN (
    SELECT count(*) AS count, coalesce(sum(bytes), 0) AS bytes FROM (
        -- Due.
        SELECT d.bytes FROM deliveries d INDEXED BY deliveries_due
        WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL AND d.due <= ?2
        UNION ALL
        -- Behind the head of an ordering key.
        SELECT d.bytes FROM deliveries d INDEXED BY deliveries_due
        WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL AND d.due = ?3
        UNION ALL
        -- Waiting for a retry.
        SELECT d.bytes FROM deliveries d INDEXED BY deliveries_retry
        WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.status = 'retrying' AND d.due > ?2 AND d.due < ?3
        UNION ALL
        -- In flight.
        SELECT d.bytes FROM deliveries d INDEXED BY deliveries_lease WHERE d.owner IS NOT NULL AND d.target = ?1
        LIMIT +?4
    )
) o
WHERE b.target = ?1 AND o.count < ?4
