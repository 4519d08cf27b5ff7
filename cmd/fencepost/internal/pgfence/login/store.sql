  -- The bindings are in a function, so that other logins never depend on a table.
  -- Like a role's setting, they don't hold in a copy of the database, which has another OID.
  -- On another server, the same OIDs can mean another database and role. So an entry whose role
  -- has another name holds only while the function has its OID, too.
  IF to_regprocedure('fencepost_login.bindings()') IS NULL THEN
    CREATE FUNCTION fencepost_login.bindings() RETURNS jsonb LANGUAGE sql AS 'SELECT NULL::jsonb';
  END IF;
  DECLARE
    stored text := jsonb_build_object('database', this_database, 'function', to_regprocedure('fencepost_login.bindings()')::oid, 'leases', bindings);
  BEGIN
    EXECUTE format('CREATE OR REPLACE FUNCTION fencepost_login.bindings() RETURNS jsonb LANGUAGE plpgsql STABLE AS %L',
      format('BEGIN RETURN $json$ %s $json$::pg_catalog.jsonb; END', replace(stored, '$', E'\\u0024')));
  END;
