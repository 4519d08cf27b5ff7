package guard

import (
	"database/sql"
	"database/sql/driver"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// A driver may scan into the program's variables itself. pgx does so for slices, maps and structs. But a
// bound handle reads its rows (boundRows) ahead into a buffer, so the driver no longer has them when the program scans.
// This file converts such values with the type map of pgx's connection instead. This package imports no driver, so it
// calls pgx's exported methods by name.

var _ driver.RowsColumnScanner = (*boundRows)(nil)

// A typeMap has the methods that we need of pgx's *pgtype.Map, which converts between PostgreSQL and Go values.
type typeMap interface {
	Scan(oid uint32, format int16, src []byte, dest any) error
	Encode(oid uint32, format int16, value any, buffer []byte) ([]byte, error)
}

// PostgreSQL's formats of a value.
const (
	textFormat   = 0
	binaryFormat = 1
)

// ScanColumn stores a column of the current row in dest. Composite destinations go through pgx's type map, if the
// driver has one. All others get database/sql's usual conversion, which is also the fallback if pgx fails.
func (r *boundRows) ScanColumn(scan driver.ScanContext, index int, dest any) error {
	value := r.current[index]
	if !isComposite(dest) {
		return sql.ConvertAssign(scan, dest, value)
	}
	types := typeMapOf(r.source.tx.borrowed)
	if types == nil {
		if err := sql.ConvertAssign(scan, dest, value); err != nil {
			return fmt.Errorf("%w: behind the fence, this driver's values need a type that implements sql.Scanner", err)
		}
		return nil
	}
	err := scanWith(types, r.columns[index].DatabaseTypeName(), value, dest)
	// The usual conversion may succeed where pgx fails, as for a UUID in a text column.
	if err != nil && sql.ConvertAssign(scan, dest, value) == nil {
		return nil
	}
	return err
}

// isComposite reports whether dest points to a slice, array, map or struct that database/sql doesn't fill itself.
func isComposite(dest any) bool {
	const maxPointers = 8 // a pointer type may point to itself
	pointer := reflect.ValueOf(dest)
	if pointer.Kind() != reflect.Pointer || pointer.IsNil() {
		return false
	}
	target := pointer.Type()
	for depth := 0; target.Kind() == reflect.Pointer && depth < maxPointers; depth++ {
		if target.Implements(reflect.TypeFor[sql.Scanner]()) {
			return false
		}
		target = target.Elem()
	}
	switch target.Kind() {
	case reflect.Map, reflect.Array:
		return true
	case reflect.Struct:
		return !target.ConvertibleTo(reflect.TypeFor[time.Time]())
	case reflect.Slice:
		// database/sql fills byte slices itself, but those of pgx's package pgtype are left to pgx.
		return target.Elem().Kind() != reflect.Uint8 || strings.HasSuffix(target.PkgPath(), "/pgtype")
	}
	return false
}

// typeMapOf returns pgx's type map, by calling driverConn.Conn().TypeMap() through reflection. It returns nil for
// other drivers. The map is safe to use, because the open rows reserve the connection.
func typeMapOf(t *borrowedTx) (types typeMap) {
	t.mu.Lock() // the scope's end may close the connection
	defer t.mu.Unlock()
	t.conn.Raw(func(driverConn any) error {
		native := callGetter(reflect.ValueOf(driverConn).MethodByName("Conn"))
		if native != nil {
			types, _ = callGetter(reflect.ValueOf(native).MethodByName("TypeMap")).(typeMap)
		}
		return nil
	})
	return types
}

// callGetter calls a method that has no parameters and one result. It returns nil for a missing or different method.
func callGetter(method reflect.Value) any {
	if !method.IsValid() || method.Type().NumIn() != 0 || method.Type().NumOut() != 1 {
		return nil
	}
	return method.Call(nil)[0].Interface()
}

// scanWith converts value, which the driver has already decoded, into dest. The type map scans only PostgreSQL's
// wire formats, so text is passed as it is, and other values are first encoded in the binary format.
func scanWith(types typeMap, typeName string, value, dest any) error {
	oid := oidOf(types, typeName)
	switch v := value.(type) {
	case nil:
		return types.Scan(oid, textFormat, nil, dest)
	case string:
		return types.Scan(oid, textFormat, []byte(v), dest)
	case []byte:
		if typeName != "BYTEA" { // only BYTEA is binary data; other bytes are text
			return types.Scan(oid, textFormat, v, dest)
		}
	}
	encoded, err := types.Encode(oid, binaryFormat, value, []byte{})
	if err != nil {
		return err
	}
	return types.Scan(oid, binaryFormat, encoded, dest)
}

// oidOf returns the PostgreSQL type id (OID) for a column's type name, which pgx gives in upper case, or as the OID
// in digits. It returns 0 for an unknown name; pgx then goes by the destination's Go type.
func oidOf(types typeMap, name string) uint32 {
	if oid, err := strconv.ParseUint(name, 10, 32); err == nil {
		return uint32(oid)
	}
	// This calls TypeForName(name), which returns (*pgtype.Type, bool).
	found := reflect.ValueOf(types).MethodByName("TypeForName").Call([]reflect.Value{reflect.ValueOf(strings.ToLower(name))})
	if !found[1].Bool() {
		return 0
	}
	return uint32(found[0].Elem().FieldByName("OID").Uint())
}
