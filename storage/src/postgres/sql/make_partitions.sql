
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
