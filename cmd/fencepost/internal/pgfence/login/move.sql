        -- The lease moves, and its new login can't end the sessions of the former one.
        DECLARE
          former  oid := previous->>'role';
          blocker text;
        BEGIN
          -- Sessions with a token share this lock (see admit). It finds those that began after the
          -- login was freed, and keeps new ones out until the move commits.
          IF NOT pg_try_advisory_xact_lock(hashtextextended('fencepost login ' || wanted.lease, 0))
            -- Without pg_read_all_stats, backend_start is null.
            OR EXISTS (SELECT FROM pg_stat_activity WHERE usesysid = former AND datid = this_database
              AND coalesce(backend_start <= (previous->>'freed_at')::timestamptz, previous->'pids' @> to_jsonb(pid)))
          THEN
            RAISE object_in_use USING
              MESSAGE = format('login %s has open sessions, which may be those of a former holder of lease %s', previous->>'name', wanted.lease),
              HINT = format('Stop the job, and end them. To see them, run: SELECT * FROM pg_stat_activity WHERE usesysid = %s', former);
          END IF;
          -- evict finds those of the new login's roles.
          SELECT gid INTO blocker FROM pg_prepared_xacts
            WHERE database = current_database() AND pg_has_role(former, owner, 'MEMBER') AND NOT pg_has_role(wanted.role, owner, 'MEMBER');
          IF FOUND THEN
            RAISE object_in_use USING MESSAGE = format('a prepared transaction may be that of a former holder of lease %s', wanted.lease),
              HINT = format('Have its transaction manager finish it, or run as an administrator: ROLLBACK PREPARED %L', blocker);
          END IF;
          -- DISCARD ALL releases the lock. Such a session looks like that of any program that uses the freed login.
          IF EXISTS (SELECT FROM pg_stat_activity WHERE usesysid = former AND datid = this_database) THEN
            RAISE WARNING 'login % has connected since it was freed, and those sessions can still write', previous->>'name' USING HINT = format(
              'End any of a former holder before you start the job. To see them, run: SELECT * FROM pg_stat_activity WHERE usesysid = %s', former);
          END IF;
        END;
