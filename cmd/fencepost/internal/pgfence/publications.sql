
-- A publication of all tables, or of a schema, takes in new tables unasked.
-- The view pg_publication_tables would wait for the lock of each published table.
DO $$
DECLARE
  callers_path pg_catalog.text := pg_catalog.current_setting('search_path');
  of_schemas   pg_catalog.text[];
  published    pg_catalog.record;
BEGIN
  PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
  IF current_setting('server_version_num')::int >= 150000 THEN
    of_schemas := ARRAY (SELECT (pnpubid, pnnspid)::text FROM pg_publication_namespace);
  END IF;
  FOR published IN
    SELECT step, string_agg(DISTINCT pubname::text, ', ') AS publications, string_agg(DISTINCT c.oid::regclass::text, ', ') AS tables
    FROM pg_publication p, pg_class c JOIN pg_namespace n ON n.oid = relnamespace, LATERAL (SELECT CASE
      WHEN nspname = 'fencepost_login' THEN 'psql -c "CREATE SCHEMA IF NOT EXISTS fencepost_login; '
        'CREATE TABLE IF NOT EXISTS fencepost_login.tokens (lease text PRIMARY KEY, token bigint NOT NULL DEFAULT 0)"'
      WHEN nspname = 'fencepost' THEN 'fencepost guard sql --dialect postgres | psql'
      WHEN relname IN ('fencepost_outbox', 'fencepost_outbox_resources', 'fencepost_outbox_sent') THEN 'fencepost guard sql --dialect postgres --outbox | psql'
      END) steps (step)
    WHERE step IS NOT NULL AND relkind = 'r' AND relpersistence = 'p' AND (puballtables OR (p.oid, n.oid)::text = ANY (of_schemas))
    GROUP BY step ORDER BY step
  LOOP
    RAISE WARNING 'publication % includes %', published.publications, published.tables USING
      DETAIL = 'All replication stops at a subscriber that lacks such a table in the same schema.',
      HINT = format(E'Unless you have done so, run on each subscriber:\n  %s\n'
        'When it has all tables, and this set-up has committed, run there:\n  psql -c "ALTER SUBSCRIPTION name REFRESH PUBLICATION"', published.step);
  END LOOP;
  PERFORM set_config('search_path', callers_path, true);
END $$;
