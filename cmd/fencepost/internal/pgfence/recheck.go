package pgfence

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// Recheck fails if a table was dropped or replaced since Raise, or has lost its protection.
func (f *Fence) Recheck(ctx context.Context) error {
	if len(f.resources) == 0 {
		return nil
	}
	return f.inSession(ctx, func(ctx context.Context, conn *pgconn.PgConn) error {
		var failures []error
		seen := map[string]bool{}
		for _, r := range f.resources {
			if !seen[r.table] && !conn.IsClosed() {
				failures = append(failures, f.recheckTable(ctx, conn, r))
			}
			seen[r.table] = true
		}
		return errors.Join(failures...)
	})
}

func (f *Fence) recheckTable(ctx context.Context, conn *pgconn.PgConn, r resource) error {
	id, err := f.tableID(ctx, conn, r)
	if err != nil {
		return err
	}
	if id != f.tableIDs[r.table] {
		return fmt.Errorf("table %s was dropped or replaced, and its triggers went with it. For such a job, use --fence-login: see docs/guide/fence-login.md", r.table)
	}
	return f.checkTable(ctx, conn, r)
}

// rememberTables notes which table each name means.
func (f *Fence) rememberTables(ctx context.Context, conn *pgconn.PgConn) error {
	f.tableIDs = map[string]string{}
	for _, r := range f.resources {
		if f.tableIDs[r.table] != "" {
			continue
		}
		id, err := f.tableID(ctx, conn, r)
		if err != nil {
			return err
		}
		f.tableIDs[r.table] = id
	}
	return nil
}

// tableID returns the table's OID, or "" if there is no such table.
func (f *Fence) tableID(ctx context.Context, conn *pgconn.PgConn, r resource) (string, error) {
	table, err := queryRow(ctx, conn, f.timeout, "SELECT to_regclass($1)::oid AS id", r.quotedTable())
	if err != nil {
		return "", fmt.Errorf("looking for table %s: %w", r.table, err)
	}
	return table["id"], nil
}
