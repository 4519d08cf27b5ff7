  -- Whoever owns a part of the schema could run code as the installer at each login.
  SELECT rolname INTO other_owner FROM pg_roles WHERE NOT rolsuper AND rolname <> current_user AND oid IN (
    SELECT nspowner FROM pg_namespace WHERE nspname = 'fencepost_login'
    UNION SELECT relowner FROM pg_class WHERE relnamespace = to_regnamespace('fencepost_login')
    UNION SELECT proowner FROM pg_proc WHERE pronamespace = to_regnamespace('fencepost_login'));
  may_change := EXISTS (SELECT FROM pg_namespace WHERE nspname = 'fencepost_login' AND pg_has_role(nspowner, 'USAGE'));
