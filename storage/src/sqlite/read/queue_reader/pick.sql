-- Picks one in ?4 of the waiting messages of target ?1, and at most ?5. ?2 is the current time, and ?3 the due time of messages
-- behind the head of an ordering key. Reads only the index for the messages that it does not pick.
WITH picked AS MATERIALIZED (
    -- Due.
    SELECT d.id FROM deliveries d INDEXED BY deliveries_due
    WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL AND d.due <= ?2
        AND random() % ?4 = 0
    UNION ALL
    -- Behind the head of an ordering key.
    SELECT d.id FROM deliveries d INDEXED BY deliveries_due
    WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL AND d.due = ?3
        AND random() % ?4 = 0
    UNION ALL
    -- Waiting for a retry.
    SELECT d.id FROM deliveries d INDEXED BY deliveries_retry
    WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.status = 'retrying' AND d.due > ?2 AND d.due < ?3
        AND random() % ?4 = 0
    LIMIT +?5
)
SELECT m.sender_service, m.extras, coalesce(m.deliver_at > m.created_at, 0) AS is_delayed
FROM picked p CROSS JOIN deliveries d ON d.id = p.id CROSS JOIN messages m ON m.seq = d.seq
