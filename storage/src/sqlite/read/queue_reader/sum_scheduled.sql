-- Adds up the messages of target ?1 that are scheduled for after the time ?2. Those behind the head of an ordering key are due
-- at ?3, and do not count. Returns no row if it has to read ?4 rows or more.
SELECT count(*) FILTER (WHERE status = 'pending') AS count, coalesce(sum(bytes) FILTER (WHERE status = 'pending'), 0) AS bytes
FROM (
    SELECT d.status, d.bytes FROM deliveries d INDEXED BY deliveries_due
    WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL AND d.due > ?2 AND d.due < ?3
    LIMIT +?4
)
HAVING count(*) < ?4
