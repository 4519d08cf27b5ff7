  -- Quotes a name for a command in a hint.
  CREATE OR REPLACE FUNCTION fencepost_login.shell_word(word text) RETURNS text
  LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN word ~ '^[A-Za-z0-9_.:/-]+$' THEN word ELSE $q$'$q$ || replace(word, $q$'$q$, $q$'\''$q$) || $q$'$q$ END
  $$;
