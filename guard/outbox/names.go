package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"fencepost/guard"
	"fencepost/internal/fencing"
)

// A resource can have several names, such as orders and public.orders, or a renamed table's former name. This file
// looks them up in the guard's tables. In PostgreSQL, fencepost.tables has the protected tables, fencepost.names has
// their former names, and the function fencepost.resolve maps a name to its resource. In MariaDB and MySQL ("InnoDB"),
// fencepost_aliases has the other names.
//
// A table that is protected by a column has one resource for each value: orders/7 is the rows whose column is 7.

var errNamesDenied = errors.New("this user may not read the names of resources")

// mainName returns the name under which the guard keeps the resource's watermark. If the database user lacks the
// privilege to look that up, it returns name unchanged.
func (o Outbox) mainName(ctx context.Context, db querier, name string) (string, error) {
	var found []string
	var err error
	switch o.DB.Dialect {
	case guard.Postgres:
		found, err = postgresNames(ctx, db, "SELECT fencepost.resolve($1, pg_catalog.current_schemas(false))", name)
	case guard.MariaDB, guard.MySQL:
		table, suffix := splitName(name)
		found, err = innoDBNames(ctx, db, "SELECT CONCAT(resource, ?) "+innoDBAlias, suffix, table, table)
	}
	if err != nil && !errors.Is(err, errNamesDenied) {
		return "", err
	}
	if len(found) == 0 {
		return name, nil
	}
	return found[0], nil
}

// otherNames returns the other names under which the resource may have commands.
func (o Outbox) otherNames(ctx context.Context, name string) ([]string, error) {
	table, suffix := splitName(name)
	switch o.DB.Dialect {
	case guard.Postgres:
		return postgresNames(ctx, o.DB.SQL, postgresOtherNames, table, suffix)
	case guard.MariaDB, guard.MySQL:
		return innoDBNames(ctx, o.DB.SQL, innoDBOtherNames, suffix, table, table, table, table)
	}
	return nil, nil
}

// splitName splits orders/7 into orders and /7.
func splitName(name string) (table, suffix string) {
	table, _, _ = strings.Cut(name, "/")
	return table, name[len(table):]
}

// postgresOtherNames is the inverse of fencepost.resolve: it finds the other names of the resource of table $1, with
// the suffix $2. A command does not record its job's search_path, so a name without a schema stands for the tables of
// that name in all schemas. The query has these steps:
//
//	namesakes  the tables that $1 can mean
//	recorded   names whose resource has another name, including former names
//	resources  the resources that $1 can mean; with a suffix, only those that are protected by a column
//	relations  the tables of those resources, and their partitions
//	names      all names of those resources and tables
//
// It returns the names that have commands in the outbox, except $1.
//
// The arrays keep the planner's estimates low, or JIT compilation would take far longer than the query.
// pg_partition_tree would be shorter than the recursion, but it locks every partition.
const postgresOtherNames = `WITH RECURSIVE namesakes AS (
		SELECT c.oid, c.relname::text, n.nspname || '.' || c.relname AS qualified
		FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relname = regexp_replace($1::text, '^.*[.]', '')::name AND $1 IN (c.relname::text, n.nspname || '.' || c.relname)
	), recorded (name, qualified, resource, by_column) AS (
		-- The guard adds the schema to a name that is another table's resource.
		SELECT c.relname, c.qualified, c.qualified, t.by_column FROM namesakes c JOIN fencepost.tables t ON t.resource = c.relname
		` + postgresFormerNames + `
	), resources AS (
		SELECT resource FROM (
			SELECT resource, by_column FROM recorded WHERE $1 IN (name, qualified, resource)
			UNION ALL
			SELECT resource, by_column FROM fencepost.tables WHERE resource = $1
				OR relation::oid IN (SELECT oid FROM namesakes UNION ALL SELECT pg_catalog.pg_partition_ancestors(oid) FROM namesakes)
		) found WHERE $2::text = '' OR by_column IS NOT NULL
	), relations (oid) AS (
		SELECT relation::oid FROM fencepost.tables WHERE resource = ANY (ARRAY (TABLE resources))
		UNION
		SELECT i.inhrelid FROM relations r JOIN pg_catalog.pg_inherits i ON i.inhparent = r.oid
			JOIN pg_catalog.pg_partitioned_table p ON p.partrelid = r.oid
	), names AS (
		TABLE resources
		UNION
		SELECT unnest(ARRAY[name, qualified]) FROM recorded WHERE resource = ANY (ARRAY (TABLE resources))
		UNION
		SELECT unnest(ARRAY[c.relname::text, n.nspname || '.' || c.relname])
		FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY (ARRAY (TABLE relations))
	)
	-- With the catalog's collation, or with EXISTS, this could read the whole outbox.
	SELECT name || $2 FROM unnest(ARRAY (TABLE names)) other (name) WHERE name <> $1
		AND (SELECT true FROM fencepost_outbox o WHERE o.resource = (other.name || $2) COLLATE "default" ORDER BY o.sequence LIMIT 1)`

