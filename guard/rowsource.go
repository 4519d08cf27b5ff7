package guard

import (
	"cmp"
	"context"
	"database/sql"

	"fencepost/internal/fencing"
)

// A resultItem is either a row, or the start of a result set with its columns. In the second case, row is nil.
type resultItem struct {
	row     []any
	columns []*sql.ColumnType
}

// A rowSource reads the result sets of a query from the borrowed connection, as one series of items: each result
// set's columns, then its rows. It is the fencing.Source from which boundRows reads ahead.
type rowSource struct {
	ctx     context.Context
	tx      *boundTx
	rows    *sql.Rows
	targets []any // the arguments for Scan, one per column; nil before the first result set

	err           error // the error that ended the reading, or nil
	nextSetFailed bool  // err occurred while advancing to the next result set, and not within one
}

// Read returns the next item and its approximate size in bytes. ok is false at the end, and after an error.
func (s *rowSource) Read() (item resultItem, size int, ok bool) {
	switch {
	case s.targets == nil:
		return s.readColumns()
	case s.rows.Next():
		return s.readRow()
	case s.rows.Err() != nil: // reading a row has failed
	case s.rows.NextResultSet():
		return s.readColumns()
	default: // there is no further result set, or advancing to it has failed
		s.nextSetFailed = s.rows.Err() != nil
	}
	s.err = s.rows.Err()
	return item, 0, false
}

func (s *rowSource) readColumns() (item resultItem, size int, ok bool) {
	item.columns, s.err = s.rows.ColumnTypes()
	s.targets = make([]any, len(item.columns))
	return item, fencing.Overhead * (1 + len(item.columns)), s.err == nil
}

func (s *rowSource) readRow() (item resultItem, size int, ok bool) {
	item.row = make([]any, len(s.targets))
	for i := range item.row {
		s.targets[i] = &item.row[i]
	}
	s.err = s.rows.Scan(s.targets...)
	return item, sizeOf(item.row), s.err == nil
}

// sizeOf estimates how many bytes of memory a row takes: a fixed overhead for the row and for each value, plus the
// lengths of its strings and byte slices.
func sizeOf(row []any) int {
	size := fencing.Overhead * (1 + len(row))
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

// Finish closes the rows, and returns the error that the program should see. In auto-commit mode, it also commits or
// rolls back the statement's transaction.
func (s *rowSource) Finish() error {
	err := cmp.Or(s.err, s.rows.Err())
	closeErr := s.tx.borrowed.closeRows()
	return s.tx.finishStatement(s.ctx, cmp.Or(err, closeErr))
}
