package orms

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/client/fenceposttest"
	"fencepost/guard"
	"fencepost/scripts/testkit/testtools"
)

// A scenario is a job, and what must be true after it with every adapter.
type scenario struct {
	name  string
	setup setup
	pool  int // connections; 4 if 0
	job   func(*trial) step
	// rows matches the labels of the committed rows, in order and separated by spaces.
	rows string
	// errors has a pattern for the outcome of each try and task that may fail. All others must succeed.
	errors outcomes
	// control says that without the line, the job commits a row "late". The test checks that, too.
	control bool
	// released says that it also runs on databases that the releases have set up.
	released bool
	// skip returns the reason why the scenario has no meaning for an adapter or a database.
	skip func(Adapter, guard.Dialect) string
}

// An outcome is "ok", or the kind of an error and then its refusal, if it is one.
type outcomes map[string]string

const (
	stale  = "stale LF001"
	lost   = "(lost|stale).*"
	failed = "(stale|setup|lost|doomed|other).*"
	// orDoomed extends the outcome of a commit: after a swallowed error, Hibernate does not even try it.
	orDoomed = "|doomed"
	// misused is a mistake in the program, which is no loss of the lease.
	misused = "setup|other"
)

func maybe(pattern string) string { return "ok|" + pattern }

// A bench is what the scenarios of one adapter on one server share.
type bench struct {
	t         *testing.T
	tools     *Tools
	server    *Server
	adapter   Adapter
	node      *fenceposttest.Server
	runner    *runner
	databases map[setup]*database
	trials    int
}

// Scenarios runs the table of scenarios.
func Scenarios(t *testing.T, tools *Tools, server *Server, a Adapter) {
	b := &bench{t: t, tools: tools, server: server, adapter: a, node: tools.StartNode(t), databases: map[setup]*database{}}
	for _, s := range scenarios() {
		b.run(s.name, s, (*trial).withTheLine)
		if s.control {
			b.run("control/"+s.name, s, (*trial).withoutTheLine)
		}
		if !s.released {
			continue
		}
		for _, s.setup = range testtools.Sample(slices.Sorted(maps.Keys(releases))) {
			if s.setup != release1 || server.Dialect != guard.MySQL { // 0.1.0 did not support it
				b.run(string(s.setup)+"/"+s.name, s, (*trial).withTheLine)
			}
		}
	}
}

func (b *bench) run(name string, s scenario, test func(*trial, scenario)) {
	passed := b.t.Run(name, func(t *testing.T) {
		if s.skip != nil {
			if reason := s.skip(b.adapter, b.server.Dialect); reason != "" {
				t.Skip(reason)
			}
		}
		test(b.newTrial(t, s.setup), s)
	})
	if !passed && b.runner != nil { // it may be stuck, and hold locks
		if err := b.runner.Kill(); err != nil {
			b.t.Fatal(err)
		}
		b.runner = nil
	}
}

// lasting is a subtest whose clean-ups wait for the end of its parent.
type lasting struct {
	*testing.T
	parent *testing.T
}

func (l lasting) Cleanup(f func()) { l.parent.Cleanup(f) }
func (l lasting) TempDir() string  { return l.parent.TempDir() }

func (b *bench) newTrial(t *testing.T, how setup) *trial {
	shared := lasting{T: t, parent: b.t}
	if b.runner == nil {
		b.runner = startRunner(shared, b.tools, b.adapter, b.node)
	}
	if b.databases[how] == nil {
		b.databases[how] = b.server.newDatabase(shared, b.tools, how)
	}
	b.databases[how].empty(t)
	b.trials++
	return &trial{callbacks: newCallbacks(t), t: t, node: b.node, runner: b.runner, db: b.databases[how], lease: fmt.Sprint("payroll-", b.trials)}
}

// A trial is one run of a scenario.
type trial struct {
	*callbacks
	t        *testing.T
	node     *fenceposttest.Server
	runner   *runner
	db       *database
	lease    string
	replaced bool
	checks   []func(answer) // beyond rows and errors
}

func (x *trial) withTheLine(s scenario) {
	a := x.runner.run(x.t, x.db.job(cmp.Or(s.pool, 4), s.job(x)), x.callbacks)

	x.wantRows(s.rows)
	want := outcomes{}
	if x.replaced {
		want["lease"] = maybe(lost) // the release may tell the client
	}
	maps.Copy(want, s.errors)
	for name := range a.Errors {
		want[name] = cmp.Or(want[name], "ok")
	}
	for name, pattern := range want {
		e := a.Errors[name]
		if got := cmp.Or(strings.TrimSpace(e.Kind+" "+e.Refusal), "ok"); !matches(pattern, got) {
			x.t.Errorf("%s ended with %q, want %q: %s", name, got, pattern, e.Message)
		}
	}
	for _, check := range x.checks {
		check(a)
	}
}

