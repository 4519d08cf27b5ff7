
-- Protects and unprotects the named tables. If one is busy, this releases all of them, waits for that one, and begins again.
-- If it kept its locks, a job that writes two of the tables could die of a deadlock.
DO $$
DECLARE
  usual     text := current_setting('lock_timeout');
  give_up   timestamptz := clock_timestamp() + nullif(usual::interval, '0');
  -- An earlier statement's locks can't be released.
  has_locks boolean := EXISTS (SELECT FROM pg_locks JOIN fencepost.tables t ON t.relation = pg_locks.relation
    WHERE pid = pg_backend_pid() AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock'));
  patience  interval := '0';
  due       timestamptz;
  step      record;
  busy      regclass;
  blocked   boolean;
BEGIN
  PERFORM pg_advisory_xact_lock(hashtextextended('fencepost set-up', 0));
  FOR attempt IN 1..200 LOOP
    -- Tables that are written without a pause are never free at once. So later attempts let short transactions
    -- finish, but give way before a job that they hold up looks for a deadlock.
    IF attempt > 10 THEN
      patience := least(current_setting('deadlock_timeout')::interval, '1s') / 2;
    END IF;
    due := clock_timestamp() + patience;
    BEGIN
      IF busy IS NOT NULL AND NOT has_locks THEN
        BEGIN
          EXECUTE format('LOCK ONLY %s IN %s MODE', busy, CASE step.action WHEN 'protect' THEN 'SHARE ROW EXCLUSIVE' ELSE 'ACCESS EXCLUSIVE' END);
        EXCEPTION WHEN insufficient_privilege OR wrong_object_type OR undefined_table THEN -- then the attempts poll
        END;
      END IF;
      FOR step IN SELECT action, name::regclass AS target, by_column FROM (VALUES
        {tables}
      ) named (action, name, by_column) LOOP
        PERFORM set_config('lock_timeout', greatest(1, date_part('epoch', due - clock_timestamp()) * 1000)::int::text, true);
        IF step.action = 'protect' THEN
          PERFORM fencepost.protect(step.target, step.by_column::name);
        ELSE
          PERFORM fencepost.unprotect(step.target);
        END IF;
      END LOOP;
      PERFORM set_config('lock_timeout', usual, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      IF clock_timestamp() >= give_up THEN
        RAISE;
      END IF;
    END;
    PERFORM pg_sleep(random() / 10);
    SELECT relation, pg_backend_pid() = ANY (pg_blocking_pids(pid)) INTO busy, blocked FROM pg_locks
      WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND granted AND pid IS DISTINCT FROM pg_backend_pid()
        AND relation IN (SELECT fencepost.family(fencepost.root(step.target))) AND mode <> 'SIReadLock'
        AND (step.action = 'unprotect' OR mode NOT IN ('AccessShareLock', 'RowShareLock'))
      ORDER BY 2 DESC NULLS LAST, random() LIMIT 1;
    IF blocked THEN
      RAISE EXCEPTION 'a session that uses % waits for a lock that this transaction took earlier', busy USING ERRCODE = 'lock_not_available',
        HINT = 'Run the set-up again, in a transaction of its own. In Go, join its parts with Script or Plain.';
    END IF;
  END LOOP;
  RAISE EXCEPTION 'the set-up could not lock its tables in 200 attempts: % was busy', step.target USING ERRCODE = 'lock_not_available',
    HINT = 'Name one table at a time, or pause the jobs.';
END $$;
