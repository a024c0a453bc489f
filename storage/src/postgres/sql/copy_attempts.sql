-- Attempts copied from another store. If two have the same number, the first is kept. For the names in braces, see `tables`.
INSERT INTO attempts (id, number, {attempt_columns})
SELECT u.id, u.number, {attempt_values}
FROM unnest($1::uuid[], $2::int4[], {attempt_arrays}) AS u(id, number, {attempt_columns})
ON CONFLICT (id, number) DO NOTHING
