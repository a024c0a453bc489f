CREATE TABLE message_hub_migrations (
    number      bigint      PRIMARY KEY,
    name        text        NOT NULL,
    min_version text        NOT NULL,
    recorded_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE message_hub_migrations IS 'The applied schema changes, each with the oldest version that can run on it.';

-- Every node reads it at its start, and the grants of its user may be older than this table.
GRANT SELECT ON message_hub_migrations TO PUBLIC;

-- A superuser may create it, and the owner of the other tables may apply the next migration.
DO $$
BEGIN
    EXECUTE format('GRANT INSERT ON message_hub_migrations TO %s',
        (SELECT relowner::regrole FROM pg_class WHERE oid = 'messages'::regclass));
END $$;
