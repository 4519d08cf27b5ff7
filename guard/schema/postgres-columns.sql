-- Writes fencepost.column_value, which reads one column of a row as text, or NULL if there is no such column.
-- Only code that spells the column's name leaves the others alone: to_jsonb and EXECUTE fetch all large
-- values of the row. So the function has a line for each name by which a table is protected.
CREATE OR REPLACE FUNCTION fencepost.compile_columns() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  lines text;
  body  text;
BEGIN
  SELECT string_agg(format($f$IF the_column = %L THEN RETURN the_row."%s"::text; END IF;$f$, by_column, replace(by_column, '"', '""')),
      E'\n' ORDER BY by_column)
    INTO lines FROM (SELECT DISTINCT by_column FROM fencepost.tables WHERE by_column IS NOT NULL) c;
  body := format($f$
    DECLARE
      result text;
    BEGIN
      BEGIN
        %s
      EXCEPTION WHEN undefined_column OR datatype_mismatch THEN -- it was renamed, or its type has changed during this session
      END;
      IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND attname = the_column::name) THEN
        EXECUTE format('SELECT ($1).%%I::text', the_column) INTO result USING the_row;
      END IF;
      RETURN result;
    END$f$, lines);
  IF EXISTS (SELECT FROM pg_proc WHERE oid = to_regproc('fencepost.column_value') AND (prosrc = body OR NOT pg_has_role(proowner, 'USAGE'))) THEN
    RETURN;
  END IF;
  PERFORM pg_advisory_xact_lock(hashtextextended('fencepost set-up', 0));
  EXECUTE format('CREATE OR REPLACE FUNCTION fencepost.column_value(the_row anyelement, relation oid, the_column text) RETURNS text '
    'LANGUAGE plpgsql STABLE AS %L', body);
END $$;

DO $$ BEGIN PERFORM fencepost.compile_columns(); END $$;

