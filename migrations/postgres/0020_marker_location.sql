-- Tells a database from its copies. A dump, a database made from a template, and a promoted standby each have another location. It is
-- null on a server that does not show its write-ahead log.
CREATE FUNCTION hub_location() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    -- The name of a WAL file begins with the timeline.
    RETURN (SELECT concat_ws('/', s.system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8), d.oid, to_regclass('markers')::oid)
            FROM pg_control_system() s, pg_database d WHERE d.datname = current_database());
EXCEPTION WHEN OTHERS THEN
    -- Hosted servers refuse with different codes, and markers must be written there, too.
    RETURN NULL;
END $$;

-- Where the marker was written. In two steps, so that the existing rows get none.
ALTER TABLE markers ADD COLUMN location text;
ALTER TABLE markers ALTER COLUMN location SET DEFAULT hub_location();
