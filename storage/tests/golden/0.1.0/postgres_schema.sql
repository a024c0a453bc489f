-- The schema that version 0.1.0 creates, without the daily partitions, and the rows that its migrations write.
SET check_function_bodies = false;
CREATE FUNCTION public.hub_drop_partitions(before timestamp with time zone) RETURNS integer
    LANGUAGE plpgsql
    SET lock_timeout TO '100ms'
    AS $_$
DECLARE
    child   regclass;
    suffix  text;
    holds   boolean;
    dropped integer := 0;
BEGIN
    IF NOT pg_try_advisory_xact_lock(4854, 1) THEN
        RETURN 0;
    END IF;
    FOR child, suffix IN
        SELECT c.oid, substring(c.relname FROM '[0-9]{8}$') FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid
        WHERE i.inhparent = 'messages'::regclass ORDER BY c.relname
    LOOP
        CONTINUE WHEN suffix IS NULL OR to_date(suffix, 'YYYYMMDD') + 1 > (before AT TIME ZONE 'UTC')::date;
        EXECUTE format('SELECT EXISTS (SELECT 1 FROM %s)', child) INTO holds;
        CONTINUE WHEN holds;
        BEGIN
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
END $_$;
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
    LANGUAGE plpgsql
    AS $$
DECLARE
    midnight timestamp := date_trunc('day', first AT TIME ZONE 'UTC');
    parent   text;
    child    text;
    made     integer := 0;
BEGIN
    WHILE midnight <= last AT TIME ZONE 'UTC' LOOP
        FOREACH parent IN ARRAY ARRAY['messages', 'attempts'] LOOP
            child := parent || '_' || to_char(midnight, 'YYYYMMDD');
            IF to_regclass(child) IS NULL THEN
                -- The same lock for all hubs: only one makes them, the others then find them.
                PERFORM pg_advisory_xact_lock(4854, 1);
                -- Asked by a query: after a lock of this kind, names are still looked up as they were before it.
                IF NOT EXISTS (SELECT 1 FROM pg_class c JOIN pg_class p USING (relnamespace)
                               WHERE c.relname = child AND p.oid = parent::regclass) THEN
                    EXECUTE format('CREATE TABLE %I (LIKE %I INCLUDING ALL)', child, parent);
                    IF parent = 'messages' THEN
                        EXECUTE format('ALTER TABLE %I SET (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.05)', child);
                    END IF;
                    EXECUTE format('ALTER TABLE %I ATTACH PARTITION %I FOR VALUES FROM (%L) TO (%L)', parent, child,
                        hub_id_at(midnight AT TIME ZONE 'UTC'),
                        hub_id_at((midnight + interval '1 day') AT TIME ZONE 'UTC'));
                    made := made + 1;
                END IF;
            END IF;
        END LOOP;
        midnight := midnight + interval '1 day';
    END LOOP;
    RETURN made;
END $$;
CREATE FUNCTION public.hub_millis(moment timestamp with time zone) RETURNS bigint
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT round(date_part('epoch', moment) * 1000)::bigint $$;
CREATE FUNCTION public.hub_now() RETURNS timestamp with time zone
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$ SELECT date_trunc('milliseconds', statement_timestamp()) $$;
CREATE FUNCTION public.hub_time(millis bigint) RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE PARALLEL SAFE
    AS $$ SELECT to_timestamp(millis / 1000.0::double precision) $$;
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
    CONSTRAINT circuit_breaker_state_state_check CHECK ((state = ANY (ARRAY['closed'::text, 'open'::text, 'half_open'::text])))
);
CREATE TABLE public.database_id (
    one boolean DEFAULT true NOT NULL,
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    CONSTRAINT database_id_one_check CHECK (one)
);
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
    CONSTRAINT deliveries_check CHECK ((((owner IS NULL) = (lease_end IS NULL)) AND ((owner IS NULL) = (claimed_at IS NULL)))),
    CONSTRAINT deliveries_check1 CHECK (((owner IS NULL) = (status <> 'delivering'::text)))
)
WITH (fillfactor='70', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE public.endings (
    id uuid NOT NULL,
    target text NOT NULL COLLATE pg_catalog."C",
    status text NOT NULL,
    ended_at timestamp with time zone NOT NULL
);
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
    CONSTRAINT held_check CHECK ((((transaction_id IS NULL) = (check_path IS NOT NULL)) AND ((check_path IS NULL) = (check_at IS NULL))))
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
    last_request uuid
)
PARTITION BY RANGE (id);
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
    CONSTRAINT transactions_status_check CHECK ((status = ANY (ARRAY['active'::text, 'preparing'::text, 'prepared'::text, 'committing'::text, 'committed'::text, 'aborting'::text, 'aborted'::text])))
);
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
ALTER TABLE ONLY public.messages
    ADD CONSTRAINT messages_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.store_copy
    ADD CONSTRAINT store_copy_pkey PRIMARY KEY (one);
ALTER TABLE ONLY public.transactions
    ADD CONSTRAINT transactions_pkey PRIMARY KEY (id);
CREATE INDEX archive_age ON public.archive USING btree (ended_at);
CREATE INDEX deliveries_due ON public.deliveries USING btree (target, priority DESC, due, id) WHERE ((owner IS NULL) AND (due > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_end ON public.deliveries USING btree (ends_at) WHERE ((owner IS NULL) AND (ends_at > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_lease ON public.deliveries USING btree (lease_end) WHERE ((owner IS NOT NULL) AND (lease_end > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_publish ON public.deliveries USING btree (publish_after, target) WHERE ((owner IS NULL) AND (publish_after > '-infinity'::timestamp with time zone));
CREATE INDEX deliveries_waiting ON public.deliveries USING btree (target, id) WHERE ((owner IS NULL) AND (id > '00000000-0000-0000-0000-000000000000'::uuid));
CREATE INDEX endings_age ON public.endings USING btree (ended_at) WHERE (status <> 'dead_letter'::text);
CREATE INDEX endings_dead ON public.endings USING btree (target, id) WHERE (status = 'dead_letter'::text);
CREATE INDEX endings_status ON public.endings USING btree (status, id);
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
