-- Counts the waiting messages of each flow of target ?1, without those that are scheduled for after the time ?2. Those behind the
-- head of an ordering key are due at ?3. A flow can have several rows.
SELECT d.flow, count(*) AS count FROM deliveries d INDEXED BY deliveries_flow
WHERE d.target = ?1 AND d.owner IS NULL AND (d.due <= ?2 OR d.due = ?3)
GROUP BY d.priority, d.flow
UNION ALL
-- Waiting for a retry.
SELECT d.flow, count(*) FROM deliveries d INDEXED BY deliveries_retry
WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.status = 'retrying' AND d.due > ?2 AND d.due < ?3
GROUP BY d.flow
