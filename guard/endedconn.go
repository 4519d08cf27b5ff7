package guard

import (
	"context"
	"database/sql/driver"
	"runtime"

	"fencepost/internal/fencing"
)

// An endedConn is a connection of a handle whose scope has ended. It refuses every call.
// Connect could refuse sooner, but it doesn't see the statement, which may be the job's clean-up.
type endedConn struct{ scope *fencing.Scope }

// Prepare also gets the statements of Exec and Query.
func (c endedConn) Prepare(query string) (driver.Stmt, error) { return nil, c.scope.Admit(query) }

func (c endedConn) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return c.Begin() }

func (c endedConn) Begin() (driver.Tx, error)  { return nil, c.scope.Admit() }
func (c endedConn) Ping(context.Context) error { return c.scope.Admit() }
func (c endedConn) Close() error               { return nil }

// IsValid keeps it out of the handle's idle connections, where DB.Conn would find it.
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
