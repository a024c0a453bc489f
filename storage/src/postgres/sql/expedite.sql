-- Makes messages of a target due now if they wait for a later retry. If the target itself asked for the wait (error class $3
-- or $6), does so only if $2 is true. Each gets one retry back, so that the early attempt uses none.
-- With $5, takes only those whose last attempt got a nack, and that have had fewer than $5 attempts without using a retry.
WITH moment AS MATERIALIZED (SELECT hub_now() AS now),
picked AS MATERIALIZED (
    SELECT x.id FROM moment m CROSS JOIN generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (
        SELECT d.id FROM deliveries d
        WHERE d.target = $1 AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND d.due > m.now
            AND d.due < '9999-01-01' AND d.status = 'retrying'
            AND ($2 OR NOT EXISTS (SELECT FROM attempts a WHERE a.id = ANY (ARRAY[d.id]) AND a.number = ANY (ARRAY[d.attempt])
                AND a.error_class IN ($3::text, $6::text)))
            AND ($5::integer IS NULL OR (d.attempt - d.retry_count < $5 AND EXISTS (
                SELECT FROM attempts a WHERE a.id = ANY (ARRAY[d.id]) AND a.number = ANY (ARRAY[d.attempt]) AND a.outcome = 'failed')))
        ORDER BY d.due, d.id LIMIT $4
        FOR UPDATE SKIP LOCKED
    ) AS x
    LIMIT $4
)
UPDATE deliveries d SET due = m.now, retry_count = greatest(d.retry_count - 1, 0)
FROM picked p CROSS JOIN moment m WHERE d.id = ANY (ARRAY[p.id])
RETURNING d.id
