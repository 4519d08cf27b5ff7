-- The login fence: a login belongs to a lease, and connects only with its current token.
-- See docs/guide/fence-login.md.
DO $set_up$
DECLARE
  callers_path pg_catalog.text := pg_catalog.current_setting('search_path');
  command      pg_catalog.text;
  wanted       pg_catalog.record;
  bound        pg_catalog.record;
BEGIN
  PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
  IF current_setting('server_version_num')::int < 170000 THEN
    RAISE EXCEPTION 'the login fence needs PostgreSQL 17 or later. On this server, use --protect TABLE, and lock --fence TABLE';
  END IF;

  -- Whoever owns a part of the schema could run code as the installer at each login.
  CREATE SCHEMA IF NOT EXISTS fencepost_login;
  IF EXISTS (SELECT FROM pg_roles WHERE NOT rolsuper AND rolname <> current_user AND oid IN (
    SELECT nspowner FROM pg_namespace WHERE nspname = 'fencepost_login'
    UNION SELECT relowner FROM pg_class WHERE relnamespace = 'fencepost_login'::regnamespace
    UNION SELECT proowner FROM pg_proc WHERE pronamespace = 'fencepost_login'::regnamespace))
  THEN
    RAISE EXCEPTION 'another role owns the schema fencepost_login, or a part of it'
      USING HINT = 'Run DROP SCHEMA fencepost_login CASCADE, and repeat the set-up at once.';
  END IF;

  CREATE TABLE IF NOT EXISTS fencepost_login.tokens (lease text PRIMARY KEY, token bigint NOT NULL DEFAULT 0);

  -- Privileges alone would not stop the members of pg_write_all_data.
  CREATE OR REPLACE FUNCTION fencepost_login.only_owner() RETURNS trigger
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
  BEGIN
    IF NOT pg_has_role((SELECT relowner FROM pg_class WHERE oid = TG_RELID), 'USAGE') THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for table fencepost_login.tokens';
    END IF;
    RETURN NULL;
  END $$;
  CREATE OR REPLACE TRIGGER only_owner BEFORE INSERT OR UPDATE OR DELETE ON fencepost_login.tokens EXECUTE FUNCTION fencepost_login.only_owner();

  -- A setting of the role names its lease, and only an administrator can store that setting.
  -- It is not in our table, so that other logins never depend on the table.
  CREATE OR REPLACE FUNCTION fencepost_login.logins() RETURNS TABLE (login name, lease text)
  LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT pg_get_userbyid(setrole), substr(setting, strpos(setting, '=') + 1)
    FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
    WHERE datname = current_database() AND starts_with(setting, 'fencepost.login_lease=')
  $$;

  -- Quotes a name for a command in a hint.
  CREATE OR REPLACE FUNCTION fencepost_login.shell_word(word text) RETURNS text
  LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN word ~ '^[A-Za-z0-9_.:/-]+$' THEN word ELSE $q$'$q$ || replace(word, $q$'$q$, $q$'\''$q$) || $q$'$q$ END
  $$;

  -- A session is in pg_stat_activity before this takes its snapshot. So either it sees a new token, or evict sees it.
  CREATE OR REPLACE FUNCTION fencepost_login.admit() RETURNS event_trigger
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  DECLARE
    the_lease text := current_setting('fencepost.lease', true);
    the_token text;
    bound     record;
    newest    bigint;
  BEGIN
    IF the_lease IS NULL AND current_setting('fencepost.login_lease', true) IS NULL THEN
      RETURN;
    END IF;
    the_token := nullif(current_setting('fencepost.token', true), '');
    SELECT * INTO bound FROM fencepost_login.logins() WHERE login = session_user OR lease = the_lease ORDER BY login <> session_user LIMIT 1;
    IF NOT FOUND THEN
      RETURN;
    ELSIF bound.login <> session_user THEN
      RAISE EXCEPTION 'wrong_lease: jobs of lease % must log in as %, not as %', bound.lease, bound.login, session_user
        USING ERRCODE = 'LF002', HINT = format('Run the job with PGUSER=%s, and use that login in its own settings, too.', fencepost_login.shell_word(bound.login));
    ELSIF bound.lease <> the_lease THEN
      RAISE EXCEPTION 'wrong_lease: login % belongs to lease %, not to %', bound.login, bound.lease, the_lease
        USING ERRCODE = 'LF002', HINT = format('Run the job under: fencepost lock %s --fence-login', fencepost_login.shell_word(bound.lease));
    END IF;

    -- lock connects before it has a token. The setting's new value shows it that this trigger runs.
    IF the_lease IS NOT NULL AND current_setting('fencepost.lock', true) = 'connecting' THEN
      IF the_token IS NOT NULL THEN
        RAISE EXCEPTION 'only lock may set fencepost.token and fencepost.lock' USING ERRCODE = 'invalid_parameter_value',
          HINT = format('Remove them where they are set, for example with: ALTER ROLE %I RESET fencepost.token', bound.login);
      END IF;
      PERFORM set_config('fencepost.lock', 'admitted', false);
      RETURN;
    END IF;

    IF the_lease IS NULL OR the_token IS NULL OR the_token !~ '^[1-9][0-9]*$' THEN
      RAISE EXCEPTION 'token_required: login % connects only with the token of lease %', bound.login, bound.lease
        USING ERRCODE = 'LF003', HINT = format(
          'Run the job under fencepost lock %s --fence-login, without a pooler, and have it pass PGOPTIONS on.', fencepost_login.shell_word(bound.lease));
    END IF;
    SELECT token INTO newest FROM fencepost_login.tokens WHERE lease = the_lease;
    IF the_token::bigint < newest THEN
      RAISE EXCEPTION 'stale_token: token % is too old, login % has accepted token %', the_token, bound.login, newest USING ERRCODE = 'LF001';
    ELSIF newest IS NULL OR the_token::bigint > newest AND NOT pg_is_in_recovery() THEN -- a standby may lag
      RAISE EXCEPTION 'token_required: lock has not stored token % of lease % in this database', the_token, the_lease
        USING ERRCODE = 'LF003', HINT = 'Give fencepost lock --fence-login the same database as the job.';
    END IF;
  END $$;

  -- Stores a token of the calling login's lease. It writes an equal one too, so that a retry waits for durability again.
  CREATE OR REPLACE FUNCTION fencepost_login.raise(the_token bigint) RETURNS void
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  DECLARE
    the_lease text := current_setting('fencepost.lease', true);
  BEGIN
    IF NOT EXISTS (SELECT FROM fencepost_login.logins() WHERE login = session_user AND lease = the_lease) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied: only the login of a lease raises its token';
    END IF;
    UPDATE fencepost_login.tokens SET token = the_token WHERE lease = the_lease AND token <= the_token;
    IF NOT FOUND THEN
      RAISE EXCEPTION 'stale_token: login % has accepted a newer token than %', session_user, the_token USING ERRCODE = 'LF001', HINT = format(
        'Only if the fencepost cluster is new, stop all jobs, and run as an administrator: UPDATE fencepost_login.tokens SET token = 0 WHERE lease = %L', the_lease);
    END IF;
  END $$;

  -- Ends the login's other sessions, and waits for them. Call it at READ COMMITTED, after raise has committed.
  -- It has only the caller's privileges: a login may end its own sessions, though not after SET ROLE.
  CREATE OR REPLACE FUNCTION fencepost_login.evict(the_token bigint, patience interval) RETURNS void
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET role = 'none' AS $$
  DECLARE
    pids     int[];
    starts   timestamptz[];
    suspects xid[];
    blocker  record;
  BEGIN
    PERFORM pg_stat_clear_snapshot();
    SELECT array_agg(pid), array_agg(backend_start) INTO pids, starts FROM pg_stat_activity
      WHERE usename = session_user AND datname = current_database() AND pid <> pg_backend_pid();
    -- If the token is still ours after the list was made, no newer job is on the list.
    IF NOT EXISTS (SELECT FROM fencepost_login.tokens JOIN fencepost_login.logins() USING (lease) WHERE login = session_user AND token = the_token) THEN
      RAISE EXCEPTION 'stale_token: % is not the current token of login %', the_token, session_user USING ERRCODE = 'LF001';
    END IF;
    LOOP
      PERFORM pg_stat_clear_snapshot();
      SELECT min(pid) AS pid, count(pg_terminate_backend(pid)) AS signalled INTO blocker
        FROM pg_stat_activity JOIN unnest(pids, starts) former (pid, backend_start) USING (pid, backend_start);
      EXIT WHEN blocker.signalled = 0;
      IF clock_timestamp() > statement_timestamp() + patience THEN
        RAISE object_in_use USING MESSAGE = 'a session of a former holder does not end',
          HINT = format('Look at its process on the server, and run: SELECT * FROM pg_stat_activity WHERE pid = %s', blocker.pid);
      END IF;
      PERFORM pg_sleep(0.01);
    END LOOP;

    -- A prepared transaction outlives its session, and shows only its role. Those of a healthy program end in a moment.
    suspects := ARRAY (SELECT transaction FROM pg_prepared_xacts
      WHERE database = current_database() AND (owner IS NULL OR pg_has_role(session_user, owner, 'MEMBER')));
    FOR attempt IN 1..40 LOOP
      SELECT gid, owner INTO blocker FROM pg_prepared_xacts WHERE transaction = ANY (suspects) LIMIT 1;
      IF NOT FOUND THEN
        RETURN;
      END IF;
      PERFORM pg_sleep(0.05);
    END LOOP;
    RAISE object_in_use USING MESSAGE = format('a prepared transaction of role %s may be that of a former holder', blocker.owner),
      HINT = format('Have its transaction manager finish it, or run as an administrator: ROLLBACK PREPARED %L', blocker.gid);
  END $$;

  -- Default privileges may have granted more. Everybody may read, because pg_dump fails otherwise.
  FOR command IN
    SELECT format('REVOKE ALL ON %s FROM %s CASCADE', object, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END) FROM (
      SELECT 'SCHEMA fencepost_login', nspowner, nspacl FROM pg_namespace WHERE nspname = 'fencepost_login'
      UNION ALL SELECT 'fencepost_login.tokens', relowner, relacl FROM pg_class WHERE oid = 'fencepost_login.tokens'::regclass
    ) objects (object, owner, acl), aclexplode(acl) WHERE grantee <> owner
  LOOP
    EXECUTE command;
  END LOOP;
  GRANT USAGE ON SCHEMA fencepost_login TO PUBLIC;
  GRANT SELECT ON fencepost_login.tokens TO PUBLIC;
  GRANT EXECUTE ON FUNCTION fencepost_login.logins, fencepost_login.raise, fencepost_login.evict TO PUBLIC;

  IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'fencepost_login') THEN
    CREATE EVENT TRIGGER fencepost_login ON login EXECUTE FUNCTION fencepost_login.admit();
  END IF;
  ALTER EVENT TRIGGER fencepost_login ENABLE ALWAYS;

  FOR wanted IN SELECT login, lease, rolsuper FROM (VALUES {logins}) given (login, lease) LEFT JOIN pg_roles ON rolname::text = login LOOP
    IF wanted.rolsuper IS NULL THEN
      RAISE EXCEPTION 'there is no login %', wanted.login USING HINT = format('Run: CREATE ROLE %I LOGIN', wanted.login);
    ELSIF wanted.login IN (session_user, current_user) THEN
      RAISE EXCEPTION 'login % runs this set-up, and would lock itself out', wanted.login USING HINT = 'Give the job a login of its own.';
    ELSIF wanted.rolsuper THEN
      RAISE EXCEPTION 'login % is a superuser', wanted.login USING HINT = 'Give the job a login of its own.';
    END IF;
    PERFORM pg_stat_clear_snapshot();
    SELECT * INTO bound FROM fencepost_login.logins() WHERE login = wanted.login OR lease = wanted.lease;
    IF FOUND AND (bound.login <> wanted.login OR bound.lease <> wanted.lease) THEN
      RAISE EXCEPTION 'login % already belongs to lease %', bound.login, bound.lease
        USING HINT = format('Each lease has one login of its own. To change it, stop the job, and add --unprotect-login %s', fencepost_login.shell_word(bound.login));
    ELSIF NOT FOUND AND EXISTS (SELECT FROM pg_stat_activity WHERE usename = wanted.login AND datname = current_database()) THEN
      RAISE EXCEPTION 'login % has open sessions, whose program would be locked out', wanted.login
        USING HINT = format('Stop the job, or give it a login of its own. To see them, run: SELECT * FROM pg_stat_activity WHERE usename = %L', wanted.login);
    ELSIF NOT FOUND AND EXISTS (SELECT FROM pg_stat_activity WHERE usesysid IS NOT NULL AND usename IS NULL AND datname = current_database()) THEN
      RAISE EXCEPTION 'a dropped login has open sessions, which may be those of a former holder'
        USING HINT = 'End them. To see them, run: SELECT * FROM pg_stat_activity WHERE usesysid IS NOT NULL AND usename IS NULL';
    END IF;
    INSERT INTO fencepost_login.tokens (lease) VALUES (wanted.lease) ON CONFLICT DO NOTHING;
    EXECUTE format('ALTER ROLE %I IN DATABASE %I SET fencepost.login_lease = %L', wanted.login, current_database(), wanted.lease);
  END LOOP;
  PERFORM set_config('search_path', callers_path, true);
END $set_up$;
