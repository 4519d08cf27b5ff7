-- Refuses changes under outdated fencing tokens. Running this again keeps all watermarks.
-- Begin every transaction that changes a resource with:
--
--   SELECT fencepost_guard('orders', 'payroll', 42);

DO $$ BEGIN
  -- Set-ups take turns, for example those of several machines that deploy at once.
  PERFORM pg_advisory_xact_lock(hashtextextended('fencepost set-up', 0));
  -- An administrator may have changed the privileges of these objects, so this set-up leaves them alone.
  PERFORM set_config('fencepost.granted', ARRAY (SELECT o.oid FROM (
      SELECT oid, oid, nspacl FROM pg_namespace UNION ALL SELECT oid, relnamespace, relacl FROM pg_class
      UNION ALL SELECT oid, pronamespace, proacl FROM pg_proc) o (oid, namespace, acl)
    WHERE o.acl IS NOT NULL AND o.namespace = (SELECT typnamespace FROM pg_type WHERE typname = 'caller' AND typnamespace = to_regnamespace('fencepost')))::text, false);
END $$;

CREATE SCHEMA IF NOT EXISTS fencepost;

CREATE TABLE IF NOT EXISTS fencepost.watermarks (
  resource    text   PRIMARY KEY,
  lease       text   NOT NULL, -- whose tokens this resource accepts
  token       bigint NOT NULL, -- the greatest one that it has accepted
  transaction bigint NOT NULL  -- the one that raised it
);
-- CREATE INDEX IF NOT EXISTS would lock the table even if the index exists, and so stop all holders.
DO $$ BEGIN
  IF to_regclass('fencepost.watermarks_of_sessions') IS NULL THEN
    CREATE UNIQUE INDEX watermarks_of_sessions ON fencepost.watermarks (resource, lease, token);
  END IF;
END $$;

-- Each guarded transaction updates its session's row, so a holder's transactions don't conflict
-- with each other. Raising the watermark cascades to these rows: it waits for the running
-- transactions, and fails with 40001 if its snapshot misses one that has committed.
CREATE UNLOGGED TABLE IF NOT EXISTS fencepost.sessions (
  resource    text   NOT NULL,
  lease       text   NOT NULL,
  token       bigint NOT NULL,
  pid         int    NOT NULL,
  transaction bigint NOT NULL,
  -- The call that was resolved and authorized, so that the next one need not be.
  called      text,
  caller      name   NOT NULL,
  schemas     name[] NOT NULL,
  FOREIGN KEY (resource, lease, token) REFERENCES fencepost.watermarks (resource, lease, token) ON UPDATE CASCADE ON DELETE CASCADE
) WITH (fillfactor = 30);
DO $$ BEGIN
  IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'fencepost.sessions'::regclass AND attname = 'generation') THEN
    RETURN;
  END IF;
  -- Holders and successors queue behind a waiting LOCK, so it waits in short rounds.
  FOR attempt IN 1..10 LOOP
    DECLARE
      usual text := current_setting('lock_timeout');
    BEGIN
      PERFORM set_config('lock_timeout', (attempt * 500)::text, true);
      LOCK fencepost.sessions;
      PERFORM set_config('lock_timeout', usual, true);
      EXIT;
    EXCEPTION WHEN lock_not_available THEN
      IF attempt = 10 THEN
        RAISE EXCEPTION 'the guard can''t be upgraded while a dump or a long guarded transaction is running'
          USING ERRCODE = 'lock_not_available', HINT = 'Run this again when that has ended.';
      END IF;
      PERFORM pg_sleep(0.5);
    END;
  END LOOP;
  -- An open snapshot keeps the old versions of a row, which then fill page after page. A row that has moved
  -- to another page gets a higher generation. Lookups begin with the highest, and so skip the full pages.
  ALTER TABLE fencepost.sessions ADD page bigint, ADD generation bigint NOT NULL DEFAULT txid_current();
  DROP INDEX IF EXISTS fencepost.sessions_by_call, fencepost.sessions_by_resource;
  CREATE INDEX sessions_by_call ON fencepost.sessions (called, pid, generation);
  CREATE INDEX sessions_by_resource ON fencepost.sessions (resource, pid, generation);
  CREATE UNIQUE INDEX IF NOT EXISTS sessions_last_turn ON fencepost.sessions (resource) WHERE pid = 0; -- see take_turn
END $$;

