package guard

import (
	"context"
	"database/sql"
	"maps"
	"reflect"
	"sync"
	"time"
)

const (
	// maxLent limits how many connections a lender remembers. Beyond that, all count as the job's.
	maxLent = 1 << 16
	// sweepTime is how long a lender looks for the job's connections while others are using them.
	sweepTime = time.Minute
	// takeTime is how long it waits for one connection of the pool.
	takeTime = 5 * time.Second
)

// A connID is the address of a driver's connection, which keeps no closed connection in memory.
// If the address is reused, a clean connection is closed.
type connID uintptr

// anyConn stands for all connections, where they can't be told apart.
const anyConn connID = 0

func identify(conn *sql.Conn) (id connID) {
	conn.Raw(func(driverConn any) error {
		if value := reflect.ValueOf(driverConn); value.Kind() == reflect.Pointer {
			id = connID(value.Pointer())
		}
		return nil
	})
	return id
}

// A lender lends a pool's connections to one job, and can discard them even after they have been given back.
type lender struct {
	pool *sql.DB

	mu       sync.Mutex // guards what follows
	lent     map[connID]bool
	doomed   map[connID]bool // to be closed when they are seen again
	discards int
	sweeping bool // in the background
}

// A loan is a connection that the job holds.
type loan struct {
	*sql.Conn
	id       connID
	discards int // of the lender, when it began
}

func newLender(pool *sql.DB) *lender {
	return &lender{pool: pool, lent: map[connID]bool{}, doomed: map[connID]bool{}}
}

func (l *lender) lend(ctx context.Context) (loan, error) {
	conn, err := l.pool.Conn(ctx)
	if err != nil {
		return loan{}, err
	}
	id := identify(conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lent) < maxLent {
		l.lent[id] = true
	} else {
		l.lent[anyConn] = true
	}
	return loan{conn, id, l.discards}, nil
}

// takeBack returns a connection to the pool, or closes it.
func (l *lender) takeBack(conn loan, reusable bool) {
	l.mu.Lock()
	reusable = reusable && conn.discards == l.discards
	l.mu.Unlock()
	if l.takeDoomed(conn.id) || !reusable {
		discard(conn.Conn)
	}
	conn.Close() // it fails only if the connection has been discarded
}

// takeDoomed reports whether a connection is doomed, and removes it from that set. If so, the caller must close it.
func (l *lender) takeDoomed(id connID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	doomed := l.doomed[id] || l.doomed[anyConn]
	if id != anyConn {
		delete(l.doomed, id)
	}
	return doomed
}

// discardLent closes the idle connections that the job has used, and the others when they come back.
func (l *lender) discardLent() {
	l.mu.Lock()
	l.discards++
	maps.Copy(l.doomed, l.lent)
	clear(l.lent)
	l.mu.Unlock()

	complete := l.sweep(0)

	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.doomed, anyConn)
	if complete {
		clear(l.doomed)
	} else if !l.sweeping {
		l.sweeping = true
		go l.keepSweeping() // nobody waits for it: the job must not depend on the pool's other users
	}
}

// keepSweeping polls, because database/sql has no hook for a connection's return.
func (l *lender) keepSweeping() {
	deadline := time.Now().Add(sweepTime)
	complete := false
	// Sweep until one sweep has seen the whole pool, no doomed connection is left, or the deadline has passed. The
	// pause doubles from 1 ms up to 100 ms.
	for pause := time.Millisecond; l.continueSweeping(!complete && time.Now().Before(deadline)); pause = min(2*pause, 100*time.Millisecond) {
		<-time.After(pause)
		complete = l.sweep(1)
	}
}

// continueSweeping reports whether the background sweep continues, and stores that in l.sweeping. It continues if wanted is
// true and some doomed connection has not been found yet.
func (l *lender) continueSweeping(wanted bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sweeping = wanted && len(l.doomed) > 0
	return l.sweeping
}

// sweep closes the doomed among the idle connections, and reports whether it has seen the whole pool.
// A pool that is used up has no idle ones, so there it queues for up to atLeast.
func (l *lender) sweep(atLeast int) bool {
	ctx, cancel := context.WithTimeout(context.Background(), takeTime)
	defer cancel()
	clean := 0
	for taken := range l.pool.Stats().OpenConnections {
		stats := l.pool.Stats()
		if stats.Idle == 0 && (taken >= atLeast || stats.InUse != stats.MaxOpenConnections) {
			break
		}
		conn, err := l.pool.Conn(ctx)
		if err != nil {
			break
		}
		defer conn.Close() // only at the end, or the pool would offer it again
		if l.takeDoomed(identify(conn)) {
			discard(conn)
		} else {
			clean++
		}
	}
	return l.pool.Stats().OpenConnections == clean
}
