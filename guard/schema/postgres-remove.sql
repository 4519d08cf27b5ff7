
-- Nothing is dropped with CASCADE. If an object of the user's depends on the guard, the removal fails.
DO $$
DECLARE
  functions text;
BEGIN
  PERFORM fencepost.unprotect(relation) FROM (
    SELECT tgrelid::regclass FROM pg_trigger WHERE tgname IN ('fencepost_fence', 'fencepost_guarded', 'fencepost_guarded_row')
    UNION SELECT relation FROM fencepost.tables JOIN pg_class c ON c.oid = relation) t (relation)
    WHERE fencepost.root(relation) = relation;
  UPDATE fencepost.names SET protected = false;
  DROP VIEW fencepost.status;
  DROP TABLE fencepost.sessions;
  DROP SEQUENCE fencepost.replaced;
  SELECT string_agg(p.oid::regprocedure::text, ', ') INTO functions FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE n.nspname !~ '^pg_' AND (p.proname, oidvectortypes(p.proargtypes)) IN (
        ('fencepost_guard', 'text, text, bigint'), ('fencepost_guard_concurrent', 'text, text, bigint'), ('fencepost_guarded', ''))
      OR n.nspname = 'fencepost' AND p.proname IN (
        'admit', 'announce', 'authorize', 'check_column', 'column_value', 'compile_columns', 'enter', 'evict', 'family', 'fence', 'fence_row', 'fence_statement',
        'find_column', 'find_session', 'former_holders', 'guard', 'guard_fresh', 'guarded', 'holders', 'inherit', 'kept_resource',
        'limit_idle', 'lock_watermark', 'maintains', 'may_end_session', 'may_write', 'name_of', 'overdue_at', 'page_of', 'protect',
        'publish', 'put_fence_trigger', 'put_trigger', 'raise', 'record_name', 'reenter', 'resolve', 'root', 'show_token', 'stamp', 'sweep', 'take_over',
        'take_turn', 'takeover_timeout', 'unprotect', 'writing_views');
  EXECUTE 'DROP FUNCTION ' || functions;
  DROP DOMAIN fencepost.caller;
END $$;
