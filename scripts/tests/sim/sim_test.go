package sim

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/check"
)

// faultsPerWorld: enough that they meet each other's consequences, and few enough
// that the history of a violation can be read.
const faultsPerWorld = 25

// manyWorlds are so many that each fault must have landed in one of them.
const manyWorlds = 50

// TestWorlds lives through worlds, of one seed after the other, until so many
// failovers have been seen (SIM_FAILOVERS), or a check fails. SIM_SEED is the first
// seed, otherwise it is of the time. The evidence of a failure goes to SIM_DIR.
// Without SIM_NODES, odd seeds have three nodes and even ones five. SIM_LOG=1 prints the nodes' logs.
// SIM_ROUND_TRIP makes the nodes of all worlds distant.
func TestWorlds(t *testing.T) {
	if testing.Short() {
		t.Skip("long: 'make sim' runs it")
	}
	want := number(t, "SIM_FAILOVERS", 20)
	seed, nodes := seedAndNodes(t)
	var sum totals
	for sum.failovers < want && !t.Failed() {
		sum.add(liveThrough(t, Options{Seed: seed, Nodes: cmp.Or(nodes, 5-2*int(seed%2))}))
		seed++
	}
	if len(sum.landed) < len(faults)/2 {
		t.Errorf("only these faults have landed: %v", sum.landed)
	}
	if sum.landed[trunkCarried] == 0 {
		t.Errorf("no request has travelled on a trunk in %d worlds", sum.worlds)
	}
	for _, f := range slices.Concat(faultsFor(nodes), loneFaults, commands) {
		if sum.worlds >= manyWorlds && sum.landed[f.name] == 0 {
			t.Errorf("%s has never landed in %d worlds", f.name, sum.worlds)
		}
	}
	for _, name := range lateKinds() {
		if sum.worlds >= manyWorlds && sum.landed[name] == 0 {
			t.Errorf("no %s has arrived in %d worlds", name, sum.worlds)
		}
	}
	for _, name := range []string{readerOutlastsTerm, snapshotMeetsDivergent, appendOvertaken, commitStallTrial, snapshotReplaced, noClocksAtFirst, crashDuringFirstJump, trunkRefused} {
		if sum.worlds >= manyWorlds && sum.landed[name] == 0 {
			t.Errorf("not seen in %d worlds: %s", sum.worlds, name)
		}
	}
	fmt.Print(sum.text(t.Failed()))
}

// TestLongWorlds lives through SIM_LONG long worlds. The other variables are those of TestWorlds.
func TestLongWorlds(t *testing.T) {
	want := number(t, "SIM_LONG", 0)
	if want == 0 {
		t.Skip("'make sim LONG=1' runs it")
	}
	seed, nodes := seedAndNodes(t)
	var sum totals
	for sum.worlds < want && !t.Failed() {
		sum.add(liveThrough(t, Options{Seed: seed, Nodes: nodes, Long: true}))
		seed++
	}
	fmt.Print(sum.text(t.Failed()))
}

func seedAndNodes(t *testing.T) (seed uint64, nodes int) {
	seed = uint64(number(t, "SIM_SEED", int(time.Now().UnixNano()>>10&0xffffff)))
	nodes = number(t, "SIM_NODES", 0)
	if nodes != 0 && nodes != 3 && nodes != 5 {
		t.Fatalf("SIM_NODES is %d, and must be 3 or 5", nodes)
	}
	return seed, nodes
}

// liveThrough runs a world with random faults, judges it, and keeps the evidence of a failure.
func liveThrough(t *testing.T, o Options) (r *Report) {
	began := time.Now()
	o.Faults = faultsPerWorld
	o.Dir = os.Getenv("SIM_DIR")
	o.RoundTrip = roundTrip(t, o.Seed)
	if os.Getenv("SIM_LOG") != "" {
		o.Log = os.Stderr
	}
	bubble.Test(t, func(t *testing.T) { r = Run(o) })
	r.Judge()
	t.Logf("seed %d: %d failovers in %s, %d exchanges, %s", o.Seed, r.Failovers, r.Lasted.Round(time.Second), r.Operations, time.Since(began).Round(time.Millisecond))
	for _, f := range r.Failed() {
		t.Errorf("seed %d: %s", o.Seed, f)
	}
	if t.Failed() {
		if err := keep(o.Dir, r); err != nil {
			t.Error(err)
		}
	}
	return r
}

