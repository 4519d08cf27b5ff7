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
{{if .Protect}}
  IF current_setting('server_version_num')::int < 170000 THEN
    RAISE EXCEPTION 'the login fence needs PostgreSQL 17 or later. On this server, use --protect TABLE, and lock --fence TABLE';
  END IF;
  CREATE SCHEMA IF NOT EXISTS fencepost_login;
{{end}}
  -- Whoever owns a part of the schema could run code as the installer at each login.
  SELECT rolname INTO other_owner FROM pg_roles WHERE NOT rolsuper AND rolname <> current_user AND oid IN (
    SELECT nspowner FROM pg_namespace WHERE nspname = 'fencepost_login'
    UNION SELECT relowner FROM pg_class WHERE relnamespace = to_regnamespace('fencepost_login')
    UNION SELECT proowner FROM pg_proc WHERE pronamespace = to_regnamespace('fencepost_login'));
  may_change := EXISTS (SELECT FROM pg_namespace WHERE nspname = 'fencepost_login' AND pg_has_role(nspowner, 'USAGE'));
{{if and .Protect .Unprotect}}
  -- The trigger of 0.5.0 would admit the former login during a move. This keeps new connections waiting instead.
  IF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'fencepost_login' AND strpos(pg_get_functiondef(evtfoid), 'advisory_lock') = 0) THEN
    ALTER EVENT TRIGGER fencepost_login ENABLE ALWAYS;
  END IF;
{{end}}
{{template "load.sql"}}
{{template "unprotect.sql" .}}
{{- if .Protect}}
  IF other_owner IS NOT NULL THEN
    RAISE EXCEPTION 'another role owns the schema fencepost_login, or a part of it' USING HINT = format(
      'If %I has installed the fence, run the set-up as that role. If it has only loaded a dump, '
      'run DROP SCHEMA fencepost_login CASCADE, and repeat the set-up at once.', other_owner);
  END IF;

{{template "shellword.sql"}}
{{template "protect.sql" .}}
{{template "store.sql"}}
{{template "functions.sql"}}
{{template "tokens.sql" .}}
  -- Either command keeps all new connections waiting until the transaction ends.
  IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'fencepost_login') THEN
    CREATE EVENT TRIGGER fencepost_login ON login EXECUTE FUNCTION fencepost_login.admit();
  END IF;
  IF NOT EXISTS (SELECT FROM pg_event_trigger, pg_database d
    WHERE evtname = 'fencepost_login' AND evtenabled = 'A' AND d.oid = this_database AND dathasloginevt)
  THEN
    ALTER EVENT TRIGGER fencepost_login ENABLE ALWAYS;
  END IF;

{{template "isolation.sql"}}
{{- else}}
  -- In another administrator's schema, this creates nothing: that one could not replace it.
  IF may_change AND (other_owner IS NULL OR to_regprocedure('fencepost_login.bindings()') IS NOT NULL) THEN
{{template "store.sql"}}
  END IF;
  IF may_change AND other_owner IS NULL THEN
{{template "functions.sql"}}
  END IF;
{{- end}}
  PERFORM set_config('search_path', callers_path, true);
END $set_up$;
