-- Describes what holds back vacuum the most; see `VACUUM_LAG`. Every user may read these columns.
SELECT h.holder FROM (
    SELECT format('session %s of "%s"', a.pid, a.usename) || coalesce(' (' || nullif(a.application_name, '') || ')', '') AS holder,
        greatest(age(a.backend_xid), age(a.backend_xmin)) AS age
    FROM pg_stat_activity a
    WHERE (a.datid IS NULL OR a.datname = current_database()) AND a.pid <> pg_backend_pid()
        AND a.pid NOT IN (SELECT v.pid FROM pg_stat_progress_vacuum v)
    UNION ALL
    SELECT format('the replication slot "%s"', s.slot_name), age(s.xmin) FROM pg_replication_slots s
    UNION ALL
    SELECT format('the prepared transaction "%s"', p.gid), age(p.transaction) FROM pg_prepared_xacts p
    WHERE p.database = current_database()
) AS h
WHERE h.age IS NOT NULL ORDER BY h.age DESC LIMIT 1
