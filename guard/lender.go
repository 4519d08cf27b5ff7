package guard

import (
	"context"
	"database/sql"
	"maps"
	"reflect"
	"sync"
	"time"
)

// A job may leave settings or locks in a database session. If its statements are then refused, it can't undo them.
// This file tracks which connections a job has borrowed, so that they can be closed before other users of the pool
// get them. A connection is doomed once it must be closed. A sweep takes the idle connections from the pool, and
// closes the doomed ones.

const (
	// maxLent limits how many connections a lender remembers. Beyond that, it assumes that the job has used them all.
	maxLent = 1 << 16
	// sweepTimeout limits the background sweep for doomed connections that other users of the pool are holding.
	sweepTimeout = time.Minute
	// takeTimeout limits how long one sweep waits for connections from the pool.
	takeTimeout = 5 * time.Second
)

// A connID identifies a driver's connection by its address. Unlike a pointer, it does not keep a closed connection
// in memory. If the address is reused, the only harm is that a clean connection is closed.
type connID uintptr

// anyConn stands for all connections. It is used if the driver's connection is not a pointer, and beyond maxLent.
const anyConn connID = 0

func connIDOf(conn *sql.Conn) (id connID) {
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

	mu           sync.Mutex      // guards what follows
	lent         map[connID]bool // borrowed by the job since the last discardLent
	doomed       map[connID]bool // to be closed when they are seen again
	discardCount int
	sweeping     bool // keepSweeping is running
}

// A loan is a connection that the job holds.
type loan struct {
	*sql.Conn
	id           connID
	discardCount int // lender.discardCount when the loan began
}

func newLender(pool *sql.DB) *lender {
	return &lender{pool: pool, lent: map[connID]bool{}, doomed: map[connID]bool{}}
}

func (l *lender) lend(ctx context.Context) (loan, error) {
	conn, err := l.pool.Conn(ctx)
	if err != nil {
		return loan{}, err
	}
	id := connIDOf(conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lent) < maxLent {
		l.lent[id] = true
	} else {
		l.lent[anyConn] = true
	}
	return loan{conn, id, l.discardCount}, nil
}

// takeBack returns a connection to the pool. It closes the connection instead if it is doomed or not reusable, or if
// discardLent was called during the loan.
func (l *lender) takeBack(conn loan, reusable bool) {
	l.mu.Lock()
	reusable = reusable && conn.discardCount == l.discardCount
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

// discardLent dooms all connections that the job has used. It closes the idle ones now, and those that the job
// holds when it gives them back. A background sweep looks for those that other users of the pool hold, but gives up
// after sweepTimeout. Any that it has missed then remain in the pool.
func (l *lender) discardLent() {
	l.mu.Lock()
	l.discardCount++
	maps.Copy(l.doomed, l.lent)
	clear(l.lent)
	l.mu.Unlock()

	sawWholePool := l.sweep(0) // 0: don't wait for connections that are in use

	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.doomed, anyConn)
	if sawWholePool {
		clear(l.doomed)
	} else if !l.sweeping {
		l.sweeping = true
		go l.keepSweeping() // nobody waits for it: the job must not depend on the pool's other users
	}
}

// keepSweeping repeats the sweep with backoff, for at most sweepTimeout. It has to poll, because database/sql does not
// announce that a connection has returned to the pool.
func (l *lender) keepSweeping() {
	deadline := time.Now().Add(sweepTimeout)
	sawWholePool := false
	for pause := time.Millisecond; l.continueSweeping(!sawWholePool && time.Now().Before(deadline)); pause = min(2*pause, 100*time.Millisecond) {
		<-time.After(pause)
		sawWholePool = l.sweep(1) // 1: if the pool is exhausted, wait for one connection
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

// sweep closes the idle connections that are doomed, and reports whether it has seen the whole pool. If the pool is
// exhausted (all connections that it may open are in use), sweep waits until it has taken atLeast connections.
func (l *lender) sweep(atLeast int) bool {
	ctx, cancel := context.WithTimeout(context.Background(), takeTimeout)
	defer cancel()
	notDoomed := 0
	for taken := range l.pool.Stats().OpenConnections {
		stats := l.pool.Stats()
		// With no idle connection left, stop if enough were taken or if the pool is not exhausted. Such a pool would
		// open a new connection instead of waiting for a used one.
		if stats.Idle == 0 && (taken >= atLeast || stats.InUse != stats.MaxOpenConnections) {
			break
		}
		conn, err := l.pool.Conn(ctx)
		if err != nil {
			break
		}
		defer conn.Close() // only at the end, or the pool would offer it again
		if l.takeDoomed(connIDOf(conn)) {
			discard(conn)
		} else {
			notDoomed++
		}
	}
	return l.pool.Stats().OpenConnections == notDoomed
}
