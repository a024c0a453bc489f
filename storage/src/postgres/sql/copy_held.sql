-- The state of copied messages that are held. For the names in braces, see `tables`.
INSERT INTO held (id, sender, target, priority, created_at, deliver_at, expires_at, age, bytes, ordering_key, place, {hold_columns})
SELECT u.id, u.sender, u.target, u.priority, hub_time(u.created), hub_time(u.deliver), hub_time(u.expires),
    hub_time(u.too_old) - hub_time(u.created), u.bytes, u.ordering_key,
    (SELECT m.first_place FROM messages m WHERE m.id = ANY (ARRAY[u.id]) AND u.backfill_topic IS NOT NULL), {hold_values}
FROM unnest($1::uuid[], $2::text[], $3::text[], $4::int2[], $5::int8[], $6::int8[], $7::int8[], $8::int8[], $9::int4[],
            $10::text[], {hold_arrays})
     AS u(id, sender, target, priority, created, deliver, expires, too_old, bytes, ordering_key, {hold_columns})
