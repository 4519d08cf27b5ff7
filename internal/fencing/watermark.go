package fencing

import (
	"context"
	"database/sql"
	"errors"
	"strings"
)

// NoSuchTable is the SQLSTATE of a missing table in MariaDB and MySQL.
const NoSuchTable = "42S02"

// InnoDBWatermark reads a resource's watermark in MariaDB or MySQL, also by a second name.
// The error is sql.ErrNoRows if it has none.
func InnoDBWatermark(ctx context.Context, db *sql.DB, resource string) (lease string, token uint64, err error) {
	// A second name has no row of its own. So this usually needs no privilege on fencepost_aliases.
	err = db.QueryRowContext(ctx, "SELECT lease, token FROM fencepost_watermarks WHERE resource = ?", resource).Scan(&lease, &token)
	if !errors.Is(err, sql.ErrNoRows) {
		return lease, token, err
	}
	const bySecondName = `SELECT w.lease, w.token FROM fencepost_aliases a JOIN fencepost_watermarks w ON w.resource = CONCAT(a.resource, ?)
		WHERE a.name = IF(@@lower_case_table_names, LOWER(?), ?)`
	name, _, _ := strings.Cut(resource, "/")
	err = db.QueryRowContext(ctx, bySecondName, resource[len(name):], name, name).Scan(&lease, &token)
	if SQLState(err) == NoSuchTable { // the schemas of 0.1.0 and 0.2.0 have no second names
		err = sql.ErrNoRows
	}
	return lease, token, err
}
