package goose

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"reflect"
	"regexp"
	"strings"

	"github.com/pressly/goose/v3"

	"fencepost/guard"
)

// goose puts the table's name into its statements as it is.
const identifier = `([\pL_][\pL\pN_$]*|"[^"\x00]+")`

var tableName = regexp.MustCompile(`^(?:` + identifier + `\.)?` + identifier + `$`)

// takeTableName removes goose.WithTableName from the options: goose refuses it beside a store of our own.
func takeTableName(opts []goose.ProviderOption) (table string, others []goose.ProviderOption, err error) {
	table = goose.DefaultTablename
	for _, o := range opts {
		if name := setting(o, "tableName"); name.Kind() == reflect.String && name.String() != "" {
			table = name.String()
			continue
		}
		if off := setting(o, "disableVersioning"); off.Kind() == reflect.Bool && off.Bool() {
			slog.Warn("goose.WithDisableVersioning: migrations hold the lease, but the database does not check its token")
		}
		others = append(others, o)
	}
	if !tableName.MatchString(table) {
		return "", nil, fmt.Errorf("%q is no table name: write table or schema.table, with double quotes around unusual names", table)
	}
	return table, others, nil
}

// setting applies an option to an empty configuration, and returns a field of that. goose has no
// other way to read an option. If its internals change, the Value is invalid, and goose refuses
// WithTableName.
func setting(o goose.ProviderOption, field string) reflect.Value {
	f := reflect.ValueOf(o)
	if f.Kind() != reflect.Func || f.Type().NumIn() != 1 || f.Type().In(0).Kind() != reflect.Pointer || f.Type().In(0).Elem().Kind() != reflect.Struct {
		return reflect.Value{}
	}
	config := reflect.New(f.Type().In(0).Elem())
	defer func() { recover() }() // other options write to maps that are nil here
	f.Call([]reflect.Value{config})
	return config.Elem().FieldByName(field)
}

// locateTable also works before the table exists.
const locateTable = `SELECT
	coalesce((SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass($1)),
		quote_ident(CASE cardinality(part) WHEN 2 THEN part[1]::name ELSE current_schema() END), 'public'),
	quote_ident(part[cardinality(part)]::name),
	EXISTS (SELECT FROM fencepost.watermarks WHERE resource = $2 AND lease = $3)
	FROM parse_ident($1) part`

// resources are what the migrations guard: the table of versions, by one name for all its spellings.
func (m *migrator) resources(ctx context.Context, conn *sql.Conn) ([]string, error) {
	if m.db.Dialect == guard.SQLite {
		name := strings.ToLower(strings.ReplaceAll(m.Tablename(), `"`, ""))
		return []string{strings.TrimPrefix(name, "main.")}, nil
	}
	var schema, table string
	var ownsDefault bool
	if err := conn.QueryRowContext(ctx, locateTable, m.Tablename(), goose.DefaultTablename, m.name).Scan(&schema, &table, &ownsDefault); err != nil {
		return nil, fmt.Errorf("look up table %s and its watermark (is the SQL guard installed?): %w", m.Tablename(), err)
	}
	switch {
	case schema == "public":
		return []string{table}, nil
	case table == goose.DefaultTablename && ownsDefault: // 0.1.0 guards this name in every schema
		return []string{table, schema + "." + table}, nil
	}
	return []string{schema + "." + table}, nil
}
