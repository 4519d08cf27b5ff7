BEGIN;
SET LOCAL client_min_messages = warning;
SET LOCAL fencepost.set_up = 'failed';
SAVEPOINT fencepost_set_up;

{script}
-- After an error, psql goes on and exits with 0, unless it loses its connection. The second
-- savepoint exists only if all has worked. psql's own commands would not be SQL to other tools.
SET LOCAL fencepost.set_up = 'done';
SAVEPOINT fencepost_set_up;
ROLLBACK TO fencepost_set_up;
DO $$ BEGIN
  IF current_setting('fencepost.set_up') = 'failed' THEN
    RAISE WARNING 'the set-up failed and changed nothing: see the first error. Disconnecting, so that psql fails too';
    SET LOCAL ROLE NONE;
    PERFORM pg_terminate_backend(pg_backend_pid());
  END IF;
END $$;
COMMIT;
