  DECLARE
    wanted   record;
    bound    record;
    previous jsonb;
    how      text;
  BEGIN
    FOR wanted IN SELECT login, lease, oid AS role, rolsuper FROM (VALUES {protect}) given (login, lease) LEFT JOIN pg_roles ON rolname::text = login LOOP
      IF wanted.rolsuper IS NULL THEN
        RAISE EXCEPTION 'there is no login %', wanted.login USING HINT = format('Run: CREATE ROLE %I LOGIN', wanted.login);
      ELSIF wanted.login IN (session_user, current_user) THEN
        RAISE EXCEPTION 'login % runs this set-up, and would lock itself out', wanted.login USING HINT = 'Give the job a login of its own.';
      ELSIF wanted.rolsuper THEN
        RAISE EXCEPTION 'login % is a superuser', wanted.login USING HINT = 'Give the job a login of its own.';
      END IF;
      PERFORM pg_stat_clear_snapshot();
      SELECT value->>'name' AS login, key AS lease INTO bound FROM jsonb_each(bindings)
        WHERE value->>'state' <> 'freed' AND (value->>'name' = wanted.login OR key = wanted.lease);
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

      previous := bindings->wanted.lease;
      CONTINUE WHEN previous->>'state' = 'setting';
      IF (previous->>'role')::oid <> wanted.role THEN
{move.sql}
      ELSIF previous IS NULL AND to_regclass('fencepost_login.tokens') IS NOT NULL THEN
        IF EXISTS (SELECT FROM fencepost_login.tokens WHERE lease = wanted.lease AND token > 0) THEN
          RAISE WARNING 'lease % has a token here, but its former login is unknown', wanted.lease
            USING HINT = format('If that was not %s, end its sessions before you start the job.', wanted.login);
        END IF;
      END IF;

      BEGIN
        EXECUTE format('ALTER ROLE %I IN DATABASE %I SET fencepost.login_lease = %L', wanted.login, current_database(), wanted.lease);
        how := 'setting';
      EXCEPTION WHEN insufficient_privilege THEN
        how := 'listed';
        -- 0.5.0 frees a login by resetting that setting, which would silently do nothing. PostgreSQL denies
        -- it to this administrator only if the role has some setting here. This one is the default anyway.
        BEGIN
          EXECUTE format('ALTER ROLE %I IN DATABASE %I SET trace_notify = off', wanted.login, current_database());
        EXCEPTION WHEN insufficient_privilege THEN
          NULL; -- then it denies that, too
        END;
      END;
      bindings := bindings || jsonb_build_object(wanted.lease, jsonb_build_object('role', wanted.role, 'name', wanted.login, 'state', how));
    END LOOP;
  END;
