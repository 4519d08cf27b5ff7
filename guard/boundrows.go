package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"reflect"
)

// A result is read ahead up to these limits. So the statement of a small result has committed when Query
// returns, as in real auto-commit mode. That of a larger one commits when its rows end or are closed.
const (
	readAheadRows  = 1000
	readAheadBytes = 1 << 20
)

// boundRows are the result of a query on a bound handle.
type boundRows struct {
	ctx  context.Context
	tx   *boundTx
	rows *sql.Rows // nil once the statement has finished

	columns []*sql.ColumnType
	ahead   [][]any // rows that the program has yet to read
	hasNext bool    // this result set has been read, and rows is at the next one
}

func newBoundRows(ctx context.Context, tx *boundTx, rows *sql.Rows) (driver.Rows, error) {
	r := &boundRows{ctx: ctx, tx: tx, rows: rows}
	if err := r.startResultSet(); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *boundRows) startResultSet() error {
	columns, err := r.rows.ColumnTypes()
	if err != nil {
		return r.finish(err)
	}
	r.columns = columns
	r.ahead = nil
	r.hasNext = false
	return r.readAhead()
}

// readAhead reads more rows of the current result set. It finishes the statement after the last set.
func (r *boundRows) readAhead() error {
	if r.rows == nil || r.hasNext {
		return nil
	}
	targets := make([]any, len(r.columns))
	for size := 0; size < readAheadBytes && len(r.ahead) < readAheadRows; {
		if !r.rows.Next() {
			return r.endResultSet()
		}
		row := make([]any, len(r.columns))
		for i := range row {
			targets[i] = &row[i]
		}
		if err := r.rows.Scan(targets...); err != nil {
			return r.finish(err)
		}
		r.ahead = append(r.ahead, row)
		size += sizeOf(row)
	}
	return nil
}

func (r *boundRows) endResultSet() error {
	r.hasNext = r.rows.Err() == nil && r.rows.NextResultSet()
	if r.hasNext {
		return nil
	}
	return r.finish(r.rows.Err())
}

func sizeOf(row []any) (size int) {
	for _, value := range row {
		switch v := value.(type) {
		case []byte:
			size += len(v)
		case string:
			size += len(v)
		}
	}
	return size
}

// finish ends the statement, and in auto-commit mode its transaction.
func (r *boundRows) finish(err error) error {
	if closeErr := r.tx.borrowed.closeRows(); err == nil {
		err = closeErr
	}
	r.rows = nil
	r.hasNext = false
	return r.tx.finish(r.ctx, err)
}

func (r *boundRows) Next(dest []driver.Value) error {
	if len(r.ahead) == 0 {
		if err := r.readAhead(); err != nil {
			return err
		}
	}
	if len(r.ahead) == 0 {
		return io.EOF
	}
	for i, value := range r.ahead[0] {
		dest[i] = value
	}
	r.ahead = r.ahead[1:]
	return nil
}

func (r *boundRows) Close() error {
	if r.rows == nil {
		return nil
	}
	return r.finish(r.rows.Err())
}

func (r *boundRows) HasNextResultSet() bool { return r.hasNext }

func (r *boundRows) NextResultSet() error {
	if r.rows != nil && !r.hasNext {
		if err := r.endResultSet(); err != nil {
			return err
		}
	}
	if !r.hasNext {
		return io.EOF
	}
	return r.startResultSet()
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
