-- Messages copied as is from another store. For the names in braces, see `tables`.
INSERT INTO messages (status, processed_at, retry_count, attempt, may_have_arrived, error_message, dead_reason, last_request,
    metadata, first_place, {message_columns})
SELECT u.status, hub_time(u.processed_at), u.retry_count, u.attempt, u.may_have_arrived, u.error_message, u.dead_reason,
    u.last_request, CASE WHEN u.risky_metadata THEN hub_jsonb(u.metadata_text) ELSE u.metadata_text::jsonb END,
    u.first_place, {message_values}
FROM unnest($1::text[], $2::int8[], $3::int4[], $4::int4[], $5::bool[], $6::text[], $7::text[], $8::uuid[], $9::bool[],
            $10::int8[], {message_arrays})
     AS u(status, processed_at, retry_count, attempt, may_have_arrived, error_message, dead_reason, last_request, risky_metadata,
          first_place, {message_columns})