func (x *trial) withoutTheLine(s scenario) {
	a := x.runner.run(x.t, x.db.job(cmp.Or(s.pool, 4), withoutTheLine(s.job(x))), x.callbacks)

	if got := x.db.labels(x.t); !strings.Contains(got, "late") || matches(s.rows, got) {
		x.t.Errorf("the scenario does not catch a job without the line: its rows are %q, and its errors %v", got, a.Errors)
	}
}

func matches(pattern, text string) bool {
	return regexp.MustCompile("^(?:" + pattern + ")$").MatchString(text)
}

func (x *trial) wantRows(pattern string) {
	if got := x.db.labels(x.t); !matches(pattern, got) {
		x.t.Errorf("the rows are %q, want %q", got, pattern)
	}
}

func (x *trial) postgres() bool { return x.db.server.Dialect == guard.Postgres }

// holding holds the trial's lease around the steps. The end of that block has the name "lease".
func (x *trial) holding(steps ...step) step { return try("lease", lease(x.lease, steps...)) }

// scope holds the lease and fences the steps. The fenced block has the name "scope".
func (x *trial) scope(steps ...step) step { return x.holding(try("scope", fenced(steps...))) }

// replace gives the lease to a successor without telling the job. The successor guards the table,
// and commits a row "successor".
func (x *trial) replace() step { return x.replaceOn(table) }

func (x *trial) replaceOn(resource string) step {
	return x.do(func() {
		x.replaced = true
		token := guard.Of(x.node.Replace(x.lease))
		x.db.guarded(x.t, resource, token, fmt.Sprintf("INSERT INTO entries (label, token) VALUES ('successor', %d)", token.Number))
	})
}

// reassign gives the table to another lease.
func (x *trial) reassign() step {
	return x.do(func() {
		x.db.exec(x.t, "DELETE FROM "+x.db.watermarks())
		x.db.guarded(x.t, table, guard.Token{Lease: "another", Number: 1}, "SELECT 1")
	})
}

// expire stops the runner's process for longer than the TTL.
func (x *trial) expire(ttl time.Duration) step {
	return x.do(func() {
		if err := x.runner.Pause(x.t.Context()); err != nil {
			x.t.Fatal(err)
		}
		time.Sleep(ttl + ttl/10)
		if err := x.runner.Resume(); err != nil {
			x.t.Fatal(err)
		}
	})
}

func (x *trial) sleep(d time.Duration) step { return x.concurrently(func() { time.Sleep(d) }) }

// committed checks the rows while the job waits.
func (x *trial) committed(pattern string) step { return x.do(func() { x.wantRows(pattern) }) }

func (x *trial) unreachable() step {
	return x.do(func() { x.t.Error("the scope's body has run") })
}

// fencedAlready checks that each resource has accepted the holder's token.
func (x *trial) fencedAlready(resources ...string) step {
	return x.do(func() {
		status, err := x.node.Client().GetLease(x.t.Context(), x.lease)
		if err != nil || len(status.Holders) != 1 {
			x.t.Fatalf("the lease is %+v, with the error %v", status, err)
		}
		text := fmt.Sprintf("SELECT resource FROM %s WHERE token = %d ORDER BY resource", x.db.watermarks(), status.Holders[0].Token)
		if got := column[string](x.t, x.db, text); !slices.Equal(got, resources) {
			x.t.Errorf("%q have accepted the token, want %q", got, resources)
		}
	})
}

// settings stores the connection's settings that an adapter or the guard may change.
func (x *trial) settings(name string) step {
	return query(name, map[guard.Dialect]string{
		guard.Postgres: `SELECT concat_ws(' ', current_setting('idle_in_transaction_session_timeout'), current_setting('lock_timeout'),
			current_setting('transaction_read_only'), current_setting('transaction_isolation'), current_setting('search_path'))`,
		guard.MySQL:   "SELECT concat_ws(' ', @@autocommit, @@innodb_lock_wait_timeout, @@transaction_read_only, @@transaction_isolation)",
		guard.MariaDB: "SELECT concat_ws(' ', @@autocommit, @@innodb_lock_wait_timeout, @@tx_read_only, @@tx_isolation, @@in_transaction)",
	}[x.db.server.Dialect])
}

// finally adds a check of the runner's answer.
func (x *trial) finally(check func(answer)) { x.checks = append(x.checks, check) }