// postgresFormerNames is the part of postgresOtherNames that reads fencepost.names. postgresNames removes it if that
// table does not exist.
const postgresFormerNames = "UNION ALL SELECT name::text, namespace || '.' || name, resource, by_column FROM fencepost.names"

// postgresNames runs a query that returns resource names. It first checks that the installed guard has the tables
// that the query needs, and that the user may read them, because a failed query would abort the job's transaction.
// It returns no names if the guard is too old to have them, and errNamesDenied if a privilege is missing.
func postgresNames(ctx context.Context, db querier, query string, args ...any) ([]string, error) {
	const privileges = `SELECT pg_catalog.has_function_privilege(pg_catalog.to_regproc('fencepost.resolve')::oid, 'EXECUTE')
		AND pg_catalog.has_table_privilege(pg_catalog.to_regclass('fencepost.tables')::oid, 'SELECT'),
		pg_catalog.has_table_privilege(pg_catalog.to_regclass('fencepost.names')::oid, 'SELECT')`
	var mayReadCurrent, mayReadFormer sql.NullBool // NULL if the guard lacks those names
	if err := db.QueryRowContext(ctx, privileges).Scan(&mayReadCurrent, &mayReadFormer); err != nil {
		return nil, err
	}
	switch {
	case !mayReadCurrent.Valid: // the schema of 0.1.0
		return nil, nil
	case !mayReadCurrent.Bool, mayReadFormer.Valid && !mayReadFormer.Bool:
		return nil, fmt.Errorf("%w: grant it EXECUTE on fencepost.resolve, and SELECT on fencepost.tables and fencepost.names", errNamesDenied)
	case !mayReadFormer.Valid: // the schema of 0.2.0
		query = strings.Replace(query, postgresFormerNames, "", 1)
	}
	return queryStrings(ctx, db, query, args...)
}

// innoDBAlias ends a query for the row of an alias. It takes the table's name twice, because the server may keep table
// names in lower case.
const innoDBAlias = "FROM fencepost_aliases WHERE name = IF(@@lower_case_table_names, LOWER(?), ?)"

// innoDBOtherNames finds the other names of a table's resource. It takes the suffix, and then the table's name four
// times.
const innoDBOtherNames = `SELECT CONCAT(name, ?)
	FROM (SELECT name, resource FROM fencepost_aliases UNION SELECT resource, resource FROM fencepost_aliases) known
	WHERE name <> ? AND resource = IFNULL((SELECT resource ` + innoDBAlias + `), ?)`

// innoDBNames is like postgresNames, for MariaDB and MySQL. It needs no check beforehand, because there an error
// does not abort the transaction.
func innoDBNames(ctx context.Context, db querier, query string, args ...any) ([]string, error) {
	names, err := queryStrings(ctx, db, query, args...)
	switch {
	case fencing.SQLState(err) == fencing.NoSuchTable: // the schemas of 0.1.0 and 0.2.0
		return nil, nil
	case lacksPrivilege(err):
		return nil, fmt.Errorf("%w: grant it SELECT on fencepost_aliases", errNamesDenied)
	}
	return names, err
}
