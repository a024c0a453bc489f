-- The delivery state of copied messages that are open: no node has claimed them, and no broker has them.
INSERT INTO deliveries (id, target, priority, status, created_at, due, expires_at, ends_at, attempt, retry_count,
    may_have_arrived, error_message, bytes, ordering_key, place, own_due, flow)
SELECT u.id, u.target, u.priority, u.status, hub_time(u.created), hub_time(u.due), hub_time(u.expires), hub_time(u.ends),
    u.attempt, u.retry_count, u.may_have_arrived, u.error, u.bytes, u.ordering_key, u.place, hub_time(u.own_due),
    (SELECT m.flow FROM messages m WHERE m.id = ANY (ARRAY[u.id]))
FROM unnest($1::uuid[], $2::text[], $3::int2[], $4::text[], $5::int8[], $6::int8[], $7::int8[], $8::int8[], $9::int4[],
            $10::int4[], $11::bool[], $12::text[], $13::int4[], $14::text[], $15::int8[], $16::int8[])
     AS u(id, target, priority, status, created, due, expires, ends, attempt, retry_count, may_have_arrived, error, bytes,
          ordering_key, place, own_due)
