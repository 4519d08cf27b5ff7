  -- PostgreSQL runs a login trigger in a transaction with the login's defaults.
  DECLARE
    server_default text;
    affected       record;
  BEGIN
    SELECT reset_val INTO server_default FROM pg_settings
      WHERE name = 'default_transaction_isolation' AND source NOT IN ('user', 'database user', 'client');
    IF NOT FOUND AND has_table_privilege('pg_file_settings', 'SELECT') AND has_function_privilege('pg_show_all_file_settings()', 'EXECUTE') THEN
      SELECT setting INTO server_default FROM pg_file_settings WHERE name = 'default_transaction_isolation' ORDER BY seqno DESC;
    END IF;
    FOR affected IN
      SELECT rolname IN (SELECT login FROM fencepost_login.logins()) AS fenced, string_agg(quote_ident(rolname), ', ' ORDER BY rolname) AS logins
      FROM pg_roles r, LATERAL (
        -- The most specific setting comes last, and wins.
        SELECT jsonb_object_agg(split_part(setting, '=', 1), split_part(setting, '=', 2) ORDER BY setrole, setdatabase) AS defaults
        FROM pg_db_role_setting, unnest(setconfig) setting WHERE setrole IN (0, r.oid) AND setdatabase IN (0, this_database)) s
      WHERE rolcanlogin AND has_database_privilege(r.oid, this_database, 'CONNECT')
        AND lower(coalesce(defaults->>'default_transaction_isolation', server_default)) = 'serializable'
        AND (defaults->>'event_triggers')::bool IS NOT FALSE
      GROUP BY 1 ORDER BY 1
    LOOP
      RAISE WARNING 'these % logins default to SERIALIZABLE: %', CASE WHEN affected.fenced THEN 'fenced' ELSE 'unfenced' END, affected.logins USING
        DETAIL = 'With a login trigger, they can''t connect to a standby. If they also default to READ ONLY and DEFERRABLE, '
          'connecting to the primary waits for serializable writers.',
        HINT = CASE WHEN affected.fenced THEN 'Have the job choose its isolation level after it has connected, and then lower that default.'
          ELSE format('For each, run: ALTER ROLE name IN DATABASE %I SET event_triggers = off. It then fires no event trigger at all, '
            'and a job that uses it by mistake is not refused.', current_database()) END || ' See docs/guide/fence-login.md.';
    END LOOP;
  END;
