  -- A session is in pg_stat_activity before this takes its snapshot. So either it sees a new token, or evict sees it.
  -- The roles and leases are written into its body. So other connections are quick and need nothing else
  -- of this schema, and an administrator can connect to repair it.
  EXECUTE replace(replace(replace($admit$
  CREATE OR REPLACE FUNCTION fencepost_login.admit() RETURNS event_trigger
  LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  DECLARE
    the_lease text := current_setting('fencepost.lease', true);
    the_token text;
    bound     record;
    newest    bigint;
  BEGIN
    IF current_setting('fencepost.login_lease', true) IS NULL AND to_regrole(quote_ident(session_user))::oid <> ALL ('<listed roles>') THEN
      IF the_lease IS NULL THEN
        RETURN;
      ELSIF hashtextextended(the_lease, 0) <> ALL ('<leases>') THEN
        RETURN;
      END IF;
    END IF;
    the_token := nullif(current_setting('fencepost.token', true), '');
    -- A move of the lease needs this lock for itself.
    IF the_token IS NOT NULL AND to_regrole(quote_ident(session_user))::oid = ANY ('<all roles>') THEN
      IF NOT pg_try_advisory_lock_shared(hashtextextended('fencepost login ' || the_lease, 0)) THEN
        RAISE EXCEPTION 'wrong_lease: lease % is moving to another login', the_lease USING ERRCODE = 'LF002';
      END IF;
    END IF;
    -- At these levels, the snapshot may be from before a move. A function's definition is always the newest.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
      IF (SELECT strpos(definition, prosrc) = 0
          AND (nullif(split_part(definition, '$json$', 2), '')::jsonb->'leases'->the_lease->>'role')::oid <> to_regrole(quote_ident(session_user))
        FROM pg_proc, pg_get_functiondef(oid) definition WHERE oid = 'fencepost_login.logins'::regproc)
      THEN
        RAISE EXCEPTION 'wrong_lease: lease % has moved to another login', the_lease USING ERRCODE = 'LF002';
      END IF;
    END IF;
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
      PERFORM set_config('fencepost.login_lease', bound.lease, false);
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
        USING ERRCODE = 'LF003', HINT = 'Give fencepost lock --fence-login the same database as the job. After a restore or a failover, start the job again.';
    END IF;
    -- No lock ends a session on a standby, and it survives a promotion.
    IF pg_is_in_recovery() THEN
      PERFORM set_config('default_transaction_read_only', 'on', false);
    END IF;
  END $$ $admit$,
    '<listed roles>', ARRAY (SELECT value->>'role' FROM jsonb_each(bindings) WHERE value->>'state' = 'listed')::text),
    '<leases>', ARRAY (SELECT hashtextextended(key, 0) FROM jsonb_each(bindings))::text),
    '<all roles>', ARRAY (SELECT value->>'role' FROM jsonb_each(bindings))::text);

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

  GRANT EXECUTE ON FUNCTION fencepost_login.logins, fencepost_login.raise, fencepost_login.evict TO PUBLIC;
