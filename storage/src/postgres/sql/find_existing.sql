-- Looks up these messages by their ids and by their callers' keys.
SELECT false AS by_key, m.id AS requested_id, m.id, hub_millis(m.created_at) AS created_at, NULL::bytea AS fingerprint,
    d.owner, d.attempt
FROM unnest($1::uuid[]) AS u(id) JOIN messages m ON m.id = ANY (ARRAY[u.id])
    LEFT JOIN deliveries d ON d.id = ANY (ARRAY[m.id])
UNION ALL
SELECT true, u.id, k.message, hub_millis(k.accepted_at), k.fingerprint, NULL, NULL
FROM unnest($1::uuid[], $2::text[], $3::text[]) AS u(id, caller, key)
JOIN idempotency k ON k.caller = ANY (ARRAY[u.caller]) AND k.key = ANY (ARRAY[u.key])
WHERE k.stored_at > hub_now() - interval '24 hours'
