package compat

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// firstWithFence is the index in releases of 0.4.0, which brought lock --fence.
const firstWithFence = 3

// buildProgram builds fencepost from the source in root.
func buildProgram(t *testing.T, root string) string {
	program := t.TempDir() + "/fencepost"
	output(t, exec.Command("go", "build", "-C", root, "-buildvcs=false", "-ldflags=-w", "-o", program, "./cmd/fencepost"))
	return program
}

// A fencedSite runs jobs under lock --fence, on one table as a whole and on one by its column.
type fencedSite struct {
	*shop.Shop
	endpoints string
	former    string // the last job's PGOPTIONS
}

var fencedWrites = []string{shop.AddToFirst, "INSERT INTO by@ VALUES (1)"}

func (s *fencedSite) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.Ctx, program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "FENCEPOST_ENDPOINTS=" + s.endpoints,
		"PGHOST=127.0.0.1", fmt.Sprint("PGPORT=", s.Port), "PGUSER=" + s.Level, "PGDATABASE=" + s.Database}
	return cmd
}

func (s *fencedSite) setUp(program, flags string) {
	s.SetUp(output(s.T, s.command(program, strings.Fields(s.SQL("guard sql --dialect postgres --plain "+flags))...)))
}

// night runs a job with each program, and checks that it shuts out the job before it.
func (s *fencedSite) night(programs ...string) {
	for _, program := range programs {
		options := output(s.T, s.command(program, "lock", s.Table, "--ttl", "10m", "--timeout", "2m", "--fence", s.SQL("@,by@/1"), "--",
			"sh", "-c", `psql -Xqc "$0" && printf %s "$PGOPTIONS"`, s.SQL(strings.Join(fencedWrites, ";"))))
		for _, write := range fencedWrites {
			s.Want(s.Exec(s.DB.SQL, write), "LF003")
			if s.former != "" {
				s.wantStale(write)
			}
		}
		s.former = options
	}
}

func (s *fencedSite) wantStale(write string) {
	late := s.command("psql", "-Xc", s.SQL(write))
	late.Env = append(late.Env, "PGOPTIONS="+s.former)
	if out, err := late.CombinedOutput(); err == nil || !strings.Contains(string(out), "stale_token") {
		s.T.Fatalf("the former holder's write: %v: %s", err, out)
	}
}

// The programs of a release and of today take turns, with the SQL of either.
func TestCompatOfLockWithFence(t *testing.T) {
	t.Parallel()
	today := buildProgram(t, "../../../..")
	cluster := nodes.Start(t, nodes.Config{Program: today, Count: 1})
	store := shop.NewStore(t, guard.Postgres)
	for _, commit := range sampleSince(firstWithFence) {
		old := buildProgram(t, extractSource(t, commit))
		s := &fencedSite{Shop: store.EmptyDatabase(t, "fence_"+commit[:7]), endpoints: cluster.Endpoints()}
		s.Create("by@", "(tenant int)")
		const protect = "--protect @,by@:tenant"
		for _, step := range [][2]string{{old, protect}, {today, ""}, {today, protect}, {old, protect}} {
			s.setUp(step[0], step[1])
			s.night(old, today)
		}
		s.setUp(old, "--remove")
		s.setUp(today, protect)
		s.night(old, today)
		s.WantSum(10)
	}
}

// Version 0.4.0 checked no token under session_replication_role=replica, and read all of a row's columns.
func TestCompatRepairsTheFenceOfProtectedTables(t *testing.T) {
	t.Parallel()
	setUp := buildSetUp(t, releases[firstWithFence])
	p := shop.NewStore(t, guard.Postgres).EmptyDatabase(t, "repaired")
	p.Create("by@", "(tenant int, doc json)")
	text, _ := setUp(p)
	p.SetUp(text)
	stale := func(write string) error {
		return p.Exec(p.Connect("postgres"), "SET session_replication_role = replica; SET fencepost.lease = payroll; SET fencepost.token = 1;"+write)
	}
	const insert = `INSERT INTO by@ VALUES (1, '"\u0000"')`
	p.Want(p.Do("@", 2, p.Call("by@/1", 2)), "")
	p.Want(p.Do("by@/1", 2, insert), "22P05")
	p.Want(stale(insert), "")
	busy := p.Begin(p.Call("@", 2), shop.AddToFirst)

	out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(must.Get(p.Dialect.Schema())))

	if err != nil || !strings.Contains(out, "has it: "+p.Table+"\n") {
		t.Fatalf("got %v and %q, want a warning about the busy table", err, out)
	}
	p.Want(p.Exec(busy, shop.AddToFirst, "COMMIT"), "")
	p.Want(p.Do("by@/1", 2, insert), "")
	p.Want(stale(insert), "LF001")
	p.Protect("@", "")
	p.Want(stale(shop.AddToFirst), "LF001")
}