-- The protected tables. Partitions have the resource of their parent.
CREATE TABLE IF NOT EXISTS fencepost.tables (
  relation  regclass PRIMARY KEY,
  resource  text     NOT NULL,
  by_column name
);

-- The names under which tables were protected. A name keeps its resource when its table is renamed,
-- replaced or unprotected, so a token that was refused under that name stays refused.
CREATE TABLE IF NOT EXISTS fencepost.names (
  namespace     name,
  name          name,
  resource      text    NOT NULL,
  by_column     name,
  protected     boolean NOT NULL, -- false after --unprotect and --remove
  table_oid     oid,              -- these two find the column after it was renamed
  column_number smallint,
  PRIMARY KEY (namespace, name)
);

-- The watermark of a name that tables of several schemas had in common. Nobody knows whose it
-- was, so it binds only its own lease, and only until the resource has a watermark.
CREATE TABLE IF NOT EXISTS fencepost.inherited (
  resource text   PRIMARY KEY,
  lease    text   NOT NULL,
  token    bigint NOT NULL
);

-- A successor that has to wait or retry announces here which token it replaces, so that a busy
-- former holder starts no more transactions. Only a sequence survives a rollback.
-- The upper half is a hash of the token, the lower half the second at which the takeover is overdue.
-- An even notice holds until that second. An odd one holds for as long as a successor is waiting.
CREATE SEQUENCE IF NOT EXISTS fencepost.replaced MINVALUE -9223372036854775808;

DO $$
DECLARE
  undo text;
