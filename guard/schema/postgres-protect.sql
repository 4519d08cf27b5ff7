-- Whether this session has logged in as a direct member of the role fencepost_maintenance.
-- pg_has_role would also be true for superusers. Since version 16, whoever creates a role becomes
-- a member that can only administer it, which does not count either.
CREATE OR REPLACE FUNCTION fencepost.maintains() RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
  the_role       oid := to_regrole('fencepost_maintenance');
  the_login      oid := to_regrole(quote_ident(session_user));
  -- These stand in for the columns that older versions lack.
  inherit_option boolean := true;
  set_option     boolean := true;
BEGIN
  PERFORM FROM pg_auth_members WHERE roleid = the_role AND member = the_login AND (inherit_option OR set_option);
  RETURN FOUND;
END $$;

-- The present name of the column by which a table was protected: it may have been renamed since.
-- NULL if it was dropped, or if the table was restored from a dump, which changes the numbers.
CREATE OR REPLACE FUNCTION fencepost.find_column(target regclass, recorded name) RETURNS name
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN (SELECT attname FROM pg_attribute WHERE attrelid = target AND NOT attisdropped
      AND (attname = recorded OR attnum IN (SELECT column_number FROM fencepost.names WHERE table_oid = target AND by_column = recorded))
    ORDER BY attname = recorded DESC LIMIT 1);
END $$;

-- The trigger of protected tables. Its arguments are the resource and, optionally, a column.
CREATE OR REPLACE FUNCTION fencepost.guarded() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  the_column text;
  tails      text[]; -- what follows the table's resource: '' or '/7'
  tail       text;
  id         text;
  has_token  boolean;
BEGIN
  -- A session that has not written fencepost.sessions lately is no holder, so it is asked first whether it is
  -- exempt. These counters decide only the order of the checks.
  IF pg_stat_get_xact_tuples_updated('fencepost.sessions'::regclass) = 0 AND pg_stat_get_xact_tuples_inserted('fencepost.sessions'::regclass) = 0 THEN
    IF current_setting('track_counts') = 'on'
        AND concat(current_setting('fencepost.lease', true), current_setting('fencepost.token', true)) = '' AND fencepost.maintains() THEN
      RETURN coalesce(NEW, OLD);
    END IF;
  END IF;
  IF TG_NARGS = 1 THEN -- the hot path
    id := TG_ARGV[0]; -- a subscript inside the query would cost more
    PERFORM FROM fencepost.sessions WHERE resource = id AND pid = pg_backend_pid() AND transaction = txid_current() ORDER BY generation DESC LIMIT 1;
    IF FOUND THEN
      RETURN coalesce(NEW, OLD);
    END IF;
    -- A statement may change no row, as a cascade often does. So the row trigger decides, if there is one.
    IF TG_NAME = 'fencepost_guarded' AND TG_OP <> 'TRUNCATE'
        AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = TG_RELID AND tgname = 'fencepost_guarded_row' AND tgenabled IN ('O', 'A')) THEN
      RETURN NULL;
    END IF;
    tails := ARRAY[''];
  ELSE
    the_column := TG_ARGV[1];
    LOOP
      tails := CASE WHEN TG_OP <> 'INSERT' THEN ARRAY['/' || fencepost.column_value(OLD, TG_RELID, the_column)] END
            || CASE WHEN TG_OP <> 'DELETE' THEN ARRAY['/' || fencepost.column_value(NEW, TG_RELID, the_column)] END;
      EXIT WHEN tails[1] IS NOT NULL OR the_column IS DISTINCT FROM TG_ARGV[1];
      the_column := fencepost.find_column(fencepost.root(TG_RELID), TG_ARGV[1]);
      EXIT WHEN the_column = TG_ARGV[1];
    END LOOP;
  END IF;
  FOREACH tail IN ARRAY tails LOOP
    id := TG_ARGV[0] || tail;
    PERFORM FROM fencepost.sessions WHERE resource = id AND pid = pg_backend_pid() AND transaction = txid_current() ORDER BY generation DESC LIMIT 1;
    CONTINUE WHEN FOUND;
    has_token := concat(current_setting('fencepost.lease', true), current_setting('fencepost.token', true)) <> '';
    EXIT WHEN NOT has_token AND fencepost.maintains();
    -- A table that has taken another one's name belongs to that name's resource, even before the next set-up.
    id := coalesce(CASE WHEN TG_NAME IN ('fencepost_guarded', 'fencepost_guarded_row') THEN (fencepost.name_of(fencepost.root(TG_RELID))).resource END,
      TG_ARGV[0]) || tail;
    PERFORM FROM fencepost.sessions WHERE resource = id AND pid = pg_backend_pid() AND transaction = txid_current() ORDER BY generation DESC LIMIT 1;
    CONTINUE WHEN FOUND;
    -- A call of version 0.1.0 that began before the upgrade. A restored row has the number of another server's transaction.
    PERFORM FROM fencepost.watermarks WHERE resource = id AND transaction = txid_current() AND age(xmin) <= 0;
    CONTINUE WHEN FOUND;
    IF has_token AND id IS NOT NULL THEN
      PERFORM fencepost.fence_row(id);
      CONTINUE;
    END IF;
    IF the_column IS NULL AND TG_NARGS > 1 THEN
      RAISE EXCEPTION 'token_required: table % is guarded by column %, which it no longer has', TG_TABLE_NAME, TG_ARGV[1]
        USING ERRCODE = 'LF003', HINT = 'Repeat the set-up with the column''s new name. That keeps the watermarks.';
    END IF;
    RAISE EXCEPTION 'token_required: %', CASE
        WHEN id IS NULL THEN format('table %s is guarded by column %s, so it can''t be truncated or have NULL there', TG_TABLE_NAME, the_column)
        ELSE format('call fencepost_guard(%L, ...) in this transaction before you change table %s', id, TG_TABLE_NAME) END
      USING ERRCODE = 'LF003', HINT = 'Or run the job under fencepost lock --fence, and see that its driver gets PGOPTIONS: docs/guide/fence.md. '
        'Migrations and administrators log in as a member of fencepost_maintenance: see docs/guide/database-life.md.';
  END LOOP;
  RETURN coalesce(NEW, OLD);
