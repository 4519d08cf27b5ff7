
-- Protects and unprotects the named tables. If one is busy, this releases all of them, waits for that one, and begins again.
-- If it kept its locks, a job that writes two of the tables could die of a deadlock.
-- Tables in constant use are never free at once, so a later attempt also waits briefly for the others, where that is safe.
DO $$
DECLARE
  steps     jsonb := (SELECT jsonb_agg(named) FROM (VALUES
        {tables}
      ) named (action, name, by_column));
  usual     text := current_setting('lock_timeout');
  give_up   timestamptz := clock_timestamp() + nullif(usual::interval, '0');
  -- An earlier statement's locks can't be released.
  has_locks boolean := EXISTS (SELECT FROM pg_locks JOIN fencepost.tables t ON t.relation = pg_locks.relation
    WHERE pid = pg_backend_pid() AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock'));
  -- An upgrade leaves out a busy table's fencepost_fence: see fencepost.put_fence_trigger.
  upgrading boolean := EXISTS (SELECT FROM pg_locks
    WHERE pid = pg_backend_pid() AND relation = 'fencepost.sessions'::regclass AND mode = 'AccessExclusiveLock');
  required  text[] := ARRAY['fencepost_guarded', 'fencepost_guarded_row'] || CASE WHEN NOT upgrading THEN ARRAY['fencepost_fence'] END;
  -- A session looks for a deadlock once, after it has waited for its deadlock_timeout, and fails if it finds one.
  timeouts  interval[] := ARRAY[current_setting('deadlock_timeout')::interval];
  connected oid[];
  setting   record;
  -- Ends the message of a set-up that gives up after a setting has shortened its waits.
  shortened text := '';
  -- How long the set-up may wait in all while it holds a table.
  budget    interval := least('200ms', nullif(usual::interval, '0'));
  spent     interval := '0';
  began     timestamptz;
  waits     int := 0;
  member    regclass;
  step      record;
  busy      regclass;
  blocked   boolean;
BEGIN
  PERFORM pg_advisory_xact_lock(hashtextextended('fencepost set-up', 0));
  BEGIN
    connected := ARRAY (SELECT usesysid FROM pg_stat_activity WHERE datname = current_database());
    PERFORM pg_stat_clear_snapshot(); -- or the rest of the transaction would get our list
  EXCEPTION WHEN insufficient_privilege THEN -- the sessions are hidden
  END;
  -- The logins of jobs may have other timeouts than this session. Every login may connect by default, so that alone makes it no job's.
  BEGIN
    FOR setting IN SELECT split_part(entry, '=', 2) AS value, coalesce('login ' || quote_ident(login.rolname), 'all logins') AS owner
      FROM pg_db_role_setting LEFT JOIN pg_roles login ON login.oid = setrole, unnest(setconfig) entry
      WHERE split_part(entry, '=', 1) = 'deadlock_timeout'
        AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        AND (setrole = 0 OR login.rolcanlogin AND has_database_privilege(login.oid, current_database(), 'CONNECT')
          AND (setdatabase <> 0 OR setrole = ANY (connected) OR EXISTS (
            SELECT FROM pg_roles r, jsonb_to_recordset(steps) named (name text), fencepost.family(fencepost.root(name::regclass)) relation
              WHERE pg_has_role(login.oid, r.oid, 'MEMBER') -- SET ROLE keeps the login's settings
                AND (has_table_privilege(r.oid, relation, 'DELETE, TRUNCATE, TRIGGER')
                  OR has_any_column_privilege(r.oid, relation, 'SELECT, INSERT, UPDATE, REFERENCES')))))
    LOOP
      -- The catalogue has the value as it was typed. lock_timeout has the same units, and every role may set it.
      timeouts := set_config('lock_timeout', setting.value, true)::interval || timeouts;
      IF timeouts[1] / 5 < budget THEN
        budget := timeouts[1] / 5;
        shortened := format('. deadlock_timeout = %s, which is set for %s, has shortened the waits of the set-up', current_setting('lock_timeout'), setting.owner);
      END IF;
      PERFORM set_config('lock_timeout', usual, true);
    END LOOP;
  EXCEPTION WHEN insufficient_privilege THEN -- the catalogue is hidden
  WHEN undefined_function THEN -- an old guard, for which only the first attempt works, and that doesn't wait
  END;
  -- This session's own timeout comes last: if it is one of those above, the message can say whose it is.
  IF current_setting('deadlock_timeout')::interval / 5 < budget THEN
    budget := current_setting('deadlock_timeout')::interval / 5;
    shortened := format('. deadlock_timeout = %s, which is set for the server or this session, has shortened the waits of the set-up', current_setting('deadlock_timeout'));
  END IF;
  FOR attempt IN 1..200 LOOP
    EXIT WHEN waits = 50; -- each wait holds up the writers of a table
    IF NOT has_locks THEN
      spent := '0';
    END IF;
    BEGIN
      IF busy IS NOT NULL AND NOT has_locks THEN
        BEGIN
          EXECUTE format('LOCK ONLY %s IN %s MODE', busy, step.lock_mode);
          waits := waits + 1;
        EXCEPTION WHEN insufficient_privilege OR wrong_object_type OR undefined_table THEN -- then the attempts poll
        END;
      END IF;
      PERFORM set_config('lock_timeout', '1', true); -- CREATE TRIGGER has no NOWAIT
      FOR step IN SELECT action, name::regclass AS target, by_column,
          CASE action WHEN 'protect' THEN 'SHARE ROW EXCLUSIVE' ELSE 'ACCESS EXCLUSIVE' END AS lock_mode
          FROM jsonb_to_recordset(steps) named (action text, name text, by_column text) LOOP
        -- lock_timeout limits each wait, not their sum. So lock the tables whose triggers will change one by one, parents first.
        IF attempt > 1 THEN
          FOR member IN SELECT relation
            FROM fencepost.root(step.target) root, fencepost.kept_resource(root) id, decode('00', 'hex') nul,
              fencepost.family(root) WITH ORDINALITY f (relation, rank),
              pg_has_role((SELECT relowner FROM pg_class WHERE oid = relation), 'USAGE') owned, -- only an owner can ENABLE ALWAYS
              LATERAL (SELECT count(*) AS present, count(*) FILTER (WHERE tgname = ANY (required)
                  AND (tgenabled = 'A' OR tgenabled = 'O' AND (tgname <> 'fencepost_fence' OR NOT owned))
                  AND tgargs = convert_to(id, getdatabaseencoding()) || nul || coalesce(convert_to(step.by_column, getdatabaseencoding()) || nul, '')) AS intact
                FROM pg_trigger WHERE tgrelid = relation AND tgname IN ('fencepost_fence', 'fencepost_guarded', 'fencepost_guarded_row')) triggers
            WHERE CASE step.action WHEN 'protect' THEN intact < cardinality(required) ELSE present > 0 END ORDER BY rank
          LOOP
            BEGIN
              EXECUTE format('LOCK ONLY %s IN %s MODE NOWAIT', member, step.lock_mode);
            EXCEPTION WHEN insufficient_privilege OR wrong_object_type OR undefined_table THEN -- then the change itself tries
            WHEN lock_not_available THEN
              IF spent >= budget OR EXISTS (
                SELECT FROM pg_locks GROUP BY pid
                  HAVING bool_or(database = (SELECT oid FROM pg_database WHERE datname = current_database())) AND (
                    -- A session in our way waits, perhaps for us.
                    bool_or(relation = member AND mode <> 'SIReadLock' AND (step.action = 'unprotect' OR mode NOT IN ('AccessShareLock', 'RowShareLock')))
                      AND bool_or(NOT granted)
                    -- We hold a weaker lock here, so a session in our way that began to wait for it would fail at once.
                    OR bool_or(relation = member) AND pid = pg_backend_pid()
                    -- A session is about to look for a deadlock, and the one in our way could close the cycle during our wait.
                    OR bool_or(EXISTS (SELECT FROM unnest(timeouts) t WHERE clock_timestamp() - waitstart BETWEEN 0.6 * t AND 1.5 * t)))) THEN
                RAISE;
              END IF;
              PERFORM set_config('lock_timeout', ceil(1000 * extract(epoch FROM budget - spent))::text, true);
              began := clock_timestamp();
              BEGIN
                EXECUTE format('LOCK ONLY %s IN %s MODE', member, step.lock_mode);
              EXCEPTION WHEN lock_not_available THEN
                spent := budget;
                RAISE;
              END;
              spent := spent + (clock_timestamp() - began);
              PERFORM set_config('lock_timeout', '1', true);
            END;
          END LOOP;
        END IF;
        IF step.action = 'protect' THEN
          PERFORM fencepost.protect(step.target, step.by_column::name);
        ELSE
          PERFORM fencepost.unprotect(step.target);
        END IF;
      END LOOP;
      PERFORM set_config('lock_timeout', usual, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      IF clock_timestamp() >= give_up AND shortened <> '' THEN
        RAISE EXCEPTION '%', SQLERRM || shortened USING ERRCODE = 'lock_not_available';
      ELSIF clock_timestamp() >= give_up THEN
        RAISE;
      END IF;
    END;
    PERFORM pg_sleep(random() / 10);
    SELECT relation, pg_backend_pid() = ANY (pg_blocking_pids(pid)) INTO busy, blocked FROM pg_locks
      WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND granted AND pid IS DISTINCT FROM pg_backend_pid()
        AND relation IN (SELECT fencepost.family(fencepost.root(step.target))) AND mode <> 'SIReadLock'
        AND (step.action = 'unprotect' OR mode NOT IN ('AccessShareLock', 'RowShareLock'))
      -- A parent's lock also frees the partitions that are written through it.
      ORDER BY 2 DESC NULLS LAST, (attempt % 2 = 1 AND relation = fencepost.root(step.target)) DESC, random() LIMIT 1;
    IF blocked THEN
      RAISE EXCEPTION 'a session that uses % waits for a lock that this transaction took earlier', busy USING ERRCODE = 'lock_not_available',
        HINT = 'Run the set-up again, in a transaction of its own. In Go, join its parts with Script or Plain.';
    END IF;
  END LOOP;
  RAISE EXCEPTION 'the set-up never found all its tables free at once: % was busy%', step.target, shortened USING ERRCODE = 'lock_not_available',
    HINT = CASE WHEN has_locks THEN 'Run the set-up in a transaction of its own, or pause the jobs. In Go, join its parts with Script or Plain.'
      ELSE 'Run the set-up once for each table. If one table fails on its own, pause the jobs that write it or its partitions.' END;
END $$;
