
-- The triggers of version 0.4.0 lack ENABLE ALWAYS. Nobody has named these tables, so this does not wait for
-- their writers, and takes a limited number of locks.
DO $$
DECLARE
  usual     text := current_setting('lock_timeout');
  remaining regclass[] := ARRAY (SELECT tgrelid FROM pg_trigger WHERE tgname = 'fencepost_fence' AND tgenabled = 'O');
  target    regclass;
BEGIN
  PERFORM set_config('lock_timeout', '1', true);
  FOREACH target IN ARRAY remaining[1:500] LOOP
    BEGIN
      EXECUTE format('ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER fencepost_fence', target);
      remaining := array_remove(remaining, target);
    EXCEPTION WHEN lock_not_available OR object_in_use OR insufficient_privilege THEN
    END;
  END LOOP;
  PERFORM set_config('lock_timeout', usual, true);
  IF remaining <> '{}' THEN
    RAISE WARNING 'these tables need --protect once more, unless this set-up has it: %', array_to_string(remaining, ', ')
      USING DETAIL = 'They stay protected, but until then they check no token under session_replication_role=replica.';
  END IF;
END $$;
