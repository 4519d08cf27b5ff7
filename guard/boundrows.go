package guard

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"reflect"

	"fencepost/internal/fencing"
)

// boundRows is the driver.Rows of a query on a bound handle. It reads ahead into a buffer, so that a statement in
// auto-commit mode can commit before the program has read the rows. Each item in the buffer is a row or, if its row
// is nil, the start of a result set.
type boundRows struct {
	source  *rowSource // reads the items from the borrowed connection
	buffer  *fencing.Buffer[resultItem]
	columns []*sql.ColumnType // of the current result set
	current []any             // the current row
}

// newBoundRows reads ahead from rows, and positions the result at its first result set.
func newBoundRows(ctx context.Context, tx *boundTx, rows *sql.Rows) (driver.Rows, error) {
	source := &rowSource{ctx: ctx, tx: tx, rows: rows}
	r := &boundRows{source: source, buffer: fencing.ReadAhead(tx.guarded, source)}
	if err := r.NextResultSet(); err != nil {
		return nil, err
	}
	// The result may be empty and have an error that did not come from reading it (source.err is nil), such as a failed
	// commit. Return that error now, because the program may never read an empty result.
	if _, ok := r.buffer.Peek(); !ok && source.err == nil && r.buffer.Err() != nil {
		return nil, r.buffer.Err()
	}
	return r, nil
}

// NextRow moves the next row into r.current. It returns io.EOF at the end of a result set.
func (r *boundRows) NextRow() error {
	item, ok := r.buffer.Peek()
	switch {
	case ok && item.row != nil:
		r.current = item.row
		r.buffer.Advance()
		return nil
	case r.HasNextResultSet():
		return io.EOF
	}
	return cmp.Or(r.buffer.Err(), io.EOF)
}

func (r *boundRows) Next(dest []driver.Value) error {
	if err := r.NextRow(); err != nil {
		return err
	}
	for i, value := range r.current {
		dest[i] = value
	}
	return nil
}

func (r *boundRows) Close() error { return r.buffer.Close() }

// HasNextResultSet is called at the end of a result set, so any item that is left starts another one. It also returns
// true if the database has answered the query's next statement with an error, so that NextResultSet reports that error.
func (r *boundRows) HasNextResultSet() bool {
	_, ok := r.buffer.Peek()
	return ok || r.source.nextSetFailed && fencing.IsStatementError(r.buffer.Err())
}

// NextResultSet skips the remaining rows of the current result set, and takes the columns of the next one.
func (r *boundRows) NextResultSet() error {
	for {
		item, ok := r.buffer.Peek()
		if !ok {
			return cmp.Or(r.buffer.Err(), io.EOF)
		}
		r.buffer.Advance()
		if item.row == nil {
			r.columns = item.columns
			return nil
		}
	}
}

func (r *boundRows) Columns() []string {
	names := make([]string, len(r.columns))
	for i, column := range r.columns {
		names[i] = column.Name()
	}
	return names
}

func (r *boundRows) ColumnTypeScanType(i int) reflect.Type   { return r.columns[i].ScanType() }
func (r *boundRows) ColumnTypeDatabaseTypeName(i int) string { return r.columns[i].DatabaseTypeName() }
func (r *boundRows) ColumnTypeLength(i int) (int64, bool)    { return r.columns[i].Length() }
func (r *boundRows) ColumnTypeNullable(i int) (bool, bool)   { return r.columns[i].Nullable() }

func (r *boundRows) ColumnTypePrecisionScale(i int) (int64, int64, bool) {
	return r.columns[i].DecimalSize()
}
