-- The login fence: a login belongs to a lease, and connects only with its current token.
-- See docs/guide/fence-login.md. It is one statement, so that a refused move frees nobody.
DO $set_up$
DECLARE
  callers_path  pg_catalog.text := pg_catalog.current_setting('search_path');
  this_database pg_catalog.oid;
  other_owner   pg_catalog.name;
  may_change    pg_catalog.bool;
  bindings      pg_catalog.jsonb;
BEGIN
  PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
  -- Set-ups take turns, or one would overwrite the bindings of another.
  PERFORM pg_advisory_xact_lock(hashtextextended('fencepost set-up', 0));
  SELECT oid INTO this_database FROM pg_database WHERE datname = current_database();
