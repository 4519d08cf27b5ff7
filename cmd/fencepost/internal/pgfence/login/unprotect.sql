  -- A freed login's token stays, and so does the trigger: on some minor versions, dropping or
  -- disabling it locks everybody out of a standby (PostgreSQL's commit 97b5c5aa).
  DECLARE
    login text;
    bound record;
  BEGIN
    FOREACH login IN ARRAY ARRAY[{unprotect}]::text[] LOOP
      SELECT key AS lease, value->>'state' AS state INTO bound FROM jsonb_each(bindings) WHERE value->>'name' = login AND value->>'state' <> 'freed';
      IF bound.state = 'listed' AND NOT may_change THEN
        RAISE insufficient_privilege USING MESSAGE = format('permission denied to free login %s', login),
          HINT = 'Run this as the owner of the schema fencepost_login.';
      END IF;
      BEGIN
        EXECUTE format('ALTER ROLE %I IN DATABASE %I RESET %s', login, current_database(),
          CASE bound.state WHEN 'listed' THEN 'trace_notify' ELSE 'fencepost.login_lease' END);
      EXCEPTION WHEN insufficient_privilege THEN
        IF bound.state = 'setting' THEN
          RAISE;
        END IF;
      END;
      IF bound.lease IS NOT NULL THEN
        bindings := jsonb_set(bindings, ARRAY[bound.lease, 'state'], '"freed"');
      END IF;
    END LOOP;

    -- A login that an older version has freed counts as freed now.
    PERFORM pg_stat_clear_snapshot();
    SELECT bindings || coalesce(jsonb_object_agg(key, value || jsonb_build_object('freed_at', clock_timestamp(),
        'pids', ARRAY (SELECT pid FROM pg_stat_activity WHERE usesysid = (value->>'role')::oid AND datid = this_database))), '{}')
      INTO bindings FROM jsonb_each(bindings) WHERE value->>'state' = 'freed' AND value->'freed_at' IS NULL;
  END;
