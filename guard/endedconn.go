package guard

import (
	"context"
	"database/sql/driver"
	"runtime"

	"fencepost/internal/fencing"
)

// An endedConn is the connection that a bound handle hands out after its scope has ended. It refuses every call with
// an error that says why.
//
// boundDriver.Connect could return that error itself, but it doesn't see the statement. The scope needs to see it: if
// the statement was to undo a session setting or lock, the scope discards the job's connections.
type endedConn struct{ scope *fencing.Scope }

// Prepare also refuses the statements of Exec and Query: database/sql prepares them, since an endedConn lacks those
// methods.
func (c endedConn) Prepare(query string) (driver.Stmt, error) {
	return nil, c.scope.RefuseIfEnded(query)
}

func (c endedConn) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return c.Begin() }

func (c endedConn) Begin() (driver.Tx, error)  { return nil, c.scope.RefuseIfEnded() }
func (c endedConn) Ping(context.Context) error { return c.scope.RefuseIfEnded() }
func (c endedConn) Close() error               { return nil }

// IsValid returns false, so that database/sql doesn't keep an endedConn as an idle connection, and hand it out from
// DB.Conn.
func (c endedConn) IsValid() bool { return false }

// calledByDBConn reports whether the program is asking for a connection, rather than sending a statement.
// database/sql calls Connect alike for both, so only the call stack tells them apart.
func calledByDBConn() bool {
	var callers [32]uintptr
	count := runtime.Callers(0, callers[:])
	frames := runtime.CallersFrames(callers[:count])
	for {
		frame, more := frames.Next()
		if frame.Function == "database/sql.(*DB).Conn" {
			return true
		}
		if !more {
			return false
		}
	}
}
