-- One row for each part of the schema `public`, except for the daily partitions.
WITH relations AS (SELECT * FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relname !~ '_[0-9]{8}')
SELECT concat_ws(' ', 'relation', relname, relkind, reloptions, pg_get_expr(relpartbound, oid), pg_get_partkeydef(oid),
    pg_get_indexdef(oid), pg_get_viewdef(oid), obj_description(oid, 'pg_class'))
FROM relations
UNION ALL
SELECT concat_ws(' ', 'column', r.relname, a.attname, format_type(a.atttypid, a.atttypmod), a.attcollation::regcollation,
    a.attnotnull, a.attidentity, pg_get_expr(d.adbin, d.adrelid), col_description(r.oid, a.attnum))
FROM relations r JOIN pg_attribute a ON a.attrelid = r.oid AND a.attnum > 0 AND NOT a.attisdropped
LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (r.oid, a.attnum) WHERE r.relkind IN ('r', 'p', 'v')
UNION ALL
SELECT concat_ws(' ', 'constraint', r.relname, c.conname, pg_get_constraintdef(c.oid, true))
FROM relations r JOIN pg_constraint c ON c.conrelid = r.oid
UNION ALL
SELECT pg_get_triggerdef(t.oid) FROM relations r JOIN pg_trigger t ON t.tgrelid = r.oid
UNION ALL
SELECT concat_ws(' ', 'sequence', r.relname, s.seqincrement, s.seqcache) FROM relations r JOIN pg_sequence s ON s.seqrelid = r.oid
UNION ALL
SELECT concat_ws(' ', 'grant to all', r.relname, a.privilege_type) FROM relations r, aclexplode(r.relacl) a WHERE a.grantee = 0
UNION ALL
SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = 'public'::regnamespace
UNION ALL
SELECT concat_ws(' ', 'sqlx', version, description, success, checksum) FROM _sqlx_migrations
