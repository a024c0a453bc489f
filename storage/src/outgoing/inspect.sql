-- What the current role may do with hub_outgoing. The relay reads (r), updates (w) and deletes (d).
WITH commands AS (
    SELECT
        count(*) FILTER (WHERE p.polpermissive) > 0 AS is_allowed,
        count(*) FILTER (WHERE p.polpermissive AND pg_get_expr(p.polqual, p.polrelid) = 'true') > 0
            AND count(*) FILTER (WHERE NOT p.polpermissive AND pg_get_expr(p.polqual, p.polrelid) <> 'true') = 0 AS is_unconditional
    FROM unnest(ARRAY['r', 'w', 'd']) AS command
    LEFT JOIN pg_policy p ON p.polrelid = 'hub_outgoing'::regclass AND p.polcmd::text IN (command, '*')
        -- The role 0 is PUBLIC.
        AND EXISTS (SELECT FROM unnest(p.polroles) AS grantee WHERE CASE grantee WHEN 0 THEN true ELSE pg_has_role(grantee, 'USAGE') END)
    WHERE row_security_active('hub_outgoing')
    GROUP BY command
)
SELECT
    -- By name, because a restore changes the oids.
    (SELECT concat_ws('/', hashtext(current_database()), hashtext(relnamespace::regnamespace::text))
        FROM pg_class WHERE oid = 'hub_outgoing'::regclass) AS id,
    -- A copy of a server has the same identifier and the same names, but not the same start.
    extract(epoch FROM pg_postmaster_start_time())::text AS server_id,
    getdatabaseencoding()::text AS encoding,
    has_any_column_privilege('hub_outgoing', 'UPDATE') AND has_table_privilege('hub_outgoing', 'DELETE') AS has_privileges,
    NOT EXISTS (SELECT FROM commands WHERE NOT is_allowed) AS has_policies,
    EXISTS (SELECT FROM commands WHERE NOT is_unconditional) AS may_hide_rows
