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
  -- A trigger would need a new function, which would keep a dump of 0.5.0 from dropping the schema.
  IF EXISTS (SELECT FROM jsonb_each(bindings) WHERE value->>'state' = 'listed')
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = 'fencepost_login.tokens'::regclass AND conname = 'this set-up would free the logins: use a newer fencepost')
  THEN
    ALTER TABLE fencepost_login.tokens ADD CONSTRAINT "this set-up would free the logins: use a newer fencepost"
      CHECK (strpos(pg_get_functiondef(to_regproc('fencepost_login.logins')), '$json$') > 0);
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
