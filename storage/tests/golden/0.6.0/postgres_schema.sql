-- The schema that version 0.6.0 creates, without the daily partitions, and the rows that its migrations write.
SET check_function_bodies = false;
CREATE FUNCTION public.hub_compact_partition(before timestamp with time zone) RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET lock_timeout TO '100ms'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
CREATE FUNCTION public.hub_drop_partitions(before timestamp with time zone) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'public', 'pg_temp'
    SET lock_timeout TO '100ms'
    AS $_$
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
$_$;
CREATE FUNCTION public.hub_has_unfinished_publication(extras text) RETURNS boolean
    LANGUAGE sql STABLE
    AS $_$
    SELECT EXISTS (SELECT FROM messages p WHERE p.id = substring($1 FROM '"publication_id":"([0-9a-f-]{36})"')::uuid
        AND p.status NOT IN ('delivered', 'cancelled', 'expired', 'discarded'))
$_$;
CREATE FUNCTION public.hub_id_at(moment timestamp with time zone) RETURNS uuid
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT rpad(lpad(to_hex(hub_millis(moment)), 12, '0'), 32, '0')::uuid $$;
CREATE FUNCTION public.hub_jsonb(value text) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN value::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $$;
CREATE FUNCTION public.hub_make_partitions(first timestamp with time zone, last timestamp with time zone) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
CREATE FUNCTION public.hub_mark_key() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    INSERT INTO key_marks (target, ordering_key) VALUES (coalesce(NEW.target, OLD.target), coalesce(NEW.ordering_key, OLD.ordering_key));
    RETURN NULL;
END $$;
CREATE FUNCTION public.hub_millis(moment timestamp with time zone) RETURNS bigint
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT round(date_part('epoch', moment) * 1000)::bigint $$;
CREATE FUNCTION public.hub_now() RETURNS timestamp with time zone
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT date_trunc('milliseconds', statement_timestamp()) $$;
CREATE FUNCTION public.hub_put_behind() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    NEW.place := nextval('key_places');
    NEW.own_due := NEW.due;
    NEW.due := '9999-12-30 22:00+00';
    NEW.publish_after := NULL;
    RETURN NEW;
END $$;
CREATE FUNCTION public.hub_set_first_place() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    NEW.first_place := nextval('first_places');
    RETURN NEW;
END $$;
CREATE FUNCTION public.hub_time(millis bigint) RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE PARALLEL SAFE
    AS $$ SELECT to_timestamp(millis / 1000.0::double precision) $$;
CREATE FUNCTION public.hub_updated() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    NEW.updated_at := statement_timestamp();
    NEW.timeout_at := NEW.expires_at;
    RETURN NEW;