END $$;

-- Makes fencepost_guard and fencepost_guard_concurrent available in a schema. The latter is
-- PL/pgSQL, since the body of an SQL function is parsed in each call.
CREATE OR REPLACE FUNCTION fencepost.publish(namespace regnamespace) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  granted  oid[] := ARRAY (SELECT oid FROM pg_proc WHERE pronamespace = namespace AND proname ~ '^fencepost_guard' AND proacl IS NOT NULL);
  new_call regprocedure;
BEGIN
  EXECUTE format($f$
    CREATE OR REPLACE FUNCTION %1$s.fencepost_guard(resource text, lease text, token bigint) RETURNS void
      LANGUAGE sql AS 'SELECT fencepost.guard($1, $2, $3, false)';
    CREATE OR REPLACE FUNCTION %1$s.fencepost_guard_concurrent(resource text, lease text, token bigint) RETURNS void
      LANGUAGE plpgsql AS 'BEGIN
        IF NOT fencepost.reenter($1, $2, $3, current_user, pg_catalog.current_schemas(false)) THEN
          PERFORM fencepost.guard($1, $2, $3, true);
        END IF;
      END'$f$, namespace);
  FOR new_call IN SELECT oid FROM pg_proc
    WHERE pronamespace = namespace AND proname IN ('fencepost_guard', 'fencepost_guard_concurrent') AND oid <> ALL (granted)
      AND oidvectortypes(proargtypes) = 'text, text, bigint'
  LOOP
    EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', new_call);
  END LOOP;
END $$;

-- Carries the watermarks of another name over to a resource, and to its rows if by_row.
-- If unsure, the name may have meant another table.
CREATE OR REPLACE FUNCTION fencepost.inherit(id text, alias text, by_row boolean, unsure boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  old  fencepost.watermarks;
  heir text;
BEGIN
  FOR old IN SELECT * FROM fencepost.watermarks WHERE alias <> id AND (resource = alias OR by_row AND starts_with(resource, alias || '/')) FOR UPDATE LOOP
    heir := id || substr(old.resource, length(alias) + 1);
    IF unsure THEN
      UPDATE fencepost.watermarks SET token = old.token WHERE resource = heir AND lease = old.lease AND token < old.token;
      INSERT INTO fencepost.inherited SELECT heir, old.lease, old.token WHERE NOT EXISTS (SELECT FROM fencepost.watermarks WHERE resource = heir)
        ON CONFLICT (resource) DO UPDATE SET lease = old.lease, token = old.token;
      CONTINUE;
    END IF;
    INSERT INTO fencepost.watermarks AS w VALUES (heir, old.lease, old.token, 0)
      ON CONFLICT (resource) DO UPDATE SET token = greatest(w.token, old.token) WHERE w.lease = old.lease;
    IF NOT FOUND THEN
      RAISE EXCEPTION '% and % are one resource, but belong to different leases', id, old.resource
        USING HINT = 'Delete the wrong one from fencepost.watermarks, and run this again.';
    END IF;
  END LOOP;
END $$;

-- A table with its partitions and children.
CREATE OR REPLACE FUNCTION fencepost.family(target regclass) RETURNS SETOF regclass
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH RECURSIVE down (relation) AS (SELECT target::oid UNION SELECT inhrelid FROM down JOIN pg_inherits ON inhparent = relation)
  SELECT relation::regclass FROM down
$$;

-- The topmost protected table that a table belongs to, or else the table itself.
CREATE OR REPLACE FUNCTION fencepost.root(target regclass) RETURNS regclass
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH RECURSIVE up (relation, height) AS (
    SELECT target::oid, 0 UNION ALL SELECT inhparent, height + 1 FROM up JOIN pg_inherits ON inhrelid = relation)
  SELECT relation::regclass FROM up WHERE height = 0 OR relation IN (SELECT t.relation FROM fencepost.tables t) ORDER BY height DESC LIMIT 1
$$;

-- The row of fencepost.names for the name that a table has now.
CREATE OR REPLACE FUNCTION fencepost.name_of(target regclass) RETURNS fencepost.names
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT m.* FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN fencepost.names m ON (m.namespace, m.name) = (n.nspname, c.relname)
    WHERE c.oid = target
$$;

-- Records that the name which a table has now means this resource.
CREATE OR REPLACE FUNCTION fencepost.record_name(target regclass, id text, the_column name, is_protected boolean) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  INSERT INTO fencepost.names
    SELECT n.nspname, c.relname, id, the_column, is_protected, c.oid, (SELECT attnum FROM pg_attribute WHERE attrelid = c.oid AND attname = the_column)
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = target
    ON CONFLICT (namespace, name) DO UPDATE
      SET resource = id, by_column = the_column, protected = is_protected, table_oid = target, column_number = excluded.column_number;
  UPDATE fencepost.names SET by_column = the_column WHERE resource = id AND by_column IS DISTINCT FROM the_column;
$$;

-- The resource that a table keeps at a set-up: that of its name, or else its own. NULL if it needs a new one.
-- That includes a detached partition and a swapped-out table, whose resource stays with the table that has its name.
CREATE OR REPLACE FUNCTION fencepost.kept_resource(target regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT id FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
      coalesce((fencepost.name_of(target)).resource, (SELECT resource FROM fencepost.tables WHERE relation = target)) id
    WHERE c.oid = target AND (id IN (c.relname::text, n.nspname || '.' || c.relname) OR NOT EXISTS (
      SELECT FROM fencepost.names m JOIN pg_namespace s ON s.nspname = m.namespace JOIN pg_class o ON (o.relnamespace, o.relname) = (s.oid, m.name)
        WHERE m.resource = id AND o.relkind IN ('r', 'p') AND o.oid NOT IN (SELECT fencepost.family(target))
          AND (m.protected OR (fencepost.name_of(target)).resource IS NULL)))
$$;

-- Creates a trigger unless it is there, since that locks the table. The arguments are as pg_get_triggerdef prints them.
CREATE OR REPLACE FUNCTION fencepost.put_trigger(target regclass, the_name name, events text, action text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  definition text := format('TRIGGER %I %s ON %s %s', the_name, events, target, action);
  present    record;
BEGIN
  SELECT pg_get_triggerdef(oid) AS definition, tgenabled, EXISTS (
      SELECT FROM pg_trigger WHERE tgname = the_name AND tgenabled IN ('D', 'R') AND tgrelid IN (SELECT relid FROM pg_partition_tree(target) UNION SELECT target)) AS disabled
    INTO present FROM pg_trigger WHERE tgrelid = target AND tgname = the_name;
  IF present.definition = 'CREATE ' || definition AND NOT present.disabled THEN
    RETURN;
  END IF;
  EXECUTE 'CREATE OR REPLACE ' || definition;
  IF present.tgenabled = 'A' THEN
    EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', target, the_name);
  END IF;
END $$;

-- Fails unless a table, or the root that it belongs to, can be protected by this column.
CREATE OR REPLACE FUNCTION fencepost.check_column(target regclass, the_column name, root regclass, id text, former name) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF the_column IS NOT NULL AND NOT EXISTS (
    SELECT FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_collation c ON c.oid = a.attcollation
      WHERE a.attrelid = target AND a.attname = the_column AND c.collisdeterministic IS NOT FALSE
        AND (t.typtype = 'e' OR coalesce(nullif(t.typbasetype, 0), t.oid) = ANY ('{int2,int4,int8,text,varchar,uuid}'::regtype[]))) THEN
    RAISE EXCEPTION '% has no column % of an integer, text, uuid or enum type', target, the_column; -- others spell one value in several ways
  END IF;
  IF former IS NOT NULL THEN -- if that column can't be found, the new one has taken its place
    former := coalesce(fencepost.find_column(root, former), the_column, former);
  END IF;
  IF former IS DISTINCT FROM the_column AND (root <> target OR former IS NOT NULL AND (
      EXISTS (SELECT FROM pg_trigger WHERE tgrelid = root AND tgname = 'fencepost_guarded' AND tgnargs > 1)
      OR EXISTS (SELECT FROM fencepost.watermarks WHERE starts_with(resource, id || '/')))) THEN
    RAISE EXCEPTION '% is already protected %', root, coalesce('by column ' || former, 'as a whole')
      USING HINT = format('To change that, stop its holders, delete its watermarks, and add --unprotect %s.', root);
  END IF;
END $$;

-- Protects a table with its partitions and children, as a whole or by the values of a column.
CREATE OR REPLACE FUNCTION fencepost.protect(target regclass, the_column name DEFAULT NULL, id text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  asked         regclass := target;
  known         fencepost.tables;
  named         fencepost.names;
  former_column name;
  member        record;
  arguments     text;
  call          text;
BEGIN
  IF (SELECT relkind NOT IN ('r', 'p') FROM pg_class WHERE oid = target) THEN
    RAISE EXCEPTION '% is not a table: protect the tables behind it', target;
  END IF;
  -- A dump keeps a dropped table's number, which another table may get. Unprotected tables keep their resource.
  DELETE FROM fencepost.tables t WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = relation AND tgname = 'fencepost_guarded')
    AND NOT EXISTS (SELECT FROM fencepost.names m, pg_class c WHERE m.resource = t.resource AND NOT m.protected AND c.oid = t.relation);
  target := fencepost.root(target);
  SELECT * INTO known FROM fencepost.tables WHERE relation = target;
  named := fencepost.name_of(target);
  former_column := CASE WHEN named.resource IS NULL THEN known.by_column ELSE named.by_column END;
  PERFORM fencepost.check_column(asked, the_column, target, coalesce(named.resource, known.resource), former_column);
  id := coalesce(fencepost.kept_resource(target), id, (
    SELECT choice FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
      unnest(ARRAY[CASE n.nspname WHEN 'public' THEN c.relname::text END, n.nspname || '.' || c.relname]) WITH ORDINALITY u (choice, rank)
      WHERE c.oid = target AND choice NOT IN (SELECT resource FROM fencepost.tables UNION ALL SELECT resource FROM fencepost.names)
        AND choice IS NOT NULL ORDER BY rank LIMIT 1));
  IF id IS NULL THEN
    RAISE EXCEPTION 'a renamed table still has the resource name of %: drop that table or its triggers', target;
  END IF;
  arguments := concat_ws(', ', quote_literal(id), quote_literal(the_column));
  call := format('EXECUTE FUNCTION fencepost.guarded(%s)', arguments);

  FOR member IN SELECT f AS relation, c.relname, c.relnamespace, c.relispartition, n.nspname, t.by_column,
        coalesce(t.resource, CASE WHEN f = target AND named.resource <> id THEN named.resource END) AS resource
      FROM fencepost.family(target) f JOIN pg_class c ON c.oid = f JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN fencepost.tables t ON t.relation = f
  LOOP
    -- A row trigger also fires for writes through a parent, and partitions inherit it, even future ones.
    -- A column's final value is known only after the write. And a BEFORE trigger would lock the row against
    -- foreign keys whenever an UPDATE names a unique column, as an ORM's does, even if the value stays.
    IF member.relation = target OR NOT member.relispartition THEN
      PERFORM fencepost.put_trigger(member.relation, 'fencepost_guarded_row', 'AFTER INSERT OR DELETE OR UPDATE', 'FOR EACH ROW ' || call);
    END IF;
    -- A partition loses that trigger when it is detached. Then this one keeps it protected.
    PERFORM fencepost.put_trigger(member.relation, 'fencepost_guarded',
      CASE WHEN the_column IS NULL AND member.relispartition THEN 'BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE' ELSE 'BEFORE TRUNCATE' END, 'FOR EACH STATEMENT ' || call);
    PERFORM fencepost.put_fence_trigger(member.relation, arguments);
    INSERT INTO fencepost.tables AS t VALUES (member.relation, id, the_column) ON CONFLICT (relation) DO UPDATE SET resource = id, by_column = the_column
      WHERE (t.resource, t.by_column) IS DISTINCT FROM (id, the_column);
    CONTINUE WHEN member.resource = id AND (member.by_column IS NULL) = (the_column IS NULL) AND (member.relation <> target OR named.resource = id);

    -- A table that replaces another one may come from another lease, whose tokens don't count for this name.
    PERFORM fencepost.inherit(id, alias, the_column IS NOT NULL,
        (named.resource = id AND (member.relation = target OR member.resource = known.resource)) IS TRUE
        OR alias IS DISTINCT FROM member.resource AND EXISTS (SELECT FROM pg_class WHERE relname = alias AND relkind IN ('r', 'p', 'f') AND relnamespace <> member.relnamespace))
      FROM unnest(ARRAY[member.relname::text, member.nspname || '.' || member.relname, member.resource]) alias
      WHERE NOT EXISTS (SELECT FROM fencepost.tables t JOIN pg_class c ON c.oid = t.relation WHERE t.resource = alias AND c.relnamespace <> member.relnamespace);
    IF the_column IS NOT NULL AND EXISTS (SELECT FROM (SELECT resource FROM fencepost.watermarks UNION ALL SELECT resource FROM fencepost.inherited) w
        WHERE w.resource = member.resource AND member.by_column IS NULL OR w.resource = id AND former_column IS NULL) THEN
      RAISE EXCEPTION '% has a watermark as a whole, which its rows would forget', member.relation
        USING HINT = 'Stop its holders, delete that from fencepost.watermarks (and fencepost.inherited), and run this again.';
    END IF;
    -- From now on, fencepost.resolve gives its unprotected namesakes resources of their own.
    PERFORM fencepost.inherit(n.nspname || '.' || id, id, the_column IS NOT NULL, true) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
      WHERE member.relation = target AND c.relname = id AND c.relkind IN ('r', 'p', 'f') AND n.nspname NOT IN ('public', member.nspname)
        AND NOT EXISTS (SELECT FROM fencepost.tables WHERE relation = c.oid);
    -- A table that has become a partition hands its names over.
    UPDATE fencepost.names SET resource = id, by_column = the_column
      WHERE member.relation <> target AND (namespace, name) = (member.nspname, member.relname);
    UPDATE fencepost.sessions SET called = NULL WHERE split_part(called, '/', 1) IN (member.relname::text, member.nspname || '.' || member.relname);
  END LOOP;
  PERFORM fencepost.record_name(target, id, the_column, true);
  PERFORM fencepost.compile_columns();
  PERFORM fencepost.publish(relnamespace) FROM pg_class WHERE oid = target AND has_schema_privilege(relnamespace, 'CREATE')
    AND NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = relnamespace AND proname = 'fencepost_guard');
END $$;

-- Drops the triggers of a table, and of its partitions and children. Its names keep their resource.
CREATE OR REPLACE FUNCTION fencepost.unprotect(target regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  named     fencepost.names := fencepost.name_of(target);
  known     fencepost.tables;
  statement text;
BEGIN
  IF fencepost.root(target) <> target THEN
    RAISE EXCEPTION '% is a part of %: unprotect that table', target, fencepost.root(target);
  END IF;
  FOR statement IN SELECT format('DROP TRIGGER %I ON %s', tgname, tgrelid::regclass) FROM pg_trigger
    WHERE tgrelid IN (SELECT fencepost.family(target)) AND tgname IN ('fencepost_fence', 'fencepost_guarded', 'fencepost_guarded_row') AND tgparentid = 0
  LOOP
    EXECUTE statement;
  END LOOP;
  SELECT * INTO known FROM fencepost.tables WHERE relation = target;
  IF named.resource IS NULL AND known.resource IS NOT NULL THEN
    PERFORM fencepost.inherit(known.resource, alias, known.by_column IS NOT NULL, true)
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, unnest(ARRAY[c.relname::text, n.nspname || '.' || c.relname]) alias WHERE c.oid = target;
    PERFORM fencepost.record_name(target, known.resource, coalesce(fencepost.find_column(target, known.by_column), known.by_column), false);
  END IF;
  UPDATE fencepost.names SET protected = false WHERE (namespace, name) = (named.namespace, named.name);
END $$;

-- Each watermark with its table, and each protected table that has no watermark yet.
CREATE OR REPLACE VIEW fencepost.status AS
  WITH candidate (relation) AS (
    SELECT t.relation FROM fencepost.tables t JOIN pg_catalog.pg_class c ON c.oid = t.relation
    UNION SELECT c.oid::regclass FROM fencepost.names m JOIN pg_catalog.pg_namespace n ON n.nspname = m.namespace
      JOIN pg_catalog.pg_class c ON (c.relnamespace, c.relname) = (n.oid, m.name) AND c.relkind IN ('r', 'p')
  ), root AS (
    SELECT c.relation, coalesce(m.resource, t.resource) AS resource, CASE WHEN m.resource IS NULL THEN t.by_column ELSE m.by_column END AS by_column,
           coalesce(m.protected, (SELECT bool_and(o.protected) FROM fencepost.names o WHERE o.resource = t.resource), true) AS wanted
      FROM candidate c LEFT JOIN fencepost.tables t ON t.relation = c.relation, fencepost.name_of(c.relation) m
      WHERE fencepost.root(c.relation) = c.relation
  ), checked AS MATERIALIZED (
    SELECT r.*, present_column, (r.by_column IS NULL OR present_column IS NOT NULL) AND NOT EXISTS (
        SELECT FROM fencepost.family(r.relation) member WHERE 2 <> (
          SELECT count(*) FROM pg_catalog.pg_trigger WHERE tgrelid = member AND tgname IN ('fencepost_guarded', 'fencepost_guarded_row') AND tgenabled IN ('O', 'A')
            AND position(convert_to(r.resource, getdatabaseencoding()) || decode('00', 'hex') IN tgargs) = 1)) AS intact
      FROM root r, fencepost.find_column(r.relation, r.by_column) present_column)
  SELECT coalesce(w.resource, c.resource) AS resource, c.relation::text AS table_name, coalesce(c.present_column, c.by_column)::text AS column_name,
         CASE WHEN c.intact THEN 'on' WHEN c.wanted THEN 'broken' ELSE 'off' END AS protection, w.lease, w.token
    FROM checked c FULL JOIN fencepost.watermarks w
      ON c.resource = split_part(w.resource, '/', 1) AND (c.by_column IS NOT NULL) = (strpos(w.resource, '/') > 0);

DO $$
DECLARE
  object text;
BEGIN
  FOR object IN SELECT o.privilege FROM (
      SELECT oid, 'USAGE ON SCHEMA fencepost' FROM pg_namespace WHERE nspname = 'fencepost'
      UNION ALL SELECT oid, 'SELECT ON ' || oid::regclass FROM pg_class
        WHERE relnamespace = 'fencepost'::regnamespace AND relname IN ('watermarks', 'sessions', 'tables', 'names', 'inherited', 'status')
      UNION ALL SELECT oid, 'EXECUTE ON FUNCTION ' || oid::regprocedure FROM pg_proc WHERE pronamespace = 'fencepost'::regnamespace AND prokind = 'f') o (oid, privilege)
    WHERE o.oid <> ALL (current_setting('fencepost.granted')::oid[])
  LOOP
    EXECUTE format('GRANT %s TO PUBLIC', object);
  END LOOP;
END $$;
RESET fencepost.granted;

-- Version 0.2.0 recorded no names. A table has its present one, and the one that its resource was named after.
INSERT INTO fencepost.names
  SELECT DISTINCT ON (u.namespace, u.name) u.namespace, u.name, t.resource, t.by_column, true, c.oid,
         (SELECT attnum FROM pg_attribute WHERE attrelid = c.oid AND attname = t.by_column)
    FROM fencepost.tables t LEFT JOIN pg_class c ON c.oid = t.relation LEFT JOIN pg_namespace n ON n.oid = c.relnamespace,
      LATERAL (SELECT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'fencepost_guarded_row')) g (has_triggers),
      LATERAL (SELECT 1, n.nspname, c.relname WHERE g.has_triggers
        UNION ALL SELECT CASE WHEN g.has_triggers THEN 2 ELSE 3 END,
          coalesce(substring(t.resource FROM '^(.*)[.]')::name, n.nspname, 'public'), substring(t.resource FROM '[^.]*$')::name) u (rank, namespace, name)
    WHERE fencepost.root(t.relation) = t.relation AND t.resource NOT IN (SELECT resource FROM fencepost.names)
    ORDER BY u.namespace, u.name, u.rank
  ON CONFLICT DO NOTHING;

DO $$
DECLARE
  old       record;
  upgrading boolean := NOT EXISTS (SELECT FROM fencepost.tables);
BEGIN
  PERFORM fencepost.publish(n.oid) FROM pg_namespace n
    WHERE n.nspname IN ('public', current_schema()) AND has_schema_privilege(n.oid, 'CREATE')
      OR n.nspname !~ '^pg_' AND EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'fencepost_guard');

  -- Tables that version 0.1.0 protected keep their resource, unless several schemas shared it.
  FOR old IN SELECT *, min(namespace) OVER (PARTITION BY resource) <> max(namespace) OVER (PARTITION BY resource) AS shared FROM (
      SELECT t.tgrelid::regclass AS relation, c.relnamespace::bigint AS namespace,
             convert_from(rtrim(t.tgargs, decode('00', 'hex')), getdatabaseencoding()) AS resource
        FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid JOIN pg_proc p ON p.oid = t.tgfoid
        WHERE t.tgname = 'fencepost_guarded' AND p.proname = 'fencepost_guarded' AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
          AND upgrading) found
  LOOP
    PERFORM fencepost.protect(old.relation, NULL, CASE WHEN NOT old.shared THEN old.resource END);
    PERFORM fencepost.inherit(resource, old.resource, false, false) FROM fencepost.tables WHERE relation = old.relation;
  END LOOP;
  -- That version let every role guard. The catalog does not tell who writes through a function or a view of several tables.
  FOR old IN SELECT t.relation, p.oid::regprocedure::text AS path FROM fencepost.tables t JOIN pg_class c ON c.oid = t.relation
      JOIN pg_proc p ON p.prosecdef AND p.pronamespace <> 'fencepost'::regnamespace AND p.proname !~ '^fencepost_'
      WHERE upgrading AND strpos(lower(pg_get_functiondef(p.oid)), lower(c.relname)) > 0 AND p.prosrc !~ 'fencepost[._]guard'
    UNION SELECT t.relation, r.ev_class::regclass::text FROM fencepost.tables t
      JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = t.relation AND d.classid = 'pg_rewrite'::regclass JOIN pg_rewrite r ON r.oid = d.objid
      WHERE upgrading AND r.ev_class <> t.relation AND pg_relation_is_updatable(r.ev_class, true) <> 0
        AND r.ev_class NOT IN (SELECT fencepost.writing_views(ARRAY[t.relation::oid]))
  LOOP
    RAISE WARNING 'roles that write % only through % may no longer guard it', old.relation, old.path USING HINT = format(
      'Allow it with an empty view: CREATE VIEW may_guard AS SELECT FROM %s WHERE false; GRANT DELETE ON may_guard TO the_role', old.relation);
  END LOOP;
  -- Triggers that users wrote for that version call its function.
  FOR old IN SELECT p.oid::regproc AS name, g.prosrc FROM pg_proc p, pg_proc g WHERE p.proname = 'fencepost_guarded' AND g.oid = 'fencepost.guarded'::regproc LOOP
    EXECUTE format('CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS %L', old.name, old.prosrc);
  END LOOP;
END $$;
