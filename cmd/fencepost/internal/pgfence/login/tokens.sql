  CREATE TABLE IF NOT EXISTS fencepost_login.tokens (lease text PRIMARY KEY, token bigint NOT NULL DEFAULT 0);

  -- Privileges alone would not stop the members of pg_write_all_data.
  CREATE OR REPLACE FUNCTION fencepost_login.only_owner() RETURNS trigger
  LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
  BEGIN
    IF NOT pg_has_role((SELECT relowner FROM pg_class WHERE oid = TG_RELID), 'USAGE') THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for table fencepost_login.tokens';
    END IF;
    RETURN NULL;
  END $$;
  -- Creating a trigger keeps each lock waiting until the transaction ends.
  IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'fencepost_login.tokens'::regclass AND tgname = 'only_owner' AND tgenabled = 'O') THEN
    CREATE OR REPLACE TRIGGER only_owner BEFORE INSERT OR UPDATE OR DELETE ON fencepost_login.tokens EXECUTE FUNCTION fencepost_login.only_owner();
  END IF;

  -- The set-up of 0.5.0 installs functions that know no listed logins. Then it inserts a token, which this refuses.
  IF EXISTS (SELECT FROM jsonb_each(bindings) WHERE value->>'state' = 'listed') THEN
    CREATE OR REPLACE FUNCTION fencepost_login.no_downgrade() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
    BEGIN
      IF strpos(pg_get_functiondef('fencepost_login.logins'::regproc), 'bindings()') = 0
        AND EXISTS (SELECT FROM jsonb_each(fencepost_login.bindings()->'leases') WHERE value->>'state' = 'listed')
      THEN
        RAISE EXCEPTION 'this set-up would free the logins that a newer one has protected' USING HINT = 'Use the newer fencepost.';
      END IF;
      RETURN NULL;
    END $$;
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'fencepost_login.tokens'::regclass AND tgname = 'no_downgrade') THEN
      CREATE TRIGGER no_downgrade BEFORE INSERT ON fencepost_login.tokens EXECUTE FUNCTION fencepost_login.no_downgrade();
    END IF;
  END IF;

  INSERT INTO fencepost_login.tokens (lease)
    SELECT lease FROM (VALUES {protect}) given (login, lease) EXCEPT SELECT lease FROM fencepost_login.tokens
    ON CONFLICT DO NOTHING;

  -- Default privileges may have granted more. Everybody may read, because pg_dump fails otherwise.
  DECLARE
    command text;
  BEGIN
    FOR command IN
      SELECT format('REVOKE ALL ON %s FROM %s CASCADE', object, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END) FROM (
        SELECT 'SCHEMA fencepost_login', nspowner, nspacl FROM pg_namespace WHERE nspname = 'fencepost_login'
        UNION ALL SELECT 'fencepost_login.tokens', relowner, relacl FROM pg_class WHERE oid = 'fencepost_login.tokens'::regclass
      ) objects (object, owner, acl), aclexplode(acl) WHERE grantee <> owner
    LOOP
      EXECUTE command;
    END LOOP;
  END;
  GRANT USAGE ON SCHEMA fencepost_login TO PUBLIC;
  GRANT SELECT ON fencepost_login.tokens TO PUBLIC;
