-- The trigger of protected tables. Its arguments are the resource and, optionally, a column.
CREATE OR REPLACE FUNCTION fencepost.guarded() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
  id  text;
  ids text[];
BEGIN
  IF TG_NARGS = 1 THEN -- the hot path
    PERFORM FROM fencepost.sessions WHERE resource = TG_ARGV[0] AND pid = pg_backend_pid() AND transaction = txid_current();
    IF FOUND THEN
      RETURN coalesce(NEW, OLD);
    END IF;
  END IF;
  id := TG_ARGV[0];
  ids := ARRAY[id];
  IF TG_NARGS > 1 THEN
    ids := CASE WHEN TG_OP <> 'INSERT' THEN ARRAY[id || '/' || (to_jsonb(OLD) ->> TG_ARGV[1])] END
        || CASE WHEN TG_OP <> 'DELETE' THEN ARRAY[id || '/' || (to_jsonb(NEW) ->> TG_ARGV[1])] END;
  END IF;
  FOREACH id IN ARRAY ids LOOP
    PERFORM FROM fencepost.sessions WHERE resource = id AND pid = pg_backend_pid() AND transaction = txid_current();
    CONTINUE WHEN FOUND;
    PERFORM FROM fencepost.watermarks WHERE resource = id AND transaction = txid_current(); -- a call that began before an upgrade
    CONTINUE WHEN FOUND;
    IF id IS NULL THEN
      RAISE EXCEPTION 'token_required: table % is guarded by column %, so it can''t be truncated or have NULL there', TG_TABLE_NAME, TG_ARGV[1]
        USING ERRCODE = 'LF003';
    END IF;
    RAISE EXCEPTION 'token_required: call fencepost_guard(%, ...) in this transaction before you change table %', quote_literal(id), TG_TABLE_NAME
      USING ERRCODE = 'LF003';
  END LOOP;
  RETURN coalesce(NEW, OLD);
END $$;

-- Makes fencepost_guard and fencepost_guard_concurrent available in a schema. The latter is
-- PL/pgSQL, since the body of an SQL function is parsed in each call.
CREATE OR REPLACE FUNCTION fencepost.publish(namespace regnamespace) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  EXECUTE format($f$
    CREATE OR REPLACE FUNCTION %1$s.fencepost_guard(resource text, lease text, token bigint) RETURNS void
      LANGUAGE sql AS 'SELECT fencepost.guard($1, $2, $3, false)';
    CREATE OR REPLACE FUNCTION %1$s.fencepost_guard_concurrent(resource text, lease text, token bigint) RETURNS void
      LANGUAGE plpgsql AS 'BEGIN
        IF NOT fencepost.reenter($1, $2, $3, current_user, pg_catalog.current_schemas(false)) THEN
          PERFORM fencepost.guard($1, $2, $3, true);
        END IF;
      END';
    GRANT EXECUTE ON FUNCTION %1$s.fencepost_guard(text, text, bigint), %1$s.fencepost_guard_concurrent(text, text, bigint) TO PUBLIC$f$, namespace);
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

