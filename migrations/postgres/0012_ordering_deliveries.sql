-- Order per key. Of the open messages of a key, one is the head, and the others are behind it. A row that is behind is due in the
-- year 9999, so no claim finds it, and `own_due` keeps the time that it would have had. `promote.sql` makes heads.
ALTER TABLE deliveries ADD COLUMN ordering_key text COLLATE "C", ADD COLUMN place bigint, ADD COLUMN own_due timestamptz;
CREATE UNIQUE INDEX deliveries_head ON deliveries (target, ordering_key) WHERE ordering_key IS NOT NULL AND own_due IS NULL;
CREATE INDEX deliveries_behind ON deliveries (target, ordering_key, place) WHERE own_due IS NOT NULL;

-- With a larger cache, a later message could get a lower place in another session. A grant on all tables covers no sequence.
CREATE SEQUENCE key_places CACHE 1;
GRANT USAGE ON SEQUENCE key_places TO PUBLIC;

-- The keys that have gained or lost a row, and may lack a head. A mark is committed with its write, so a crash loses none.
CREATE TABLE key_marks (
    id           bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    target       text COLLATE "C" NOT NULL,
    ordering_key text COLLATE "C" NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);

-- Whoever writes `deliveries` writes marks, too.
DO $$
DECLARE
    writer regrole;
BEGIN
    FOR writer IN
        SELECT a.grantee FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'deliveries'::regclass AND a.privilege_type = 'INSERT' AND a.grantee <> 0
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON key_marks TO %s', writer);
    END LOOP;
END $$;

CREATE FUNCTION hub_put_behind() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.place := nextval('key_places');
    NEW.own_due := NEW.due;
    NEW.due := '9999-12-30 22:00+00';
    NEW.publish_after := NULL;
    RETURN NEW;
END $$;

CREATE FUNCTION hub_mark_key() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO key_marks (target, ordering_key) VALUES (coalesce(NEW.target, OLD.target), coalesce(NEW.ordering_key, OLD.ordering_key));
    RETURN NULL;
END $$;

-- The rows of `store copy` bring their places.
CREATE TRIGGER deliveries_put_behind BEFORE INSERT ON deliveries
    FOR EACH ROW WHEN (NEW.ordering_key IS NOT NULL AND NEW.place IS NULL) EXECUTE FUNCTION hub_put_behind();
CREATE TRIGGER deliveries_mark_insert AFTER INSERT ON deliveries
    FOR EACH ROW WHEN (NEW.ordering_key IS NOT NULL) EXECUTE FUNCTION hub_mark_key();
CREATE TRIGGER deliveries_mark_delete AFTER DELETE ON deliveries
    FOR EACH ROW WHEN (OLD.ordering_key IS NOT NULL) EXECUTE FUNCTION hub_mark_key();
