  -- The bindings are in a function, so that other logins never depend on a table.
  -- It is one that 0.5.0 has: pg_restore --clean can't drop a schema with an object that its dump lacks.
  -- Like a role's setting, they don't hold in a copy of the database, which has another OID.
  -- On another server, the same OIDs can mean another database and role. So an entry whose role
  -- has another name holds only while the function has its OID, too.
  IF to_regprocedure('fencepost_login.logins()') IS NULL THEN
    CREATE FUNCTION fencepost_login.logins() RETURNS TABLE (login name, lease text) LANGUAGE sql AS 'SELECT NULL::name, NULL::text';
  END IF;
  DECLARE
    stored text := jsonb_build_object('database', this_database, 'function', to_regprocedure('fencepost_login.logins()')::oid, 'leases', bindings);
  BEGIN
    EXECUTE format($logins$
    CREATE OR REPLACE FUNCTION fencepost_login.logins() RETURNS TABLE (login name, lease text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
      SELECT pg_get_userbyid(setrole), substr(setting, strpos(setting, '=') + 1)
      FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
      WHERE datname = current_database() AND starts_with(setting, 'fencepost.login_lease=')
      UNION ALL
      SELECT rolname, key
      FROM (VALUES ($json$ %s $json$::jsonb)) bindings (stored), jsonb_each(stored->'leases'), pg_get_userbyid((value->>'role')::oid) rolname
      WHERE value->>'state' = 'listed' AND to_regrole(quote_ident(rolname)) IS NOT NULL
        AND (stored->>'database')::oid = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND (rolname = value->>'name' OR (stored->>'function')::oid = 'fencepost_login.logins'::regproc::oid)
    $$ $logins$, replace(stored, '$', E'\\u0024'));
  END;
