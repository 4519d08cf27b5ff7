-- The token stays, and so does the trigger: on some minor versions, dropping or disabling
-- it locks everybody out of a standby (PostgreSQL's commit 97b5c5aa).
DO $$ BEGIN
  EXECUTE pg_catalog.format('ALTER ROLE %I IN DATABASE %I RESET fencepost.login_lease', {login}, pg_catalog.current_database());
END $$;
