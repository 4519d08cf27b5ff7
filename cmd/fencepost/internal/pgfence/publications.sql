
-- A publication of all tables, or of a schema, takes in new tables unasked.
DO $$
DECLARE
  published pg_catalog.record;
BEGIN
  FOR published IN
    SELECT step, pg_catalog.string_agg(DISTINCT t.pubname::text, ', ') AS publications,
      pg_catalog.string_agg(DISTINCT schemaname || '.' || tablename, ', ') AS tables
    FROM pg_catalog.pg_publication_tables t JOIN pg_catalog.pg_publication p USING (pubname), LATERAL (SELECT CASE
      WHEN schemaname = 'fencepost_login' THEN 'psql -c "CREATE SCHEMA IF NOT EXISTS fencepost_login; '
        'CREATE TABLE IF NOT EXISTS fencepost_login.tokens (lease text PRIMARY KEY, token bigint NOT NULL DEFAULT 0)"'
      WHEN schemaname = 'fencepost' THEN 'fencepost guard sql --dialect postgres | psql'
      WHEN tablename IN ('fencepost_outbox', 'fencepost_outbox_resources', 'fencepost_outbox_sent') THEN 'fencepost guard sql --dialect postgres --outbox | psql'
      END) steps (step)
    WHERE step IS NOT NULL AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_publication_rel JOIN pg_catalog.pg_class c ON c.oid = prrelid WHERE prpubid = p.oid AND relname = tablename)
    GROUP BY step ORDER BY step
  LOOP
    RAISE WARNING 'publication % includes %', published.publications, published.tables USING
      DETAIL = 'All replication stops at a subscriber that lacks such a table in the same schema.',
      HINT = pg_catalog.format(E'Unless you have done so, run on each subscriber:\n  %s\n'
        'When it has all tables, and this set-up has committed, run there:\n  psql -c "ALTER SUBSCRIPTION name REFRESH PUBLICATION"', published.step);
  END LOOP;
END $$;
