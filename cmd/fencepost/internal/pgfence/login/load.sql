  -- bindings has one entry for each lease, with the OID (role) and name of its last login, and a state:
  --   setting  The role's setting fencepost.login_lease binds it. Every version understands that.
  --   listed   The entry alone binds it, because the administrator may not store that setting.
  --   freed    It is bound no more. freed_at and pids tell which sessions it had then.
  DECLARE
    keeper oid := (SELECT oid FROM pg_proc WHERE pronamespace = to_regnamespace('fencepost_login') AND proname = 'logins');
    -- The function is read, not called: it may be another role's code.
    stored jsonb := nullif(split_part(pg_get_functiondef(keeper), '$json$', 2), '');
  BEGIN
    SELECT coalesce(jsonb_object_agg(key, value || jsonb_build_object('name', rolname,
        'state', CASE WHEN value->>'state' = 'listed' AND rolname IS NOT NULL THEN 'listed' ELSE 'freed' END)), '{}')
      INTO bindings FROM jsonb_each(stored->'leases') LEFT JOIN pg_roles r ON r.oid = (value->>'role')::oid
      WHERE (stored->>'database')::oid = this_database AND (rolname = value->>'name' OR (stored->>'function')::oid = keeper);
    SELECT bindings || coalesce(jsonb_object_agg(substr(setting, strpos(setting, '=') + 1),
        jsonb_build_object('role', setrole, 'name', pg_get_userbyid(setrole), 'state', 'setting')), '{}')
      INTO bindings FROM pg_db_role_setting, unnest(setconfig) setting
      WHERE setdatabase = this_database AND starts_with(setting, 'fencepost.login_lease=');
  END;