-- Protects a table with its partitions and children, as a whole or by the values of a column.
CREATE OR REPLACE FUNCTION fencepost.protect(target regclass, the_column name DEFAULT NULL, id text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  known  fencepost.tables;
  member record;
  call   text;
BEGIN
  IF (SELECT relkind NOT IN ('r', 'p') FROM pg_class WHERE oid = target) THEN
    RAISE EXCEPTION '% is not a table: protect the tables behind it', target;
  ELSIF the_column IS NOT NULL AND NOT EXISTS (
    SELECT FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_collation c ON c.oid = a.attcollation
      WHERE a.attrelid = target AND a.attname = the_column AND c.collisdeterministic IS NOT FALSE
        AND (t.typtype = 'e' OR coalesce(nullif(t.typbasetype, 0), t.oid) = ANY ('{int2,int4,int8,text,varchar,uuid}'::regtype[]))) THEN
    RAISE EXCEPTION '% has no column % of an integer, text, uuid or enum type', target, the_column; -- others spell one value in several ways
  END IF;
  DELETE FROM fencepost.tables WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = relation AND tgname = 'fencepost_guarded');
  WITH RECURSIVE up (relation, height) AS (
    SELECT target::oid, 0 UNION ALL SELECT inhparent, height + 1 FROM up JOIN pg_inherits ON inhrelid = relation)
  SELECT t.* INTO known FROM up JOIN fencepost.tables t ON t.relation = up.relation ORDER BY height DESC LIMIT 1;
  IF known.by_column IS DISTINCT FROM the_column AND (known.by_column IS NOT NULL OR known.relation <> target) THEN
    RAISE EXCEPTION '% is already protected %', known.relation, coalesce('by column ' || known.by_column, 'as a whole')
      USING HINT = 'To change that, drop its triggers fencepost_guarded and fencepost_guarded_row, and delete its watermarks.';
  END IF;
  target := coalesce(known.relation, target);
  -- A detached partition has lost its parent's row trigger, and becomes a resource of its own.
  IF (SELECT bool_and(g.tgrelid <> target) FROM fencepost.tables t JOIN pg_trigger g ON g.tgrelid = t.relation
      WHERE t.resource = known.resource AND g.tgname = 'fencepost_guarded_row') THEN
    known.resource := NULL;
  END IF;
  id := coalesce(known.resource, id, (
    SELECT choice FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
      unnest(ARRAY[CASE n.nspname WHEN 'public' THEN c.relname::text END, n.nspname || '.' || c.relname]) WITH ORDINALITY u (choice, rank)
      WHERE c.oid = target AND choice IS NOT NULL AND NOT EXISTS (SELECT FROM fencepost.tables WHERE resource = choice) ORDER BY rank LIMIT 1));
  IF id IS NULL THEN
    RAISE EXCEPTION 'a renamed table still has the resource name of %: drop that table or its triggers', target;
  END IF;
  call := format('EXECUTE FUNCTION fencepost.guarded(%s)', concat_ws(', ', quote_literal(id), quote_literal(the_column)));

  FOR member IN WITH RECURSIVE down (relation) AS (SELECT target::oid UNION SELECT inhrelid FROM down JOIN pg_inherits ON inhparent = relation)
    SELECT c.oid::regclass AS relation, c.relname, c.relnamespace, c.relispartition, n.nspname, t.resource, t.by_column
      FROM down JOIN pg_class c ON c.oid = down.relation JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN fencepost.tables t ON t.relation = c.oid
  LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER fencepost_guarded BEFORE %s TRUNCATE ON %s FOR EACH STATEMENT %s',
      CASE WHEN the_column IS NULL THEN 'INSERT OR UPDATE OR DELETE OR' END, member.relation, call);
    -- A row trigger also fires for writes through a parent, and partitions inherit it, even future ones.
    IF member.relation = target OR NOT member.relispartition THEN
      EXECUTE format('CREATE OR REPLACE TRIGGER fencepost_guarded_row AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW %s', member.relation, call);
    END IF;
    CONTINUE WHEN (member.resource, member.by_column) IS NOT DISTINCT FROM (id, the_column);
    PERFORM fencepost.inherit(id, alias, the_column IS NOT NULL, alias IS DISTINCT FROM member.resource AND EXISTS (
        SELECT FROM pg_class WHERE relname = alias AND relkind IN ('r', 'p', 'f') AND relnamespace <> member.relnamespace))
      FROM unnest(ARRAY[member.relname::text, member.nspname || '.' || member.relname, member.resource]) alias
      WHERE NOT EXISTS (SELECT FROM fencepost.tables t JOIN pg_class c ON c.oid = t.relation WHERE t.resource = alias AND c.relnamespace <> member.relnamespace);
    IF the_column IS NOT NULL AND EXISTS (SELECT FROM (SELECT resource FROM fencepost.watermarks UNION ALL SELECT resource FROM fencepost.inherited) w
        WHERE w.resource = member.resource AND member.by_column IS NULL OR w.resource = id AND known.by_column IS NULL) THEN
      RAISE EXCEPTION '% has a watermark as a whole, which its rows would forget', member.relation
        USING HINT = 'Stop its holders, delete that from fencepost.watermarks (and fencepost.inherited), and run this again.';
    END IF;
    -- From now on, fencepost.resolve gives its unprotected namesakes resources of their own.
    PERFORM fencepost.inherit(n.nspname || '.' || id, id, the_column IS NOT NULL, true) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
      WHERE member.relation = target AND c.relname = id AND c.relkind IN ('r', 'p', 'f') AND n.nspname NOT IN ('public', member.nspname)
        AND NOT EXISTS (SELECT FROM fencepost.tables WHERE relation = c.oid);
    INSERT INTO fencepost.tables VALUES (member.relation, id, the_column) ON CONFLICT (relation) DO UPDATE SET resource = id, by_column = the_column;
    UPDATE fencepost.sessions SET called = NULL WHERE split_part(called, '/', 1) IN (member.relname::text, member.nspname || '.' || member.relname);
  END LOOP;
  PERFORM fencepost.publish(relnamespace) FROM pg_class WHERE oid = target AND has_schema_privilege(relnamespace, 'CREATE')
    AND NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = relnamespace AND proname = 'fencepost_guard');
END $$;

GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA fencepost TO PUBLIC;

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
             convert_from(rtrim(t.tgargs, '\x00'::bytea), getdatabaseencoding()) AS resource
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
