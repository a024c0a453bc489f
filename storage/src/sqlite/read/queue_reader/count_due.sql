-- Counts the messages of target ?1 that are in flight, or due at the time ?2.
SELECT b.in_flight + (
    SELECT count(*) FROM deliveries d INDEXED BY deliveries_due
    WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL AND d.due <= ?2
) AS count
FROM backlog b WHERE b.target = ?1