BEGIN
  -- Default privileges may have made the new tables writable.
  FOR undo IN SELECT format('REVOKE %s ON fencepost.%I FROM %s', a.privilege_type, c.relname, coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'))
    FROM pg_class c, aclexplode(c.relacl) a
    WHERE c.relnamespace = 'fencepost'::regnamespace AND a.grantee <> c.relowner AND a.privilege_type <> 'SELECT'
      AND c.oid <> ALL (current_setting('fencepost.granted')::oid[])
      AND (c.relname IN ('sessions', 'tables', 'names', 'inherited', 'replaced') OR c.relname = 'watermarks' AND NOT EXISTS (SELECT FROM fencepost.watermarks))
  LOOP
    EXECUTE undo;
  END LOOP;
  IF to_regtype('fencepost.caller') IS NULL THEN
    -- A SECURITY DEFINER function can't see who called it, but its argument is checked before it starts.
    CREATE DOMAIN fencepost.caller AS name CHECK (VALUE = current_user);
    CREATE FUNCTION fencepost.takeover_timeout() RETURNS interval LANGUAGE sql STABLE AS 'SELECT interval ''10s''';
  END IF;
END $$;

-- The resource that a name means. All names of a protected table mean the same one.
CREATE OR REPLACE FUNCTION fencepost.resolve(called text, schemas name[]) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  head  text := split_part(called, '/', 1);
  tail  text := substr(called, length(head) + 1);
  short name := regexp_replace(head, '^.*[.]', '');
  hit   record;
BEGIN
  WITH existing AS (
    SELECT n.nspname, c.relname, c.relnamespace, t.resource, t.by_column
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
      LEFT JOIN LATERAL (SELECT * FROM fencepost.tables t WHERE t.relation = c.oid
        OR c.relispartition AND t.relation IN (SELECT pg_partition_ancestors(c.oid)) LIMIT 1) t ON true
      WHERE c.relname = short AND c.relkind IN ('r', 'p', 'f')
  ), candidate AS ( -- what a name has meant counts more than the table that has it now
    SELECT coalesce(e.nspname, m.namespace) AS nspname, e.relnamespace, e.relname IS NULL AS gone, coalesce(m.resource, e.resource) AS resource,
           CASE WHEN m.resource IS NULL THEN e.by_column ELSE m.by_column END AS by_column
      FROM existing e FULL JOIN (SELECT * FROM fencepost.names WHERE name = short) m ON m.namespace = e.nspname)
  SELECT c.*, nspname = ANY (schemas) OR head <> short AS certain, count(resource) OVER (PARTITION BY gone) AS candidates INTO hit
    FROM candidate c
    WHERE head IN (short::text, nspname || '.' || short) AND (resource IS NOT NULL OR nspname = ANY (schemas))
    ORDER BY nspname <> ALL (schemas), gone, array_position(schemas, nspname) LIMIT 1;
  IF hit.resource IS NULL OR tail <> '' AND hit.by_column IS NULL THEN
    IF hit.certain AND hit.nspname <> 'public' AND strpos(head, '.') = 0 AND (
      SELECT bool_and(c.relnamespace <> hit.relnamespace) FROM fencepost.tables t JOIN pg_class c ON c.oid = t.relation
        WHERE t.resource = head AND (tail = '' OR t.by_column IS NOT NULL)) THEN
      RETURN hit.nspname || '.' || called; -- the short name is the resource of another schema's table
    END IF;
    RETURN called;
  ELSIF NOT hit.certain AND EXISTS (SELECT FROM fencepost.tables t WHERE t.resource = head) THEN
    RETURN called;
  ELSIF NOT hit.certain AND hit.candidates > 1 THEN
    RAISE EXCEPTION 'several protected tables are named %: write schema.%', head, called USING ERRCODE = 'ambiguous_alias';
  END IF;
  RETURN hit.resource || tail;
END $$;

CREATE OR REPLACE FUNCTION fencepost.may_write(who name, relation oid) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT has_any_column_privilege(who, relation, 'INSERT, UPDATE') OR has_table_privilege(who, relation, 'DELETE, TRUNCATE')
$$;

-- The views that pass writes on to these tables with their owner's privileges. A view of several
-- tables does not count: it may only read ours.
CREATE OR REPLACE FUNCTION fencepost.writing_views(tables oid[]) RETURNS SETOF oid
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH RECURSIVE up (relation) AS (
    SELECT unnest(tables) UNION
    SELECT v.oid FROM up JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = up.relation AND d.classid = 'pg_rewrite'::regclass
      JOIN pg_rewrite r ON r.oid = d.objid JOIN pg_class v ON v.oid = r.ev_class
      WHERE v.relkind = 'v' AND fencepost.may_write(pg_get_userbyid(v.relowner), up.relation) AND pg_relation_is_updatable(v.oid, true) <> 0
        AND NOT EXISTS (SELECT FROM pg_options_to_table(v.reloptions) WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END)
        AND NOT EXISTS (SELECT FROM pg_depend o WHERE (o.classid, o.objid, o.refclassid) = (d.classid, d.objid, d.refclassid) AND o.refobjid NOT IN (v.oid, up.relation)))
  SELECT relation FROM up WHERE relation <> ALL (tables)
$$;

-- Refuses a role that may not write the resource's tables. If its name is that of no table,
-- the role must be able to write or create some table.
CREATE OR REPLACE FUNCTION fencepost.authorize(caller name, id text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  head   text := split_part(id, '/', 1);
  tables oid[];
BEGIN
  IF has_table_privilege(caller, 'fencepost.watermarks'::regclass, 'UPDATE') THEN
    RETURN;
  END IF;
  SELECT array_agg(c.oid) INTO tables FROM fencepost.tables t JOIN pg_class c ON c.oid = t.relation WHERE t.resource IN (head, id);
  IF tables IS NULL THEN
    SELECT array_agg(c.oid) INTO tables FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
      WHERE c.relname = regexp_replace(head, '^.*[.]', '')::name AND head IN (c.relname::text, n.nspname || '.' || c.relname)
        AND c.relkind IN ('r', 'p', 'f', 'v') AND n.nspname !~ '^(pg_|information_schema$|fencepost$)';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
       WHERE (c.oid = ANY (tables) OR tables IS NULL AND c.relkind IN ('r', 'p', 'f', 'v') AND n.nspname !~ '^(pg_|information_schema$)')
         AND fencepost.may_write(caller, c.oid))
     AND NOT EXISTS (SELECT FROM pg_namespace n WHERE tables IS NULL AND n.nspname !~ '^pg_'
       AND has_schema_privilege(caller, n.oid, 'CREATE') AND NOT has_schema_privilege('public', n.oid, 'CREATE')) THEN
    IF NOT EXISTS (SELECT FROM fencepost.writing_views(tables) v WHERE fencepost.may_write(caller, v)) THEN
      RAISE EXCEPTION 'permission denied: role % may not write %, so it may not guard it', caller, id USING ERRCODE = 'insufficient_privilege',
        HINT = CASE WHEN tables IS NULL THEN format('To let it guard every resource: GRANT UPDATE ON fencepost.watermarks TO %I', caller)
          ELSE format('If it writes through a function or view, let it guard with an empty view: CREATE VIEW %1$I AS SELECT FROM %2$s WHERE false; GRANT DELETE ON %1$I TO %3$I',
            'may_guard_' || head, tables[1]::regclass, caller) END;
    END IF;
  END IF;
END $$;

-- In a function with an argument of type name, and in those that it calls, text has the collation "C".
-- So the lookups below name the collation of their index, which they could not use otherwise.

-- Fails unless the watermark admits the token.
CREATE OR REPLACE FUNCTION fencepost.admit(mark fencepost.watermarks, lease text, token bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  IF mark.lease <> lease THEN
    RAISE EXCEPTION 'wrong_lease: % accepts tokens of lease % only, not of %', mark.resource, mark.lease, lease USING ERRCODE = 'LF002';
  ELSIF mark.token > token THEN
    RAISE EXCEPTION 'stale_token: token % is too old, % has accepted token %', token, mark.resource, mark.token
      USING ERRCODE = 'LF001', HINT = 'Stop this work: the lease has had a newer holder. If even a new token is refused, '
        'it comes from another fencepost cluster, or the watermark is wrong: see docs/guide/database-life.md.';
  END IF;
END $$;

-- Raises the watermark, or returns false after waiting wait_ms for a lock.
CREATE OR REPLACE FUNCTION fencepost.raise(id text, new_lease text, new_token bigint, notice bigint, wait_ms int) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
  overdue bigint;
BEGIN
  PERFORM set_config('lock_timeout', wait_ms::text, true);
  INSERT INTO fencepost.watermarks VALUES (id, new_lease, new_token, txid_current()) ON CONFLICT DO NOTHING;
  IF FOUND THEN
    DELETE FROM fencepost.inherited WHERE resource = id COLLATE "default";
  END IF;
  PERFORM FROM fencepost.watermarks WHERE resource = id COLLATE "default" AND lease = new_lease AND token < new_token FOR UPDATE;
  IF FOUND THEN
    DELETE FROM fencepost.sessions WHERE resource = id COLLATE "default";
    -- A crash empties fencepost.sessions. A prepared transaction survives it, and then only its advisory locks show it.
    IF EXISTS (SELECT FROM pg_prepared_xact()) AND EXISTS (SELECT FROM fencepost.former_holders(id, new_lease, new_token) f WHERE f.pid IS NULL) THEN
      PERFORM pg_sleep(wait_ms / 1000.0);
      RAISE EXCEPTION 'a former holder''s prepared transaction blocks %', id USING HINT = 'Commit it or roll it back: see pg_prepared_xacts.',
        ERRCODE = CASE WHEN current_setting('transaction_isolation') LIKE 'read %' THEN 'lock_not_available' ELSE 'serialization_failure' END;
    END IF;
    UPDATE fencepost.watermarks SET token = new_token, transaction = txid_current() WHERE resource = id COLLATE "default";
  END IF;
  IF current_setting('synchronous_commit') = 'off' THEN -- a crash could undo this commit, and let the former holder in again
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  RETURN true;
EXCEPTION WHEN lock_not_available OR serialization_failure THEN
  overdue := extract(epoch FROM clock_timestamp() + fencepost.takeover_timeout() + interval '2s')::bigint & -2;
  IF SQLSTATE = '40001' THEN
    PERFORM setval('fencepost.replaced', notice | overdue);
    RAISE;
  ELSIF pg_sequence_last_value('fencepost.replaced') & ~4294967294 IS DISTINCT FROM notice | 1 THEN -- else an earlier attempt has started the clock
    PERFORM setval('fencepost.replaced', notice | overdue | 1);
  END IF;
  RETURN false;
END $$;

-- Shows a transaction's token in two shared advisory locks, which end with it and which nobody waits for.
-- Like limit_idle, it has no SET clause, so that it is inlined.
CREATE OR REPLACE FUNCTION fencepost.show_token(key bigint, token bigint) RETURNS boolean
LANGUAGE sql AS $$
  SELECT pg_try_advisory_xact_lock_shared((key >> 32)::int, (token >> 32)::int)
     AND pg_try_advisory_xact_lock_shared((key << 32 >> 32)::int, (token << 32 >> 32)::int)
$$;

-- Whether the current role may end this session. The usual cases need no query of pg_roles, which costs
-- more than the rest of the guard. A superuser counts as a member of every role, so a login that lacks one is none.
CREATE OR REPLACE FUNCTION fencepost.may_end_session() RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF session_user = current_user OR pg_has_role('pg_signal_backend', 'USAGE') AND NOT pg_has_role(session_user, 'pg_execute_server_program', 'MEMBER') THEN
    RETURN true;
  END IF;
  RETURN (SELECT o.rolsuper OR NOT s.rolsuper AND (pg_has_role('pg_signal_backend', 'USAGE') OR pg_has_role(s.oid, 'USAGE'))
    FROM pg_roles o, pg_roles s WHERE o.rolname = current_user AND s.rolname = session_user);
END $$;

-- Limits this transaction's idle time to the takeover timeout, since a successor may lack the
-- permission to end the session. A longer limit stays only if the guard's owner has it. Returns true.
CREATE OR REPLACE FUNCTION fencepost.limit_idle() RETURNS boolean
LANGUAGE sql AS $$
  SELECT CASE WHEN current_setting('idle_in_transaction_session_timeout') = '0'
      OR current_setting('idle_in_transaction_session_timeout')::interval > fencepost.takeover_timeout() AND NOT fencepost.may_end_session()
    THEN set_config('idle_in_transaction_session_timeout', (date_part('epoch', fencepost.takeover_timeout()) * 1000)::int::text, true) IS NOT NULL
    ELSE true END
$$;

-- The other running transactions that have called the guard for the resource, with their tokens. A prepared one has no pid.
CREATE OR REPLACE FUNCTION fencepost.holders(id text, lease text) RETURNS TABLE (pid int, transaction text, token bigint)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  SELECT l.pid, l.virtualtransaction,
         max(l.objid::bigint) FILTER (WHERE l.classid::bigint = (key >> 32) & 4294967295) << 32
       | max(l.objid::bigint) FILTER (WHERE l.classid::bigint = key & 4294967295)
    FROM pg_locks l, hashtextextended(id || ' ' || lease, 0) key
    WHERE l.locktype = 'advisory' AND l.objsubid = 2 AND l.pid IS DISTINCT FROM pg_backend_pid()
      AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
    GROUP BY 1, 2
$$;

CREATE OR REPLACE FUNCTION fencepost.former_holders(id text, lease text, token bigint) RETURNS TABLE (pid int, transaction text)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  SELECT h.pid, h.transaction FROM fencepost.holders(id, lease) h WHERE h.token < $3
$$;

-- When the takeover of a resource is overdue, counted from its first attempt, which may have been cancelled.
CREATE OR REPLACE FUNCTION fencepost.overdue_at(id text, lease text) RETURNS timestamptz
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
  SELECT to_timestamp(notice & 4294967295) FROM pg_sequence_last_value('fencepost.replaced') notice
    WHERE notice >> 32 = hashint8extended(coalesce((SELECT token FROM fencepost.watermarks WHERE resource = id COLLATE "default"), 0), hashtextextended(id || ' ' || lease, 0)) >> 32
$$;

-- Ends the sessions that are still in one of these transactions; false if that is not permitted.
-- Behind a pooler, a session's next transaction may be somebody else's.
CREATE OR REPLACE FUNCTION fencepost.evict(id text, lease text, token bigint, transactions text[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  one       text;
  permitted boolean := true;
BEGIN
  FOREACH one IN ARRAY transactions LOOP
    BEGIN
      PERFORM pg_terminate_backend(f.pid) FROM fencepost.former_holders(id, lease, token) f WHERE f.transaction = one;
    EXCEPTION WHEN insufficient_privilege THEN
      permitted := false;
    END;
  END LOOP;
  RETURN permitted;
END $$;

-- Forgets the sessions that have ended.
CREATE OR REPLACE FUNCTION fencepost.sweep(id text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  -- A transaction keeps its first list of sessions. One that has connected since would lose its row, and wait for us.
  PERFORM pg_stat_clear_snapshot();
  DELETE FROM fencepost.sessions WHERE resource = id COLLATE "default" AND ctid = ANY (ARRAY (SELECT ctid FROM fencepost.sessions
    WHERE resource = id COLLATE "default" AND pid > 0 AND pid NOT IN (SELECT a.pid FROM pg_stat_get_activity(NULL) a) FOR UPDATE SKIP LOCKED));
  PERFORM pg_stat_clear_snapshot(); -- nor should the caller get our list
EXCEPTION WHEN serialization_failure THEN -- somebody else was faster
END $$;

-- This session's row for a call. Like page_of, it has no SET clause, so that it is inlined.
CREATE OR REPLACE FUNCTION fencepost.find_session(the_name text, the_lease text, the_token bigint, the_caller name, the_schemas name[])
RETURNS TABLE (address tid, resource text, transaction bigint)
LANGUAGE sql STABLE AS $$
  SELECT ctid, resource, transaction FROM fencepost.sessions WHERE called = the_name COLLATE "default" AND pid = pg_backend_pid()
      AND lease = the_lease AND token = the_token AND caller = the_caller AND schemas = the_schemas
    ORDER BY generation DESC LIMIT 1
$$;

CREATE OR REPLACE FUNCTION fencepost.page_of(address tid) RETURNS bigint
LANGUAGE sql STABLE AS $$
  SELECT (address::text::point)[0]::bigint
$$;

-- Writes this transaction's id into a row of fencepost.sessions; false if a successor or a set-up has changed that row.
CREATE OR REPLACE FUNCTION fencepost.stamp(address tid, the_name text, the_lease text, the_token bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
  UPDATE fencepost.sessions SET transaction = txid_current(), page = fencepost.page_of(ctid),
      generation = CASE WHEN page <> fencepost.page_of(ctid) THEN txid_current() ELSE generation END
    WHERE ctid = address AND called IS NOT DISTINCT FROM the_name AND lease = the_lease AND token = the_token;
  RETURN FOUND;
END $$;

-- Shows this transaction's token to successors, and fails if one is already taking over from it.
CREATE OR REPLACE FUNCTION fencepost.announce(id text, the_lease text, the_token bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
  notice bigint := pg_sequence_last_value('fencepost.replaced');
  key    bigint := hashtextextended(id || ' ' || the_lease, 0);
  shown  boolean := fencepost.show_token(key, the_token);
BEGIN
  IF notice >> 32 = hashint8extended(the_token, key) >> 32 THEN
    IF notice & 1 = 0 AND notice & 4294967295 > date_part('epoch', clock_timestamp())
        OR notice & 1 = 1 AND EXISTS (SELECT FROM fencepost.holders(id, the_lease) h WHERE h.token > the_token) THEN
      PERFORM fencepost.admit(w, the_lease, the_token) FROM fencepost.watermarks w WHERE resource = id COLLATE "default";
      RAISE EXCEPTION 'stale_token: token % is too old, a newer one is taking over %', the_token, id USING ERRCODE = 'LF001';
    END IF;
  END IF;
  RETURN shown;
END $$;

-- Locks the watermark, fails unless it is this token, and records the transaction in fencepost.sessions.
CREATE OR REPLACE FUNCTION fencepost.lock_watermark(id text, the_name text, the_lease text, the_token bigint, concurrent boolean,
  the_caller name, the_schemas name[]) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  mark fencepost.watermarks;
  own  tid;
BEGIN
  IF concurrent THEN
    SELECT * INTO mark FROM fencepost.watermarks WHERE resource = id COLLATE "default" FOR KEY SHARE;
  ELSE
    SELECT * INTO mark FROM fencepost.watermarks WHERE resource = id COLLATE "default" FOR NO KEY UPDATE;
  END IF;
  IF (mark.lease, mark.token) IS DISTINCT FROM (the_lease, the_token) THEN
    PERFORM fencepost.admit(mark, the_lease, the_token);
    RAISE EXCEPTION 'the watermark of % was lowered or deleted meanwhile: retry', id USING ERRCODE = 'serialization_failure';
  END IF;
  SELECT address INTO own FROM fencepost.find_session(the_name, the_lease, the_token, the_caller, the_schemas) WHERE resource = id;
  IF FOUND AND fencepost.stamp(own, the_name, the_lease, the_token) THEN
    RETURN;
  END IF;
  INSERT INTO fencepost.sessions VALUES (id, the_lease, the_token, pg_backend_pid(), txid_current(), the_name, the_caller, the_schemas);
  IF hashint8(txid_current()) % 16 = 0 AND mark.transaction <> txid_current() THEN
    PERFORM fencepost.sweep(id);
  END IF;
END $$;

-- Repeats a concurrent call that this session has made before. It returns false if there was none,
-- or if a successor has announced itself: then fencepost.enter decides. This is the hot path, and
-- PL/pgSQL prepares each expression anew in each transaction, so it has only one, and repeats the statement of stamp.
CREATE OR REPLACE FUNCTION fencepost.reenter(the_name text, the_lease text, the_token bigint,
  the_caller fencepost.caller, the_schemas name[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  key bigint;
BEGIN
  UPDATE fencepost.sessions SET transaction = txid_current(), page = fencepost.page_of(ctid),
      generation = CASE WHEN page <> fencepost.page_of(ctid) THEN txid_current() ELSE generation END
    WHERE ctid = (SELECT address FROM fencepost.find_session(the_name, the_lease, the_token, the_caller, the_schemas))
      AND called IS NOT DISTINCT FROM the_name AND lease = the_lease AND token = the_token
    RETURNING hashtextextended(resource || ' ' || lease, 0) INTO key;
  RETURN FOUND AND fencepost.show_token(key, the_token) AND fencepost.limit_idle()
    AND pg_sequence_last_value('fencepost.replaced') >> 32 IS DISTINCT FROM hashint8extended(the_token, key) >> 32;
END $$;

-- One attempt to guard. It returns NULL on success, and the resource if its watermark is locked.
-- It first ends the overdue transactions, as far as the guard's owner may.
-- (A sequential scan would make all SERIALIZABLE transactions conflict, and a plan that sorts would read all old versions.
-- Once the table has grown, PostgreSQL would also plan each lookup anew.)
CREATE OR REPLACE FUNCTION fencepost.enter(the_name text, the_lease text, the_token bigint, concurrent boolean,
  the_caller fencepost.caller, the_schemas name[], wait_ms int, overdue text[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  id    text;
  known boolean;
  key   bigint;
  done  boolean; -- assigning to it is faster than PERFORM
  mark  fencepost.watermarks;
BEGIN
  IF the_token IS NULL OR the_token <= 0 THEN
    RAISE EXCEPTION 'a fencing token is a number above 0, not %', the_token;
  ELSIF the_name IS NULL OR the_lease IS NULL OR the_caller IS NULL THEN
    RAISE EXCEPTION 'the guard needs a resource and a lease, not NULL';
  END IF;
  SELECT resource INTO id FROM fencepost.find_session(the_name, the_lease, the_token, the_caller, the_schemas);
  known := FOUND;
  IF NOT known THEN
    id := fencepost.resolve(the_name, the_schemas);
    PERFORM fencepost.authorize(the_caller, id);
  END IF;

  done := fencepost.announce(id, the_lease, the_token);
  done := fencepost.limit_idle();

  IF NOT known THEN
    SELECT * INTO mark FROM fencepost.watermarks WHERE resource = id COLLATE "default";
    IF NOT FOUND THEN
      PERFORM fencepost.admit((id, lease, token, 0), the_lease, the_token) FROM fencepost.inherited WHERE resource = id COLLATE "default" AND lease = the_lease;
    END IF;
    PERFORM fencepost.admit(mark, the_lease, the_token);
    IF mark.token IS DISTINCT FROM the_token THEN
      key := hashtextextended(id || ' ' || the_lease, 0);
      done := fencepost.evict(id, the_lease, the_token, overdue);
      IF NOT fencepost.raise(id, the_lease, the_token, hashint8extended(coalesce(mark.token, 0), key) >> 32 << 32, wait_ms) THEN
        RETURN id;
      END IF;
    END IF;
  END IF;
  PERFORM fencepost.lock_watermark(id, the_name, the_lease, the_token, concurrent, the_caller, the_schemas);
  RETURN NULL;
END $$;

-- Waits for former holders, and ends their sessions after the takeover timeout. It runs as the
-- caller, since every role may end its own sessions. If one of the caller's own timeouts is shorter,
-- it uses half of that. (PostgreSQL has transaction_timeout since version 17.)
CREATE OR REPLACE FUNCTION fencepost.take_over(id text, called text, lease text, token bigint, concurrent boolean, schemas name[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  began    timestamptz := clock_timestamp();
  give_up  interval := nullif(current_setting('lock_timeout')::interval, '0');
  due      timestamptz := least(began + fencepost.takeover_timeout(), fencepost.overdue_at(id, lease), began + give_up / 2,
    statement_timestamp() + nullif(current_setting('statement_timeout')::interval, '0') / 2,
    transaction_timestamp() + nullif(current_setting('transaction_timeout', true)::interval, '0') / 2);
  round    interval;
  seen     text[] := ARRAY (SELECT f.transaction FROM fencepost.former_holders(id, lease, token) f);
  overdue  text[] := '{}';
  denied   boolean := false;
BEGIN
  LOOP
    IF clock_timestamp() < due THEN
      round := least((due - began) / 10, interval '1s', due - clock_timestamp());
    ELSE
      round := least(2 * current_setting('deadlock_timeout')::interval, give_up / 2); -- long enough to detect a deadlock
      overdue := seen;
      denied := NOT fencepost.evict(id, lease, token, overdue);
    END IF;
    seen := ARRAY (SELECT f.transaction FROM fencepost.former_holders(id, lease, token) f);
    EXIT WHEN fencepost.enter(called, lease, token, concurrent, current_user, schemas, greatest(1, date_part('epoch', round) * 1000)::int, overdue) IS NULL;
    IF denied AND EXISTS (SELECT FROM fencepost.former_holders(id, lease, token) f WHERE f.transaction = ANY (overdue)) THEN
      RAISE EXCEPTION 'a former holder blocks %, and its session could not be ended', id USING ERRCODE = 'lock_not_available',
        HINT = 'Connect all holders as one role, or grant pg_signal_backend to the owner of schema fencepost.';
    ELSIF clock_timestamp() > began + give_up THEN
      RAISE EXCEPTION 'lock timeout while guarding %', id USING ERRCODE = 'lock_not_available';
    END IF;
  END LOOP;
END $$;

-- Records the turn of a transaction that has guarded; false if its snapshot misses the last one.
-- Each turn updates the resource's row with pid -1. The first one also writes a row with pid 0, whose unique index
-- catches a snapshot that has neither. (On the row that is updated, that index would check all old versions.)
CREATE OR REPLACE FUNCTION fencepost.take_turn(the_name text, the_lease text, the_token bigint, the_caller name, the_schemas name[]) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  id   text;
  turn tid;
BEGIN
  SELECT resource INTO STRICT id FROM fencepost.find_session(the_name, the_lease, the_token, the_caller, the_schemas) WHERE transaction = txid_current();
  SELECT ctid INTO turn FROM fencepost.sessions WHERE resource = id COLLATE "default" AND pid = -1 AND lease = the_lease AND token = the_token ORDER BY generation DESC LIMIT 1;
  IF FOUND THEN
    RETURN fencepost.stamp(turn, NULL, the_lease, the_token);
  END IF;
  INSERT INTO fencepost.sessions SELECT id, the_lease, the_token, pid, txid_current(), NULL, '', '{}' FROM unnest(ARRAY[0, -1]) pid
    ON CONFLICT (resource) WHERE pid = 0 DO UPDATE SET transaction = excluded.transaction;
  RETURN true;
EXCEPTION WHEN serialization_failure THEN
  RETURN false;
END $$;

-- Guards, and returns false if the snapshot misses a commit of the same token: then roll back and retry.
-- Above READ COMMITTED, a transaction takes its snapshot before it waits for its turn.
CREATE OR REPLACE FUNCTION fencepost.guard_fresh(resource text, lease text, token bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
  locked text := fencepost.enter(resource, lease, token, false, current_user, pg_catalog.current_schemas(false), 50, '{}');
BEGIN
  IF locked IS NOT NULL THEN
    PERFORM fencepost.take_over(locked, resource, lease, token, false, pg_catalog.current_schemas(false));
  END IF;
  RETURN fencepost.take_turn(resource, lease, token, current_user, pg_catalog.current_schemas(false));
END $$;

-- The guard under a name that works with every search_path.
CREATE OR REPLACE FUNCTION fencepost.guard(resource text, lease text, token bigint, concurrent boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  locked text;
BEGIN
  IF concurrent AND fencepost.reenter(resource, lease, token, current_user, pg_catalog.current_schemas(false)) THEN
    RETURN;
  ELSIF concurrent IS NOT TRUE THEN
    IF NOT fencepost.guard_fresh(resource, lease, token) AND pg_catalog.current_setting('transaction_isolation') = 'repeatable read' THEN
      RAISE WARNING 'this transaction does not see the last commit of token % on %: its snapshot is older', token, resource
        USING HINT = 'Use READ COMMITTED or SERIALIZABLE. Or call fencepost.guard_fresh, and retry the transaction if it returns false.';
    END IF;
    RETURN;
  END IF;
  locked := fencepost.enter(resource, lease, token, concurrent, current_user, pg_catalog.current_schemas(false), 50, '{}');
  IF locked IS NOT NULL THEN
    PERFORM fencepost.take_over(locked, resource, lease, token, concurrent, pg_catalog.current_schemas(false));
  END IF;
END $$;

