{begin.sql}
  IF current_setting('server_version_num')::int < 170000 THEN
    RAISE EXCEPTION 'the login fence needs PostgreSQL 17 or later. On this server, use --protect TABLE, and lock --fence TABLE';
  END IF;
  CREATE SCHEMA IF NOT EXISTS fencepost_login;

{owners.sql}
  IF other_owner IS NOT NULL THEN
    RAISE EXCEPTION 'another role owns the schema fencepost_login, or a part of it' USING HINT = format(
      'If %I has installed the fence, run the set-up as that role. If it has only loaded a dump, '
      'run DROP SCHEMA fencepost_login CASCADE, and repeat the set-up at once.', other_owner);
  END IF;

  -- The trigger of 0.5.0 would admit the former login during a move. This keeps new connections waiting instead.
  IF cardinality(ARRAY[{unprotect}]::text[]) > 0
    AND EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'fencepost_login' AND strpos(pg_get_functiondef(evtfoid), 'advisory_lock') = 0)
  THEN
    ALTER EVENT TRIGGER fencepost_login ENABLE ALWAYS;
  END IF;

{load.sql}
{unprotect.sql}
{shellword.sql}
{protect.sql}
{store.sql}
{functions.sql}
{tokens.sql}
  -- Either command keeps all new connections waiting until the transaction ends.
  IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'fencepost_login') THEN
    CREATE EVENT TRIGGER fencepost_login ON login EXECUTE FUNCTION fencepost_login.admit();
  END IF;
  IF NOT EXISTS (SELECT FROM pg_event_trigger, pg_database d
    WHERE evtname = 'fencepost_login' AND evtenabled = 'A' AND d.oid = this_database AND dathasloginevt)
  THEN
    ALTER EVENT TRIGGER fencepost_login ENABLE ALWAYS;
  END IF;

{isolation.sql}
  PERFORM set_config('search_path', callers_path, true);
END $set_up$;
