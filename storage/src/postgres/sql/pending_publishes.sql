-- The targets with overdue messages: how many messages should be in the broker, and how many of them are overdue. Counts
-- nothing if none is overdue.
SELECT d.target, count(*) AS total, count(*) FILTER (WHERE d.publish_after <= hub_now()) AS overdue
FROM deliveries d
WHERE d.owner IS NULL AND d.publish_after > '-infinity' AND (d.expires_at IS NULL OR d.expires_at > hub_now())
    AND EXISTS (
        SELECT 1 FROM deliveries o
        WHERE o.owner IS NULL AND o.publish_after > '-infinity' AND o.publish_after <= hub_now()
    )
GROUP BY d.target
HAVING count(*) FILTER (WHERE d.publish_after <= hub_now()) > 0
