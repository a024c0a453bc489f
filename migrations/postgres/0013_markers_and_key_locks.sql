-- What version 0.4 adds. It is not recorded as a migration, so version 0.3 still accepts the database. Of the existing
-- tables, it reads only `held`.

-- Where a message first joined its ordering key, so that a job sends it again in that order. Ids follow the nodes' clocks, and
-- `deliveries.place` ends with the message. The trigger also numbers what nodes of version 0.3 accept.
ALTER TABLE messages ADD COLUMN first_place bigint;
CREATE SEQUENCE first_places CACHE 1;
GRANT USAGE ON SEQUENCE first_places TO PUBLIC;

CREATE FUNCTION hub_set_first_place() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.first_place := nextval('first_places');
    RETURN NEW;
END $$;
CREATE TRIGGER messages_first_place BEFORE INSERT ON messages
    FOR EACH ROW WHEN (NEW.ordering_key IS NOT NULL AND NEW.first_place IS NULL) EXECUTE FUNCTION hub_set_first_place();

-- A subscriber's copy that waits for a backfill of this topic. Such copies are released in the order of their places.
ALTER TABLE held ADD COLUMN backfill_topic text COLLATE "C", ADD COLUMN place bigint, DROP CONSTRAINT held_check,
    ADD CONSTRAINT held_check CHECK (num_nonnulls(transaction_id, check_path, backfill_topic) = 1
        AND (check_path IS NULL) = (check_at IS NULL));
CREATE INDEX held_copies ON held (backfill_topic, target, place) WHERE backfill_topic IS NOT NULL;

-- The control state remembers the newest marker. A database that lacks it has lost writes. Each row has one writer, which uses
-- each sequence number once, so no later write can bring a lost marker back. Old rows stay: backups refer to them.
CREATE TABLE markers (
    writer         uuid        PRIMARY KEY,
    sequence       bigint      NOT NULL,
    -- Until then, in the cluster's time, the database had lost nothing that the cluster does not know of.
    complete_until timestamptz NOT NULL
) WITH (fillfactor = 20);

-- The servers that markers were written to, known by the time of their start. A failover can lose the writes after the last
-- marker, so nothing from before `primary_since` is certain to be complete.
CREATE TABLE servers (
    started_at    timestamptz PRIMARY KEY,
    primary_since timestamptz NOT NULL
);

-- The ordering keys that wait for a message which is no longer open. They get no new head.
CREATE TABLE key_locks (
    id           uuid             PRIMARY KEY,
    target       text COLLATE "C" NOT NULL,
    ordering_key text COLLATE "C" NOT NULL,
    -- The attempt whose holder may still be at work after a late ack; null for a strict dead letter, which counts in `backlog`.
    attempt      integer,
    bytes        integer          NOT NULL,
    locked_at    timestamptz      NOT NULL,
    -- The end of that attempt's lease, or the dead letter's expiry.
    expires_at   timestamptz
);
CREATE INDEX key_locks_key ON key_locks (target, ordering_key);
CREATE INDEX key_locks_end ON key_locks (expires_at) WHERE expires_at IS NOT NULL;
CREATE TRIGGER key_locks_mark_delete AFTER DELETE ON key_locks FOR EACH ROW EXECUTE FUNCTION hub_mark_key();

-- Whether a message with these extras is the copy of a publication that is open, or a dead letter.
CREATE FUNCTION hub_has_unfinished_publication(extras text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT EXISTS (SELECT FROM messages p WHERE p.id = substring($1 FROM '"publication_id":"([0-9a-f-]{36})"')::uuid
        AND p.status NOT IN ('delivered', 'cancelled', 'expired', 'discarded'))
$$;

-- Rewrites one partition whose days ended before `before`, if it holds a few rows in much space. Returns its name.
-- The rewrite blocks the other sessions, so the caller sets a short statement_timeout. The count before it takes no such lock, but
-- reads the same index: until the partition is vacuumed, the timeout strikes there.
CREATE FUNCTION hub_compact_partition(before timestamptz) RETURNS text LANGUAGE plpgsql SECURITY DEFINER
SET lock_timeout = '100ms' SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    max_rows       constant bigint := 20000;
    max_live_bytes constant bigint := 32 << 20;
    min_gain_bytes constant bigint := 8 << 20;
    child          record;
    live_rows      bigint;
    live_bytes     bigint;
BEGIN
    -- In here, current_user is the function's owner.
    IF NOT has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'messages', 'INSERT') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for table messages';
    END IF;
    IF NOT pg_try_advisory_xact_lock(4854, 1) THEN
        RETURN NULL;
    END IF;

    -- In random order, so that one that always times out does not keep the others waiting.
    FOR child IN
        SELECT c.oid::regclass AS name, x.relname AS primary_key, p.payload, pg_total_relation_size(c.oid) AS bytes
        FROM (VALUES ('messages', 'pg_column_size(content) + 2 * coalesce(pg_column_size(metadata_text), 0) + coalesce(pg_column_size(extras), 0)'),
                     ('attempts', 'coalesce(pg_column_size(response), 0)')) AS p (parent, payload)
        JOIN pg_inherits i ON i.inhparent = p.parent::regclass
        JOIN pg_class c ON c.oid = i.inhrelid
        JOIN pg_index k ON k.indrelid = c.oid AND k.indisprimary
        JOIN pg_class x ON x.oid = k.indexrelid
        WHERE substring(pg_get_expr(c.relpartbound, c.oid) FROM 'TO \(''([0-9a-f-]+)''\)')::uuid <= hub_id_at(least(before, hub_now()))
        ORDER BY random()
    LOOP
        CONTINUE WHEN child.bytes < min_gain_bytes;

        -- 500 bytes stand for the other columns and the indexes.
        EXECUTE format('SELECT count(*), coalesce(sum(bytes), 0) FROM (SELECT 500 + %s AS bytes FROM %s ORDER BY id LIMIT %s) AS live',
            child.payload, child.name, max_rows + 1) INTO live_rows, live_bytes;
        CONTINUE WHEN live_rows > max_rows OR live_bytes > max_live_bytes OR child.bytes < 4 * live_bytes + min_gain_bytes;

        -- Unlike a copy into a new table, this keeps grants, and the rows that older snapshots see.
        EXECUTE format('CLUSTER %s USING %I', child.name, child.primary_key);
        RETURN child.name;
    END LOOP;
    RETURN NULL;
END $$;

DO $$
DECLARE
    writer name;
BEGIN
    -- With its owner's rights, it must find its own schema, whoever calls it.
    EXECUTE format('ALTER FUNCTION hub_compact_partition SET search_path = %I, pg_temp', current_schema());

    -- Those who may write messages need no new grant.
    FOR writer IN
        SELECT r.rolname FROM pg_class c CROSS JOIN aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
        JOIN pg_roles r ON r.oid = a.grantee WHERE c.oid = 'messages'::regclass AND a.privilege_type = 'INSERT'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE ON markers, servers TO %I', writer);
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON key_locks TO %I', writer);
    END LOOP;
END $$;