END $$;
CREATE TABLE public._sqlx_migrations (
    version bigint NOT NULL,
    description text NOT NULL,
    installed_on timestamp with time zone DEFAULT now() NOT NULL,
    success boolean NOT NULL,
    checksum bytea NOT NULL,
    execution_time bigint NOT NULL
);
CREATE TABLE public.archive (
    id uuid NOT NULL,
    ended_at timestamp with time zone NOT NULL,
    record bytea NOT NULL
);
CREATE TABLE public.attempts (
    id uuid NOT NULL,
    number integer NOT NULL,
    node bigint NOT NULL,
    started_at timestamp with time zone NOT NULL,
    duration_ms bigint NOT NULL,
    outcome text NOT NULL,
    http_status integer,
    instance text,
    error_class text,
    response text
)
PARTITION BY RANGE (id);
CREATE TABLE public.audit (
    id uuid NOT NULL,
    at timestamp with time zone NOT NULL,
    actor text NOT NULL,
    action text NOT NULL,
    target text NOT NULL,
    reason text
);
CREATE TABLE public.backlog (
    target text NOT NULL COLLATE pg_catalog."C",
    slot bigint NOT NULL,
    depth bigint DEFAULT 0 NOT NULL,
    in_flight bigint DEFAULT 0 NOT NULL,
    accepted_total bigint DEFAULT 0 NOT NULL,
    delivered_total bigint DEFAULT 0 NOT NULL,
    dead_letters bigint DEFAULT 0 NOT NULL,
    touched_at timestamp with time zone NOT NULL,
    bytes bigint DEFAULT 0 NOT NULL
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE public.circuit_breaker_state (
    service_name text NOT NULL,
    state text NOT NULL,
    failure_count integer DEFAULT 0 NOT NULL,
    last_failure_time timestamp with time zone,
    last_success_time timestamp with time zone,
    reset_timeout integer DEFAULT 60 NOT NULL,
    failure_threshold integer DEFAULT 5 NOT NULL,
    metadata jsonb DEFAULT '{}'::jsonb NOT NULL,
    revision bigint DEFAULT 0 NOT NULL,
    generation bigint DEFAULT 0 NOT NULL,
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    CONSTRAINT circuit_breaker_state_state_check CHECK ((state = ANY (ARRAY['closed'::text, 'open'::text, 'half_open'::text])))
);
CREATE TABLE public.control_copy (
    sequence bigint NOT NULL,
    cluster uuid NOT NULL,
    generation bigint NOT NULL,
    term bigint NOT NULL,
    revision bigint NOT NULL,
    open_work boolean NOT NULL,
    record_count bigint NOT NULL,
    root_id uuid NOT NULL,
    root bytea NOT NULL,
    written_at timestamp with time zone NOT NULL
);
ALTER TABLE ONLY public.control_copy ALTER COLUMN root SET STORAGE EXTERNAL;
CREATE TABLE public.control_records (
    id uuid NOT NULL,
    bytes bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.05');
ALTER TABLE ONLY public.control_records ALTER COLUMN bytes SET STORAGE EXTERNAL;
CREATE TABLE public.database_id (
    one boolean DEFAULT true NOT NULL,
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    CONSTRAINT database_id_one_check CHECK (one)
);
COMMENT ON TABLE public.database_id IS 'Tells this database from any other.';
CREATE TABLE public.deliveries (
    id uuid NOT NULL,
    target text NOT NULL COLLATE pg_catalog."C",
    priority smallint NOT NULL,
    status text NOT NULL,
    created_at timestamp with time zone NOT NULL,
    due timestamp with time zone NOT NULL,
    expires_at timestamp with time zone,
    ends_at timestamp with time zone NOT NULL,
    attempt integer DEFAULT 0 NOT NULL,
    retry_count integer DEFAULT 0 NOT NULL,
    may_have_arrived boolean DEFAULT false NOT NULL,
    owner bigint,
    claimed_at timestamp with time zone,
    lease_end timestamp with time zone,
    error_message text,
    publish_after timestamp with time zone,
    bytes integer DEFAULT 0 NOT NULL,
    ordering_key text COLLATE pg_catalog."C",
    place bigint,
    own_due timestamp with time zone,
    flow bigint DEFAULT 0 NOT NULL,
    CONSTRAINT deliveries_check CHECK ((((owner IS NULL) = (lease_end IS NULL)) AND ((owner IS NULL) = (claimed_at IS NULL)))),
    CONSTRAINT deliveries_check1 CHECK (((owner IS NULL) = (status <> 'delivering'::text)))
)
WITH (fillfactor='70', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
COMMENT ON TABLE public.deliveries IS 'One row for each open message: its status, retries and last error.';
CREATE TABLE public.endings (
    id uuid NOT NULL,
    target text NOT NULL COLLATE pg_catalog."C",
    status text NOT NULL,
    ended_at timestamp with time zone NOT NULL
);
CREATE SEQUENCE public.first_places
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.held (
    id uuid NOT NULL,
    sender text NOT NULL COLLATE pg_catalog."C",
    target text NOT NULL COLLATE pg_catalog."C",
    priority smallint NOT NULL,
    created_at timestamp with time zone NOT NULL,
    deliver_at timestamp with time zone,
    expires_at timestamp with time zone,
    age interval NOT NULL,
    bytes integer NOT NULL,
    transaction_id uuid,
    check_path text,
    check_at timestamp with time zone,
    ordering_key text COLLATE pg_catalog."C",
    backfill_topic text COLLATE pg_catalog."C",
    place bigint,
    CONSTRAINT held_check CHECK (((num_nonnulls(transaction_id, check_path, backfill_topic) = 1) AND ((check_path IS NULL) = (check_at IS NULL))))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE public.idempotency (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
)
PARTITION BY HASH (caller, key);
CREATE TABLE public.idempotency_0 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.idempotency_1 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.idempotency_2 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.idempotency_3 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.idempotency_4 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.idempotency_5 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.idempotency_6 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.idempotency_7 (
    caller text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    fingerprint bytea NOT NULL,
    message uuid NOT NULL,
    accepted_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone NOT NULL
);
CREATE TABLE public.key_locks (
    id uuid NOT NULL,
    target text NOT NULL COLLATE pg_catalog."C",
    ordering_key text NOT NULL COLLATE pg_catalog."C",
    attempt integer,
    bytes integer NOT NULL,
    locked_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone
);
CREATE TABLE public.key_marks (
    id bigint NOT NULL,
    target text NOT NULL COLLATE pg_catalog."C",
    ordering_key text NOT NULL COLLATE pg_catalog."C"
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
ALTER TABLE public.key_marks ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME public.key_marks_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE SEQUENCE public.key_places
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.markers (
    writer uuid NOT NULL,
    sequence bigint NOT NULL,
    complete_until timestamp with time zone NOT NULL
)
WITH (fillfactor='20');
CREATE TABLE public.message_hub_migrations (
    number bigint NOT NULL,
    name text NOT NULL,
    min_version text NOT NULL,
    recorded_at timestamp with time zone DEFAULT now() NOT NULL
);
COMMENT ON TABLE public.message_hub_migrations IS 'The applied schema changes, each with the oldest version that can run on it.';
CREATE TABLE public.messages (
    id uuid NOT NULL,
    sender_service text NOT NULL COLLATE pg_catalog."C",
    target_service text NOT NULL COLLATE pg_catalog."C",
    message_type text NOT NULL,
    content json NOT NULL,
    created_at timestamp with time zone NOT NULL,
    processed_at timestamp with time zone,
    status text DEFAULT 'pending'::text NOT NULL,
    retry_count integer DEFAULT 0 NOT NULL,
    error_message text,
    metadata jsonb,
    metadata_text text,
    correlation_id text COLLATE pg_catalog."C",
    traceparent text,
    priority smallint NOT NULL,
    max_retries smallint,
    deliver_at timestamp with time zone,
    expires_at timestamp with time zone,
    too_old_at timestamp with time zone NOT NULL,
    attempt integer DEFAULT 0 NOT NULL,
    may_have_arrived boolean DEFAULT false NOT NULL,
    dead_reason text,
    last_request uuid,
    ordering_key text COLLATE pg_catalog."C",
    extras text,
    first_place bigint,
    flow bigint DEFAULT 0 NOT NULL
)
PARTITION BY RANGE (id);
COMMENT ON TABLE public.messages IS 'What was sent, and how it ended. While a message is open, the view message_status says where it stands.';
COMMENT ON COLUMN public.messages.status IS 'As accepted (pending or held) until the message ends. The view message_status has the current one.';
COMMENT ON COLUMN public.messages.retry_count IS '0 until the message ends. The view message_status has the current one.';
COMMENT ON COLUMN public.messages.error_message IS 'Empty until the message ends. The view message_status has the current one.';
CREATE VIEW public.message_status AS
 SELECT m.id,
    m.sender_service,
    m.target_service,
    m.message_type,
    m.content,
    m.created_at,
    m.processed_at,
    COALESCE(d.status, m.status) AS status,
    COALESCE(d.retry_count, m.retry_count) AS retry_count,
        CASE
            WHEN (d.id IS NULL) THEN m.error_message
            ELSE d.error_message
        END AS error_message,
    m.metadata,
        CASE
            WHEN ((d.owner IS NULL) AND (d.own_due IS NULL)) THEN d.due
            ELSE NULL::timestamp with time zone
        END AS next_attempt_at
   FROM (public.messages m
     LEFT JOIN public.deliveries d ON ((d.id = m.id)));
COMMENT ON VIEW public.message_status IS 'Every message with its current state. Read this instead of the table messages.';
CREATE VIEW public.messages_jsonb AS
 SELECT message_status.id,
    message_status.sender_service,
    message_status.target_service,
    message_status.message_type,
    public.hub_jsonb((message_status.content)::text) AS content,
    message_status.created_at,
    message_status.processed_at,
    message_status.status,
    message_status.retry_count,
    message_status.error_message,
    message_status.metadata
   FROM public.message_status;
COMMENT ON VIEW public.messages_jsonb IS 'The view message_status with content as jsonb. Content that jsonb cannot hold is NULL.';
CREATE TABLE public.replaced_clusters (
    cluster uuid NOT NULL,
    replaced_at timestamp with time zone NOT NULL
);
CREATE TABLE public.servers (
    started_at timestamp with time zone NOT NULL,
    primary_since timestamp with time zone NOT NULL
);
CREATE TABLE public.store_copy (
    one boolean DEFAULT true NOT NULL,
    cluster text NOT NULL,
    node bigint NOT NULL,
    entry bigint NOT NULL,
    seq bigint DEFAULT 0 NOT NULL,
    keys_seen bigint DEFAULT 0 NOT NULL,
    messages bigint DEFAULT 0 NOT NULL,
    open bigint DEFAULT 0 NOT NULL,
    dead_letters bigint DEFAULT 0 NOT NULL,
    attempts bigint DEFAULT 0 NOT NULL,
    keys bigint DEFAULT 0 NOT NULL,
    begun_at timestamp with time zone DEFAULT public.hub_now() NOT NULL,
    copied_at timestamp with time zone,
    finished_at timestamp with time zone,
    CONSTRAINT store_copy_one_check CHECK (one)
);
CREATE TABLE public.transactions (
    id uuid NOT NULL,
    status text NOT NULL,
    participants jsonb DEFAULT '[]'::jsonb NOT NULL,
    messages jsonb DEFAULT '[]'::jsonb NOT NULL,
    outcome text,
    reason text,
    created_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone,
    decided_at timestamp with time zone,
    finished_at timestamp with time zone,
    version bigint DEFAULT 0 NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    decision_index bigint,
    metadata jsonb DEFAULT '{}'::jsonb NOT NULL,
    revision bigint DEFAULT 0 NOT NULL,
    generation bigint DEFAULT 0 NOT NULL,
    updated_at timestamp with time zone,
    timeout_at timestamp with time zone,
    CONSTRAINT transactions_status_check CHECK ((status = ANY (ARRAY['active'::text, 'preparing'::text, 'prepared'::text, 'committing'::text, 'committed'::text, 'aborting'::text, 'aborted'::text])))
);
COMMENT ON COLUMN public.transactions.updated_at IS 'When this row was written last.';
COMMENT ON COLUMN public.transactions.timeout_at IS 'The same as expires_at.';
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_0 FOR VALUES WITH (modulus 8, remainder 0);
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_1 FOR VALUES WITH (modulus 8, remainder 1);
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_2 FOR VALUES WITH (modulus 8, remainder 2);
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_3 FOR VALUES WITH (modulus 8, remainder 3);
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_4 FOR VALUES WITH (modulus 8, remainder 4);
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_5 FOR VALUES WITH (modulus 8, remainder 5);
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_6 FOR VALUES WITH (modulus 8, remainder 6);
ALTER TABLE ONLY public.idempotency ATTACH PARTITION public.idempotency_7 FOR VALUES WITH (modulus 8, remainder 7);
ALTER TABLE ONLY public._sqlx_migrations
    ADD CONSTRAINT _sqlx_migrations_pkey PRIMARY KEY (version);
ALTER TABLE ONLY public.archive
    ADD CONSTRAINT archive_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.attempts
    ADD CONSTRAINT attempts_pkey PRIMARY KEY (id, number);
ALTER TABLE ONLY public.audit
    ADD CONSTRAINT audit_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.backlog
    ADD CONSTRAINT backlog_pkey PRIMARY KEY (target, slot);
ALTER TABLE ONLY public.circuit_breaker_state
    ADD CONSTRAINT circuit_breaker_state_pkey PRIMARY KEY (service_name);
ALTER TABLE ONLY public.control_copy
    ADD CONSTRAINT control_copy_pkey PRIMARY KEY (sequence);
ALTER TABLE ONLY public.control_records
    ADD CONSTRAINT control_records_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.database_id
    ADD CONSTRAINT database_id_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.deliveries
    ADD CONSTRAINT deliveries_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.endings
    ADD CONSTRAINT endings_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.held
    ADD CONSTRAINT held_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.idempotency
    ADD CONSTRAINT idempotency_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_0
    ADD CONSTRAINT idempotency_0_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_1
    ADD CONSTRAINT idempotency_1_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_2
    ADD CONSTRAINT idempotency_2_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_3
    ADD CONSTRAINT idempotency_3_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_4
    ADD CONSTRAINT idempotency_4_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_5
    ADD CONSTRAINT idempotency_5_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_6
    ADD CONSTRAINT idempotency_6_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.idempotency_7
    ADD CONSTRAINT idempotency_7_pkey PRIMARY KEY (caller, key);
ALTER TABLE ONLY public.key_locks
    ADD CONSTRAINT key_locks_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.key_marks
    ADD CONSTRAINT key_marks_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.markers
    ADD CONSTRAINT markers_pkey PRIMARY KEY (writer);
ALTER TABLE ONLY public.message_hub_migrations
    ADD CONSTRAINT message_hub_migrations_pkey PRIMARY KEY (number);
ALTER TABLE ONLY public.messages
    ADD CONSTRAINT messages_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.replaced_clusters
    ADD CONSTRAINT replaced_clusters_pkey PRIMARY KEY (cluster);
ALTER TABLE ONLY public.servers
    ADD CONSTRAINT servers_pkey PRIMARY KEY (started_at);
ALTER TABLE ONLY public.store_copy
    ADD CONSTRAINT store_copy_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.transactions
    ADD CONSTRAINT transactions_pkey PRIMARY KEY (id);
CREATE INDEX archive_age ON public.archive USING btree (ended_at);
CREATE INDEX deliveries_behind ON public.deliveries USING btree (target, ordering_key, place) WHERE (own_due IS NOT NULL);
CREATE INDEX deliveries_due ON public.deliveries USING btree (target, priority DESC, due, id) WHERE ((owner IS NULL) AND (due > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_end ON public.deliveries USING btree (ends_at) WHERE ((owner IS NULL) AND (ends_at > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_flow ON public.deliveries USING btree (target, priority, flow, due, id) WHERE ((owner IS NULL) AND (flow >= 0) AND (due < '9999-01-01 00:00:00+00'::timestamp with time zone));
CREATE UNIQUE INDEX deliveries_head ON public.deliveries USING btree (target, ordering_key) WHERE ((ordering_key IS NOT NULL) AND (own_due IS NULL));
CREATE INDEX deliveries_lease ON public.deliveries USING btree (lease_end) WHERE ((owner IS NOT NULL) AND (lease_end > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_publish ON public.deliveries USING btree (publish_after, target) WHERE ((owner IS NULL) AND (publish_after > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_waiting ON public.deliveries USING btree (target, id) WHERE ((owner IS NULL) AND (id > '00000000-0000-0000-0000-000000000000'::uuid));
CREATE INDEX endings_age ON public.endings USING btree (ended_at) WHERE (status <> 'dead_letter'::text);
CREATE INDEX endings_dead ON public.endings USING btree (target, id) WHERE (status = 'dead_letter'::text);
CREATE INDEX endings_status ON public.endings USING btree (status, id);
CREATE INDEX held_copies ON public.held USING btree (backfill_topic, target, place) WHERE (backfill_topic IS NOT NULL);
CREATE INDEX held_end ON public.held USING btree (expires_at) WHERE (expires_at > '-infinity'::timestamp with time zone);
CREATE INDEX idempotency_age ON ONLY public.idempotency USING btree (stored_at);
CREATE INDEX idempotency_0_stored_at_idx ON public.idempotency_0 USING btree (stored_at);
CREATE INDEX idempotency_1_stored_at_idx ON public.idempotency_1 USING btree (stored_at);
CREATE INDEX idempotency_2_stored_at_idx ON public.idempotency_2 USING btree (stored_at);
CREATE INDEX idempotency_3_stored_at_idx ON public.idempotency_3 USING btree (stored_at);
CREATE INDEX idempotency_4_stored_at_idx ON public.idempotency_4 USING btree (stored_at);
CREATE INDEX idempotency_5_stored_at_idx ON public.idempotency_5 USING btree (stored_at);
CREATE INDEX idempotency_6_stored_at_idx ON public.idempotency_6 USING btree (stored_at);
CREATE INDEX idempotency_7_stored_at_idx ON public.idempotency_7 USING btree (stored_at);
CREATE INDEX key_locks_end ON public.key_locks USING btree (expires_at) WHERE (expires_at IS NOT NULL);
CREATE INDEX key_locks_key ON public.key_locks USING btree (target, ordering_key);
CREATE INDEX messages_correlation ON ONLY public.messages USING btree (correlation_id, id) WHERE (correlation_id IS NOT NULL);
CREATE INDEX messages_sender ON ONLY public.messages USING btree (sender_service, id);
CREATE INDEX messages_target ON ONLY public.messages USING btree (target_service, id);
CREATE INDEX transactions_age ON public.transactions USING btree (finished_at) WHERE (finished_at IS NOT NULL);
CREATE INDEX transactions_open ON public.transactions USING btree (created_at) WHERE (status <> ALL (ARRAY['committed'::text, 'aborted'::text]));
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_0_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_0_stored_at_idx;
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_1_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_1_stored_at_idx;
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_2_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_2_stored_at_idx;
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_3_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_3_stored_at_idx;
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_4_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_4_stored_at_idx;
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_5_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_5_stored_at_idx;
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_6_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_6_stored_at_idx;
ALTER INDEX public.idempotency_pkey ATTACH PARTITION public.idempotency_7_pkey;
ALTER INDEX public.idempotency_age ATTACH PARTITION public.idempotency_7_stored_at_idx;
CREATE TRIGGER deliveries_mark_delete AFTER DELETE ON public.deliveries FOR EACH ROW WHEN ((old.ordering_key IS NOT NULL)) EXECUTE FUNCTION public.hub_mark_key();
CREATE TRIGGER deliveries_mark_insert AFTER INSERT ON public.deliveries FOR EACH ROW WHEN ((new.ordering_key IS NOT NULL)) EXECUTE FUNCTION public.hub_mark_key();
CREATE TRIGGER deliveries_put_behind BEFORE INSERT ON public.deliveries FOR EACH ROW WHEN (((new.ordering_key IS NOT NULL) AND (new.place IS NULL))) EXECUTE FUNCTION public.hub_put_behind();
CREATE TRIGGER key_locks_mark_delete AFTER DELETE ON public.key_locks FOR EACH ROW EXECUTE FUNCTION public.hub_mark_key();
CREATE TRIGGER messages_first_place BEFORE INSERT ON public.messages FOR EACH ROW WHEN (((new.ordering_key IS NOT NULL) AND (new.first_place IS NULL))) EXECUTE FUNCTION public.hub_set_first_place();
CREATE TRIGGER transactions_updated BEFORE INSERT OR UPDATE ON public.transactions FOR EACH ROW EXECUTE FUNCTION public.hub_updated();
GRANT USAGE ON SEQUENCE public.first_places TO PUBLIC;
GRANT USAGE ON SEQUENCE public.key_places TO PUBLIC;
GRANT SELECT ON TABLE public.message_hub_migrations TO PUBLIC;
INSERT INTO public.database_id DEFAULT VALUES;
INSERT INTO public._sqlx_migrations (version, description, success, checksum, execution_time) VALUES
    (1, 'messages', true, '\x0c3bf86e4e97c85854a549797263d8d319a6034d9a913e29a933e52db59d8387b29042c698d17d16ca137f9ac47b86d1', 0),
    (2, 'copies', true, '\x7dc967412a0d6d107acee6ac7783ec8dc3ea9a832ab3c767dbbdf5f1f3652377ad78f9d12db11a75f263261bb61894d1', 0),
    (3, 'store copy', true, '\xf7c826c3457c312b6d990f66d4da4a171a06ca5da2467120ccc095e408d73a58748b18649a9bc73552581d91f214a547', 0),
    (4, 'audit', true, '\xc7494815d1bfc80d7bc675c24015c410973449b9a6aeaf2d1c8cbd28fe842343fd00099f96213782f6fa1c2cff0a4ab7', 0),
    (5, 'backlog bytes', true, '\x5a0ae2f4be56da560d4b026d425e3de0e14d64d579b37304c9d7a896aaa8ccd45576f42c17da43d4a5af3073bcdaf25b', 0),
    (6, 'copies generation', true, '\x30d5195810637b2dbedb246bd7d80c258babe2978e3400fdfa9b90fc419d5d495704c89e2f6f7421966f04b9fcbcc0d8', 0),
    (7, 'transactions', true, '\xf925d10082189e12094aeefdae17a9681e81f2dc2bb89c7afb70867ee26cd429ec2b4f6627039038265338cd8e092715', 0),
    (8, 'database id', true, '\x2de8aa0415b5957d52976fc6ac9862a8a7f452d93b480a73337fe2c4d6aca4e46a477028d826111ddd3a70f012d0402b', 0),
    (9, 'speed', true, '\x87b9eb62a85a2e3b9b2aff64a142b8c273dae583a3391a471d509071ba6a724af7a54b6b51da2a554be33bf9673c4c30', 0);
INSERT INTO public.message_hub_migrations (number, name, min_version) VALUES
    (1, '0001_messages', '0.1.0'),
    (2, '0002_copies', '0.1.0'),
    (3, '0003_store_copy', '0.1.0'),
    (4, '0004_audit', '0.1.0'),
    (5, '0005_backlog_bytes', '0.1.0'),
    (6, '0006_copies_generation', '0.1.0'),
    (7, '0007_transactions', '0.1.0'),
    (8, '0008_database_id', '0.1.0'),
    (9, '0009_speed', '0.1.0'),
    (10, '0010_ordering_messages', '0.2.0'),
    (11, '0011_ordering_held', '0.2.0'),
    (12, '0012_ordering_deliveries', '0.2.0'),
    (13, '0013_markers_and_key_locks', '0.3.0'),
    (14, '0014_database_id_comment', '0.3.0'),
    (15, '0015_partition_functions', '0.4.0'),
    (16, '0016_views', '0.2.0'),
    (17, '0017_control_copy', '0.5.0'),
    (18, '0018_message_flows', '0.5.0'),
    (19, '0019_delivery_flows', '0.5.0');
