-- The copy of the control state, from which `backup restore --from-database` brings a cluster back. The records are encrypted.

-- One row. Each write replaces it by one with the next sequence number: behind an old snapshot, an update in place would have to
-- pass all earlier versions.
CREATE TABLE control_copy (
    sequence     bigint      PRIMARY KEY,
    cluster      uuid        NOT NULL,
    generation   bigint      NOT NULL,
    term         bigint      NOT NULL,
    revision     bigint      NOT NULL,
    -- Whether the state has open sagas or transactions.
    open_work    boolean     NOT NULL,
    record_count bigint      NOT NULL,
    root_id      uuid        NOT NULL,
    root         bytea       NOT NULL,
    written_at   timestamptz NOT NULL
);

-- A service, a saga, and so on. The id is a keyed hash of the content, so a row is never updated.
CREATE TABLE control_records (
    id    uuid  PRIMARY KEY,
    bytes bytea NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.05);

-- Ciphertext does not compress.
ALTER TABLE control_copy ALTER COLUMN root SET STORAGE EXTERNAL;
ALTER TABLE control_records ALTER COLUMN bytes SET STORAGE EXTERNAL;

-- The clusters whose copy another one has replaced. Their nodes stop when they find themselves here.
CREATE TABLE replaced_clusters (
    cluster     uuid        PRIMARY KEY,
    replaced_at timestamptz NOT NULL
);

DO $$
DECLARE
    writer name;
BEGIN
    -- Those who may write messages need no new grant.
    FOR writer IN
        SELECT r.rolname FROM pg_class c CROSS JOIN aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
        JOIN pg_roles r ON r.oid = a.grantee WHERE c.oid = 'messages'::regclass AND a.privilege_type = 'INSERT'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON control_copy, control_records, replaced_clusters TO %I', writer);
    END LOOP;
END $$;
