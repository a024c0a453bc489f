-- Logical replication copies rows, but no sequences. New messages would then overtake the stored ones of their ordering key.
-- Finding the highest stored place would read all messages. So samples show whether a sequence is behind, and it then goes on from
-- the time in microseconds, which no earlier place can have reached.
DO $$
DECLARE
    sample    record;
    last      bigint;
    is_behind boolean;
BEGIN
    IF current_setting('transaction_read_only') = 'on' THEN
        RETURN;
    END IF;
    PERFORM pg_advisory_xact_lock(4854, 5);

    FOR sample IN
        SELECT 'key_places'::regclass AS name, max(place) AS place FROM (
            (SELECT place FROM deliveries ORDER BY id DESC LIMIT 1000)
            UNION ALL (SELECT place FROM deliveries WHERE own_due IS NOT NULL ORDER BY target, ordering_key LIMIT 1000)) AS rows
        UNION ALL
        SELECT 'first_places', max(place) FROM (
            (SELECT first_place AS place FROM messages ORDER BY id DESC LIMIT 1000)
            UNION ALL (SELECT place FROM held WHERE backfill_topic IS NOT NULL ORDER BY backfill_topic LIMIT 1000)) AS rows
    LOOP
        last := pg_sequence_last_value(sample.name);
        is_behind := sample.place > coalesce(last, 0);

        IF has_sequence_privilege(sample.name, 'UPDATE') THEN
            -- An unused sequence may also be behind a row that the samples have missed.
            IF is_behind OR (last IS NULL AND EXISTS (SELECT FROM messages)) THEN
                PERFORM setval(sample.name, greatest(sample.place, (extract(epoch FROM clock_timestamp()) * 1e6)::bigint));
            END IF;
        ELSIF is_behind THEN
            RAISE insufficient_privilege USING MESSAGE =
                format('the sequence %s is behind the stored messages: run `message-hub migrate` as the owner of the tables', sample.name);
        END IF;
    END LOOP;
END $$
