{begin.sql}
{owners.sql}
{load.sql}
{unprotect.sql}
  -- In another administrator's schema, this creates nothing: that one could not replace it.
  IF may_change AND (other_owner IS NULL OR to_regprocedure('fencepost_login.logins()') IS NOT NULL) THEN
{store.sql}
  END IF;
  IF may_change AND other_owner IS NULL THEN
{functions.sql}
  END IF;
  PERFORM set_config('search_path', callers_path, true);
END $set_up$;