// Without faults one node leads throughout, so the others are recorded only if they ask for it.
func TestFollowersRegister(t *testing.T) {
	var r *Report
	bubble.Test(t, func(t *testing.T) { r = Run(Options{Seed: 1, Nodes: 5}) })
	if failed := r.Failed(); len(failed) > 0 || r.Failovers > 0 {
		t.Errorf("%d failovers, and these findings: %q", r.Failovers, failed)
	}
}

// totals are those of several worlds.
type totals struct {
	worlds, failovers, exchanges, streamed, entries, installs, exits int
	landed                                                           map[string]int
	checks                                                           []string
}

func (s *totals) add(r *Report) {
	s.worlds++
	s.failovers += r.Failovers
	s.exchanges += r.Operations
	for _, x := range r.History.Exchanges {
		if x.Streamed() {
			s.streamed++
		}
	}
	s.entries += r.Entries
	s.installs += r.Installs
	s.exits += len(r.Exits)
	if s.landed == nil {
		s.landed = make(map[string]int)
		for _, v := range r.Verdicts {
			s.checks = append(s.checks, v.Name)
		}
	}
	for name, n := range r.Landed {
		s.landed[name] += n
	}
}

// text is what scripts/sim.sh adds up: lines of a name and a number.
func (s *totals) text(failed bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "checks: %s\n", strings.Join(s.checks, "; "))
	for _, name := range slices.Sorted(maps.Keys(s.landed)) {
		fmt.Fprintf(&b, "landed %s\t%d\n", name, s.landed[name])
	}
	violations := 0
	if failed {
		violations = 1
	}
	for _, line := range []struct {
		name string
		n    int
	}{
		{"worlds", s.worlds}, {"failovers", s.failovers}, {"exchanges", s.exchanges}, {"exchanges on streams", s.streamed}, {"log entries", s.entries},
		{"snapshots installed", s.installs}, {"nodes that ended themselves", s.exits}, {"worlds with violations", violations},
	} {
		fmt.Fprintf(&b, "total %s\t%d\n", line.name, line.n)
	}
	return b.String()
}

// keep leaves the evidence of a world for people: the findings, the history and the
// log.
func keep(dir string, r *Report) error {
	if dir == "" {
		return nil
	}
	base := filepath.Join(dir, fmt.Sprintf("seed-%d", r.Seed))
	if err := os.WriteFile(base+".findings", []byte(strings.Join(r.Failed(), "\n")+"\n"), 0o600); err != nil {
		return err
	}
	f, err := os.Create(base + ".history")
	if err != nil {
		return err
	}
	defer f.Close()
	if err := r.History.Write(f); err != nil {
		return err
	}
	return os.WriteFile(base+".log", logText(r.Log), 0o600)
}

func logText(entries []check.Entry) []byte {
	var b strings.Builder
	for _, e := range entries {
		text := "raft's own"
		if e.Command != nil {
			text = protojson.Format(e.Command)
		}
		fmt.Fprintf(&b, "%d term %d %s\n", e.Index, e.Term, strings.Join(strings.Fields(text), " "))
	}
	return []byte(b.String())
}

func roundTrip(t *testing.T, seed uint64) time.Duration {
	text := os.Getenv("SIM_ROUND_TRIP")
	if text == "" {
		return []time.Duration{0, 8 * time.Millisecond, 30 * time.Millisecond}[seed%3]
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 8*time.Millisecond || d > 30*time.Millisecond {
		t.Fatalf("the round trip is %q, and must be from 8ms to 30ms, for which the checks' time limits are made", text)
	}
	return d
}

func number(t *testing.T, name string, otherwise int) int {
	v := os.Getenv(name)
	if v == "" {
		return otherwise
	}
	n, err := strconv.Atoi(v)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}
