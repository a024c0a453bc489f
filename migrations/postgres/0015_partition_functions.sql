-- The functions that create and drop partitions run with their owner's rights, so a hub's user only needs to read and write rows.
-- Every role may call them, because the documented grants name no function. So they check the caller's rights themselves.
-- Version 0.5 replaces a body that differs from its own, even in a space.

CREATE OR REPLACE FUNCTION hub_make_partitions(first timestamptz, last timestamptz) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER AS $$
-- Creates the missing partitions for the days from `first` to `last` (UTC). Attaching them blocks neither readers nor writers. A
-- statement may lock every partition, and the server has room for a limited number of locks. So the more partitions there are,
-- the more days a new one holds: a year takes up to 35 partitions, ten years 50.
DECLARE
    midnight timestamp := date_trunc('day', first AT TIME ZONE 'UTC');
    parent   text;
    child    text;
    start    text COLLATE "C";
    bound    text COLLATE "C";
    next     text COLLATE "C";
    there    integer;
    covered  boolean;
    mine     boolean;
    made     integer := 0;
BEGIN
    -- In here, current_user is the function's owner.
    IF NOT has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'messages', 'INSERT') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for table messages';
    END IF;
    WHILE midnight <= last AT TIME ZONE 'UTC' LOOP
        start := hub_id_at(midnight AT TIME ZONE 'UTC')::text;
        mine := false;
        LOOP
            -- A query, because a lookup by name would still see the tables as they were before the advisory lock.
            SELECT count(*), coalesce(bool_or(b.low <= start AND b.high > start), false), min(b.low) FILTER (WHERE b.low > start)
            INTO there, covered, next
            FROM (SELECT substring(p.bounds FROM 'FROM \(''([0-9a-f-]+)''\)') COLLATE "C" AS low,
                         substring(p.bounds FROM 'TO \(''([0-9a-f-]+)''\)') COLLATE "C" AS high
                  FROM (SELECT pg_get_expr(c.relpartbound, c.oid) AS bounds
                        FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid
                        WHERE i.inhparent = 'messages'::regclass) p) b;
            EXIT WHEN covered OR mine;
            -- All hubs take the same lock: one of them creates the partitions, and the others then find them.
            PERFORM pg_advisory_xact_lock(4854, 1);
            mine := true;
        END LOOP;
        IF NOT covered THEN
            bound := hub_id_at((midnight + (2 ^ least(greatest((there - 14) / 3, 0), 8)) * interval '1 day') AT TIME ZONE 'UTC')::text;
            bound := least(bound, next);
            FOREACH parent IN ARRAY ARRAY['messages', 'attempts'] LOOP
                child := parent || '_' || to_char(midnight, 'YYYYMMDD');
                EXECUTE format('CREATE TABLE %I (LIKE %I INCLUDING ALL)', child, parent);
                IF parent = 'messages' THEN
                    EXECUTE format('ALTER TABLE %I SET (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.05)', child);
                    -- Once a vacuum has found a table empty, all its indexes cost the same to the planner, and it takes the newest.
                    -- With any other than the primary key, each lookup by id would read that whole index.
                    EXECUTE format('ALTER TABLE %I DROP CONSTRAINT %I, ADD PRIMARY KEY (id)', child, child || '_pkey');
                END IF;
                EXECUTE format('ALTER TABLE %I ATTACH PARTITION %I FOR VALUES FROM (%L) TO (%L)', parent, child, start, bound);
                made := made + 1;
            END LOOP;
        END IF;
        midnight := midnight + interval '1 day';
    END LOOP;
    RETURN made;
END 
$$;

CREATE OR REPLACE FUNCTION hub_drop_partitions(before timestamptz) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER AS $$
-- Drops the empty partitions whose days ended before `before`, and returns how many. Does not wait for other sessions: a
-- partition that is in use stays until a later call.
DECLARE
    child   regclass;
    empty   regclass[] := '{}';
    suffix  text;
    holds   boolean;
    dropped integer := 0;
BEGIN
    -- In here, current_user is the function's owner.
    IF NOT has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'messages', 'INSERT') THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for table messages';
    END IF;
    IF NOT pg_try_advisory_xact_lock(4854, 1) THEN
        RETURN 0;
    END IF;
    -- This takes long if many rows were just deleted, so it comes before the locks, which block all other sessions.
    FOR child IN
        SELECT c.oid FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid
        WHERE i.inhparent = 'messages'::regclass AND c.relname ~ '_[0-9]{8}$'
            AND substring(pg_get_expr(c.relpartbound, c.oid) FROM 'TO \(''([0-9a-f-]+)''\)')::uuid
                <= hub_id_at(date_trunc('day', before AT TIME ZONE 'UTC') AT TIME ZONE 'UTC')
        ORDER BY c.relname
    LOOP
        EXECUTE format('SELECT EXISTS (SELECT 1 FROM %s)', child) INTO holds;
        IF NOT holds THEN
            empty := empty || child;
        END IF;
    END LOOP;
    FOREACH child IN ARRAY empty LOOP
        suffix := substring(child::text FROM '[0-9]{8}$');
        BEGIN
            -- Dropping the partition locks this table too. All other statements lock it first.
            LOCK TABLE ONLY messages IN ACCESS EXCLUSIVE MODE;
            EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', child);
            EXECUTE format('SELECT EXISTS (SELECT 1 FROM %s)', child) INTO holds;
            CONTINUE WHEN holds;
            EXECUTE format('DROP TABLE %s', child);
            EXECUTE format('DROP TABLE IF EXISTS %I', 'attempts_' || suffix);
            dropped := dropped + 1;
        EXCEPTION WHEN lock_not_available THEN
            EXIT;
        END;
    END LOOP;
    RETURN dropped;
END 
$$;

-- With their owner's rights, they must find their own schema, whoever calls them.
DO $$
BEGIN
    EXECUTE format('ALTER FUNCTION hub_make_partitions SET search_path = %I, pg_temp', current_schema());
    EXECUTE format('ALTER FUNCTION hub_drop_partitions SET search_path = %I, pg_temp', current_schema());
END $$;
ALTER FUNCTION hub_drop_partitions SET lock_timeout = '100ms';
