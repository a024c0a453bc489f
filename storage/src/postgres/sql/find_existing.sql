-- Looks up these messages by their ids and by their callers' keys.
-- A commit becomes visible without its standby if the server restarts while it waits. The row locks write to the WAL, so this
-- commit waits until the standby has what it found.
SELECT false AS by_key, m.id AS requested_id, m.id, hub_millis(m.created_at) AS created_at, NULL::bytea AS fingerprint,
    d.owner, d.attempt
FROM unnest($1::uuid[]) AS u(id)
    CROSS JOIN LATERAL (SELECT m.id, m.created_at FROM messages m WHERE m.id = ANY (ARRAY[u.id]) FOR KEY SHARE) AS m
    LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id])
UNION ALL
SELECT true, u.id, k.message, hub_millis(k.accepted_at), k.fingerprint, NULL, NULL
FROM unnest($1::uuid[], $2::text[], $3::text[]) AS u(id, caller, key)
CROSS JOIN LATERAL (SELECT k.* FROM idempotency k WHERE k.caller = ANY (ARRAY[u.caller]) AND k.key = ANY (ARRAY[u.key]) FOR KEY SHARE) AS k
WHERE k.stored_at > hub_now() - interval '24 hours'
