package fencing

import (
	"context"
	"database/sql"
	"errors"
	"strings"
)

// NoSuchTable is the SQLSTATE of a missing table in MariaDB and MySQL.
const NoSuchTable = "42S02"

// InnoDBWatermark reads a resource's watermark in MariaDB or MySQL. resource may also be an alias, which is a second
// name that a resource gets when its table is renamed. The error is sql.ErrNoRows if there is no watermark.
func InnoDBWatermark(ctx context.Context, db *sql.DB, resource string) (lease string, token uint64, err error) {
	// Try the name itself first, so that the usual case needs no privilege on fencepost_aliases. If the name is an
	// alias, this query finds no row.
	err = db.QueryRowContext(ctx, "SELECT lease, token FROM fencepost_watermarks WHERE resource = ?", resource).Scan(&lease, &token)
	if !errors.Is(err, sql.ErrNoRows) {
		return lease, token, err
	}
	const bySecondName = `SELECT w.lease, w.token FROM fencepost_aliases a JOIN fencepost_watermarks w ON w.resource = CONCAT(a.resource, ?)
		WHERE a.name = IF(@@lower_case_table_names, LOWER(?), ?)`
	// A name such as orders/7 stands for some rows of a table. Only the table's part (orders) is looked up as an alias,
	// and the rest (/7) is appended to the real name.
	name, _, _ := strings.Cut(resource, "/")
	err = db.QueryRowContext(ctx, bySecondName, resource[len(name):], name, name).Scan(&lease, &token)
	if SQLState(err) == NoSuchTable { // the schemas of 0.1.0 and 0.2.0 have no table of aliases
		err = sql.ErrNoRows
	}
	return lease, token, err
}
