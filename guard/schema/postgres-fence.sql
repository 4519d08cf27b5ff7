-- A connection may carry its token in the settings fencepost.lease and fencepost.token, as under
-- 'fencepost lock --fence'. Protected tables then guard its transactions themselves.

DO $$ BEGIN
  IF to_regclass('fencepost.watermarks_of_values') IS NULL THEN
    CREATE INDEX watermarks_of_values ON fencepost.watermarks (lease, split_part(resource, '/', 1), token) WHERE strpos(resource, '/') > 0;
  END IF;
END $$;

-- A concurrent call with the connection's token, which never creates or raises a watermark. It fails if the
-- token is stale, and returns false if it is not the watermark for any other reason.
CREATE OR REPLACE FUNCTION fencepost.fence(id text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  the_lease  text := current_setting('fencepost.lease', true);
  the_token  bigint := nullif(current_setting('fencepost.token', true), '');
  -- In a cascade or a SECURITY DEFINER function, current_user is not the role that has chosen the settings.
  the_caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
  no_path    name[] := '{""}'; -- keeps this row apart from those of calls, whose names were resolved
  own        record;
  mark       fencepost.watermarks;
  done       boolean;
BEGIN
  SELECT * INTO own FROM fencepost.find_session(id, the_lease, the_token, the_caller, no_path) WHERE resource = id;
  IF own.transaction = txid_current() THEN
    RETURN true;
  ELSIF NOT FOUND THEN
    SELECT * INTO mark FROM fencepost.watermarks WHERE resource = id AND lease = the_lease AND token >= the_token;
    IF NOT FOUND THEN
      RETURN false;
    END IF;
    IF NOT has_schema_privilege(the_caller, 'fencepost', 'USAGE') OR NOT has_function_privilege(the_caller, 'fencepost.enter'::regproc, 'EXECUTE') THEN
      RAISE EXCEPTION 'permission denied: role % may not call the guard', the_caller USING ERRCODE = 'insufficient_privilege';
    END IF;
    PERFORM fencepost.authorize(the_caller, id);
    PERFORM fencepost.admit(mark, the_lease, the_token);
  END IF;
  done := fencepost.announce(id, the_lease, the_token);
  IF NOT fencepost.may_end_session() THEN
    done := fencepost.limit_idle();
  END IF;
  IF own.address IS NULL OR NOT fencepost.stamp(own.address, id, the_lease, the_token) THEN
    PERFORM fencepost.lock_watermark(id, id, the_lease, the_token, true, the_caller, no_path);
  END IF;
  RETURN true;
END $$;

-- The statement trigger that guards before any row is locked. Its arguments are those of fencepost.guarded,
-- which refuses the rows that this one has not guarded.
CREATE OR REPLACE FUNCTION fencepost.fence_statement() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  done boolean;
BEGIN
  IF TG_NARGS = 1 THEN
    done := fencepost.fence(TG_ARGV[0]);
  ELSE -- the rows are not known yet, so it guards every value that has this token, or a newer one
    PERFORM fencepost.fence(resource) FROM fencepost.watermarks
      WHERE lease = current_setting('fencepost.lease', true) AND split_part(resource, '/', 1) = TG_ARGV[0] AND strpos(resource, '/') > 0
        AND token >= current_setting('fencepost.token')::bigint;
  END IF;
  RETURN NULL;
END $$;

-- Guards a row's resource with the connection's token, or fails. A write can miss the statement trigger:
-- a new partition has none, and it does not fire for a write through an unprotected parent.
CREATE OR REPLACE FUNCTION fencepost.fence_row(id text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  the_lease text := nullif(current_setting('fencepost.lease', true), '');
  the_token bigint := nullif(current_setting('fencepost.token', true), '');
BEGIN
  IF the_lease IS NULL OR the_token IS NULL THEN
    RAISE EXCEPTION 'token_required: this connection has only one of the settings fencepost.lease and fencepost.token' USING ERRCODE = 'LF003';
  ELSIF NOT fencepost.fence(id) THEN
    PERFORM fencepost.admit(w, the_lease, the_token) FROM fencepost.watermarks w WHERE resource = id;
    RAISE EXCEPTION 'token_required: this connection has token % of lease %, which is not the watermark of %', the_token, the_lease, id
      USING ERRCODE = 'LF003', HINT = format('Add --fence %s to fencepost lock, or call the guard once with this token.', id);
  END IF;
END $$;

-- Triggers fire in the order of their names, so this one precedes fencepost_guarded.
CREATE OR REPLACE FUNCTION fencepost.put_fence_trigger(target regclass, arguments text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  -- An upgrade has locked fencepost.sessions. It must not wait for the table's writers, which wait for that.
  IF EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation = 'fencepost.sessions'::regclass AND mode = 'AccessExclusiveLock') THEN
    BEGIN
      EXECUTE format('LOCK ONLY %s IN SHARE ROW EXCLUSIVE MODE NOWAIT', target);
    EXCEPTION WHEN lock_not_available THEN
      RAISE WARNING '% is busy. It stays protected, but run this once more before you use fencepost lock --fence', target;
      RETURN;
    END;
  END IF;
  PERFORM fencepost.put_trigger(target, 'fencepost_fence', 'BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE', format(
    $f$FOR EACH STATEMENT WHEN ((current_setting('fencepost.token'::text, true) <> ''::text)) EXECUTE FUNCTION fencepost.fence_statement(%s)$f$, arguments));
  -- It also fires with session_replication_role=replica. Replication itself has no token.
  IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = target AND tgname = 'fencepost_fence' AND tgenabled <> 'A') THEN
    BEGIN
      EXECUTE format('ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER fencepost_fence', target);
    EXCEPTION WHEN object_in_use OR insufficient_privilege THEN
      RAISE WARNING '% is protected, but checks no token under session_replication_role=replica: %', target, SQLERRM
        USING HINT = format('As its owner, run: ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER fencepost_fence', target);
    END;
  END IF;
END $$;

-- A superuser may upgrade another role's guard. The functions that this adds must run with the same privileges as the others.
DO $$
DECLARE
  statement text;
BEGIN
  FOR statement IN SELECT format('ALTER FUNCTION %s OWNER TO %s', p.oid::regprocedure, e.proowner::regrole) FROM pg_proc p, pg_proc e
    WHERE e.oid = 'fencepost.enter'::regproc AND p.pronamespace = e.pronamespace AND p.proowner <> e.proowner AND p.proname IN (
      'announce', 'column_value', 'compile_columns', 'fence', 'fence_row', 'fence_statement', 'find_session',
      'lock_watermark', 'page_of', 'put_fence_trigger', 'stamp', 'take_turn')
  LOOP
    EXECUTE statement;
  END LOOP;
END $$;

