-- Writes the copy of the control state if it is at the sequence $1 with the root $2, or if $1 is null and there is none. Returns the
-- new sequence, or else no row. Of two concurrent writers, the second finds its base deleted, or the first sequence taken.
WITH base AS (
    DELETE FROM control_copy c WHERE c.sequence = $1 AND c.root_id = $2 RETURNING c.cluster
),
written AS (
    INSERT INTO control_copy (sequence, cluster, generation, term, revision, record_count, root_id, root, open_work, written_at)
    SELECT coalesce($1, 0) + 1, $3, $4, $5, $6, $7, $8, $9, $13, clock_timestamp()
    WHERE CASE WHEN $1 IS NULL THEN NOT EXISTS (SELECT FROM control_copy) ELSE EXISTS (SELECT FROM base) END
    ON CONFLICT DO NOTHING RETURNING sequence
),
fenced AS (
    INSERT INTO replaced_clusters (cluster, replaced_at)
    SELECT b.cluster, clock_timestamp() FROM base b WHERE b.cluster <> $3 ON CONFLICT DO NOTHING
),
removed AS (
    DELETE FROM control_records r WHERE r.id = ANY ($10::uuid[]) AND EXISTS (SELECT FROM written)
),
added AS (
    INSERT INTO control_records (id, bytes) SELECT * FROM unnest($11::uuid[], $12::bytea[]) WHERE EXISTS (SELECT FROM written)
)
SELECT sequence FROM written
