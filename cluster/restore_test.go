package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/restore"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// backedUp is a backup of what this node has applied.
func (n *simNode) backedUp() []byte {
	n.s.t.Helper()
	b, err := n.Backup()
	if err != nil {
		n.s.t.Fatal(err)
	}
	defer b.Close()
	var out bytes.Buffer
	if _, err := b.WriteTo(&out); err != nil {
		n.s.t.Fatal(err)
	}
	return out.Bytes()
}

func (n *simNode) restore(ctx context.Context, backup []byte, o RestoreOptions) (Restored, error) {
	n.s.t.Helper()
	node := n.now.Load()
	s, err := node.Spool(bytes.NewReader(backup), o.Request)
	if err != nil {
		return Restored{}, err
	}
	defer s.Close()
	return node.Restore(ctx, s, o)
}

func (n *simNode) mustRestore(backup []byte, o RestoreOptions) Restored {
	n.s.t.Helper()
	r, err := n.restore(n.s.t.Context(), backup, o)
	if err != nil {
		n.s.t.Fatalf("restore: %v", err)
	}
	return r
}

// restoreUnder is a restore under a key, as the API asks for it.
func restoreUnder(key string, digest byte) RestoreOptions {
	return RestoreOptions{Request: &fsmpb.Request{Key: key, Path: "POST /v1/snapshot/restore", Digest: []byte{digest}}}
}

// waitStaged waits until a restore is under way here, and so many of its keys are staged.
func (n *simNode) waitStaged(keys int) {
	for range 2000 {
		staged, restoring := 0, false
		n.machine.View(func(s *fsm.State) { staged, restoring = s.Staged() })
		if restoring && staged >= keys {
			return
		}
		time.Sleep(100 * time.Microsecond)
	}
	n.s.t.Fatalf("no %d keys are staged", keys)
}

// contents are the keys with their values, by a linearizable read.
func (n *simNode) contents() string {
	n.s.t.Helper()
	var b strings.Builder
	_, err := n.Read(n.s.t.Context(), false, func(s *fsm.State) {
		b.Reset()
		keys, _ := s.Keys("", "", 1<<20)
		for _, k := range keys {
			fmt.Fprintf(&b, "%s %d %x\n", k.Key, k.Version, k.Value[:min(len(k.Value), 20)])
		}
	})
	if err != nil {
		n.s.t.Fatal(err)
	}
	return b.String()
}

// mustWrite writes a number of large keys, so that a restore takes several chunks.
func (n *simNode) mustWrite(token uint64, prefix, value string, keys int) {
	n.s.t.Helper()
	for i := range keys {
		o, err := n.put(fmt.Sprint(prefix, i), token, strings.Repeat(value, 90<<10/len(value)))
		if err != nil || o.Code != fsmpb.Code_CODE_OK {
			n.s.t.Fatal(o, err)
		}
	}
}

// outside is a resource that checks tokens by itself: it remembers the greatest.
type outside struct{ greatest uint64 }

func (o *outside) accepts(token uint64) bool {
	if token < o.greatest {
		return false
	}
	o.greatest = token
	return true
}

// P1, P5: a cluster is backed up at a token about 100, runs on to 200, which a
// resource outside remembers, and is lost. The backup is restored into a new
// cluster, twice. Every token is above 200, none is issued twice, the resource takes
// the new holder at once, and nothing takes an old token.
func TestP1_P5_RestoreAfterALoss(t *testing.T) {
	var backup []byte
	var old []uint64 // tokens
	resource := &outside{}
	issued := map[uint64]bool{}
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		for i := 0; len(old) == 0 || old[len(old)-1] < 200; i++ {
			token := l.mustAcquire(fmt.Sprint("job", i%3, "/", i), time.Minute).Token
			old = append(old, token)
			issued[token] = true
			if o, err := l.put(fmt.Sprint("k", i%7), token, "v"); err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Fatal(o, err)
			}
			if token >= 100 && backup == nil {
				backup = l.backedUp()
			}
		}
		if !resource.accepts(old[len(old)-1]) {
			t.Fatal("the resource refuses what it must accept")
		}
	})
	for round := range 2 {
		inSim(t, func(t *testing.T, s *sim) {
			l := s.leader()
			l.setWallClock(time.Date(2026, 7, 1, 12, 0, round, 0, time.UTC))
			for range 1 + round { // and the second time once more, into the same one
				l.mustRestore(backup, RestoreOptions{})
			}
			for i, token := range old {
				name := fmt.Sprint("job", i%3, "/", i)
				if o, err := l.renew(name, token); err != nil || o.Code != fsmpb.Code_CODE_LEASE_LOST || o.Reason != fsmpb.Reason_REASON_RESTORED {
					t.Fatalf("renew of old token %d: %v %v", token, o, err)
				}
				for _, key := range []string{"k1", "a key without a record"} {
					if o, err := l.put(key, token, "old"); err != nil || o.Code != fsmpb.Code_CODE_STALE_TOKEN {
						t.Fatalf("write of %s with old token %d: %v %v", key, token, o, err)
					}
				}
			}
			for i := range 10 {
				token := l.mustAcquire(fmt.Sprint("job", i), time.Minute).Token
				if token <= 200 || issued[token] {
					t.Fatalf("round %d: token %d was issued before, or could have been", round, token)
				}
				issued[token] = true
				if !resource.accepts(token) {
					t.Fatalf("round %d: the resource outside refuses the new holder, %d after %d", round, token, resource.greatest)
				}
				if o, err := l.put("k1", token, "new"); err != nil || o.Code != fsmpb.Code_CODE_OK {
					t.Fatal(o, err)
				}
			}
			s.sameEverywhere()
		})
	}
}

// A running cluster goes back to its backup: who held a lease keeps others out until
// its time is up, and cannot write; a wait ends as cancelled, at once; readers and
// the leader's own bookkeeping go on over the jump, also after failovers and a
// restart from snapshots.
func TestP5_P8_RestoreOfARunningCluster(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		held := l.mustAcquire("held", 30*time.Second)
		l.mustWrite(held.Token, "k", "before", 9)
		backup, want := l.backedUp(), l.contents()
		l.mustWrite(held.Token, "k", "after", 9)
		l.mustWrite(held.Token, "z", "after", 3)
		waited := make(chan error, 1)
		go func() {
			c := &fsmpb.Acquire{Name: "held", Holder: "w", TtlMs: 1000, WaitMs: 60_000, Request: &fsmpb.Request{Key: "w", Path: "acquire held", Digest: []byte("w")}}
			r, err := l.Acquire(t.Context(), time.Now(), c, AcquireOptions{})
			if err == nil && r.Outcome.Code != fsmpb.Code_CODE_CANCELLED {
				err = fmt.Errorf("the wait ended with %v", r.Outcome)
			}
			waited <- err
		}()
		time.Sleep(time.Second)
		restored := time.Now()
		done := l.mustRestore(backup, RestoreOptions{})
		if err := <-waited; err != nil || time.Since(restored) > time.Second {
			t.Errorf("after %s: %v", time.Since(restored), err)
		}
		if done.Index < 1<<32 || l.contents() != want {
			t.Fatalf("floor %d, contents\n%swant\n%s", done.Index, l.contents(), want)
		}
		s.sameEverywhere()
		for range 3 {
			for _, n := range s.nodes {
				if err := n.life.Member().Raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
					t.Fatal(err)
				}
			}
			l.crash()
			next := s.leader(l)
			l.restart()
			l = next
			if l.contents() != want {
				t.Fatal("the contents changed in a failover")
			}
			if o, err := l.acquire("held", time.Second, ""); err != nil || o.Code != fsmpb.Code_CODE_LEASE_HELD || o.GraceMs == 0 {
				t.Fatalf("acquire of a name that is in grace: %v %v", o, err)
			}
		}
		time.Sleep(30 * time.Second)
		if g := s.leader().mustAcquire("held", time.Second); g.Token <= done.Index {
			t.Errorf("token %d after the floor %d", g.Token, done.Index)
		}
		s.sameEverywhere()
	})
}

// The leader is killed in the middle of a restore, ten times, sometimes with
// the clients' own doubts about it. What is served then is the old contents or the
// new, never something between, on all nodes, and no restore that was told as done
// is undone.
func TestP9_P14_LeaderDiesInTheMiddleOfARestore(t *testing.T) {
	seed := rand.Uint64()
	rnd := rand.New(rand.NewPCG(seed, 0))
	inSim(t, func(t *testing.T, s *sim) {
		for _, n := range s.nodes {
			n.store.each.Store(int64(3 * time.Millisecond))
		}
		l := s.leader()
		token := l.mustAcquire("a", time.Hour).Token
		l.mustWrite(token, "k", "backup", 24)
		backup, backedUp := l.backedUp(), l.contents()
		ended := map[string]int{}
		for round := range 10 {
			g := l.mustAcquire(fmt.Sprint("round", round), time.Hour)
			if o, err := l.put("k3", g.Token, fmt.Sprint("old", round)); err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Fatal(o, err)
			}
			if o, err := l.put("extra", g.Token, fmt.Sprint("old", round)); err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Fatal(o, err)
			}
			old := l.contents()
			var floor uint64
			l.machine.View(func(st *fsm.State) { floor = st.RestoreFloor() })
			answer := make(chan error, 1)
			go func() {
				_, err := l.restore(t.Context(), backup, restoreUnder(fmt.Sprint("round", round), 0))
				answer <- err
			}()
			switch round % 4 {
			case 0, 2:
				time.Sleep(time.Duration(rnd.IntN(120)) * time.Millisecond)
			case 1: // about when it commits
				l.waitStaged(24)
				time.Sleep(time.Duration(rnd.IntN(10)) * time.Millisecond)
			case 3: // surely before
				l.waitStaged(0)
			}
			l.crash()
			err := <-answer
			s.leader(l)
			l.restart()
			l = s.ready(10 * time.Second)
			now := l.contents()
			switch {
			case err == nil && now != backedUp:
				t.Fatalf("seed %d, round %d: told as restored, but it is not", seed, round)
			case now != old && now != backedUp:
				t.Fatalf("seed %d, round %d: neither the old contents nor the new:\n%s", seed, round, now)
			case err != nil && !errors.Is(err, ErrOutcomeUnknown) && now != old:
				t.Fatalf("seed %d, round %d: told that nothing was replaced (%v), but it was", seed, round, err)
			}
			var after uint64
			l.machine.View(func(st *fsm.State) { after = st.RestoreFloor() })
			if (now == backedUp) != (after > floor) {
				t.Fatalf("seed %d, round %d: floor %d, then %d", seed, round, floor, after)
			}
			s.sameEverywhere()
			switch {
			case err == nil:
				ended["done"]++
			case errors.Is(err, ErrOutcomeUnknown):
				ended["unknown"]++
				// P11: its key tells.
				again := l.mustRestore(backup, restoreUnder(fmt.Sprint("round", round), 0))
				if now == backedUp && again.Index != after {
					t.Fatalf("seed %d, round %d: repeated under its key it was restored twice", seed, round)
				}
			default:
				ended["broken off"]++
			}
		}
		t.Logf("seed %d: %v", seed, ended)
		if ended["broken off"] == 0 {
			t.Errorf("seed %d: no restore was hit in the middle: %v", seed, ended)
		}
		l.machine.View(func(st *fsm.State) {
			if n, restoring := st.Staged(); restoring {
				t.Logf("%d keys are staged", n)
			}
		})
		time.Sleep(2 * time.Minute) // what is left of the last one goes
		l = s.leader()
		l.machine.View(func(st *fsm.State) {
			if _, restoring := st.Staged(); restoring {
				t.Error("a staging that nobody goes on with is kept")
			}
		})
		if d := l.mustRestore(backup, RestoreOptions{}); d.Keys != 24 || l.contents() != backedUp {
			t.Error("a whole restore at the end failed")
		}
	})
}

// P10: a restore that is asked for again while its first attempt goes on, because that
// one's connection broke, is not told "refused": it waits, and hears what became of it.
func TestP10_P11_RestoreRepeatedWhileItRuns(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustWrite(l.mustAcquire("a", time.Hour).Token, "k", "v", 3)
		saved := l.backedUp()
		resume := s.stallCommits(l)
		type answer struct {
			Restored
			error
		}
		answers := make(chan answer, 3)
		ask := func(ctx context.Context, key string) {
			r, err := l.restore(ctx, saved, restoreUnder(key, 1))
			answers <- answer{r, err}
		}
		for range 2 {
			go ask(t.Context(), "mine")
			time.Sleep(10 * time.Millisecond)
		}
		impatient, leave := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer leave()
		ask(impatient, "mine")
		if a := <-answers; !errors.Is(a.error, ErrOutcomeUnknown) {
			t.Errorf("who did not wait was told %v", a.error)
		}
		ask(t.Context(), "another")
		if a := <-answers; !errors.Is(a.error, ErrRestoreRunning) {
			t.Errorf("under another key: %v", a.error)
		}
		resume()
		a, b := <-answers, <-answers
		if a.error != nil || b.error != nil || a.Index != b.Index {
			t.Errorf("told %d %v, and %d %v", a.Index, a.error, b.Index, b.error)
		}
		var floor uint64
		l.machine.View(func(st *fsm.State) { floor = st.RestoreFloor() })
		if floor != a.Index {
			t.Errorf("restored at %d, told %d", floor, a.Index)
		}
	})
}

// P10: a restore that has filled the leader's disk, and whose answer was lost, is not
// told "refused, and nothing was changed" when it is asked for again.
func TestP10_P11_RestoreRepeatedOnADiskThatItFilled(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustWrite(l.mustAcquire("a", time.Hour).Token, "k", "v", 3)
		saved := l.backedUp()
		var room atomic.Uint64
		room.Store(1 << 40)
		diskFree := func(string) (uint64, bool) { return room.Load(), true }
		cfg := restore.Config{Logger: l.cfg.Logger, WallClock: l.cfg.WallClock, DiskFree: diskFree}
		l.restores = restore.New(cfg, l.identity, l.life, l.machine, l.quotas, restoringLeader{l.proposer, l.peers})
		done := l.mustRestore(saved, restoreUnder("mine", 1))
		room.Store(0)
		if _, err := l.restore(t.Context(), saved, restoreUnder("another", 1)); !errors.Is(err, backup.ErrDiskFull) {
			t.Errorf("a new one: %v", err)
		}
		if again := l.mustRestore(saved, restoreUnder("mine", 1)); again.Index != done.Index {
			t.Errorf("at %d, repeated at %d", done.Index, again.Index)
		}
		if _, err := l.restore(t.Context(), saved, restoreUnder("mine", 2)); !errors.Is(err, ErrKeyReused) {
			t.Errorf("another restore under that key: %v", err)
		}
		room.Store(1 << 40)
		resume := s.stallCommits(l)
		first := make(chan error, 1)
		go func() {
			_, err := l.restore(t.Context(), saved, restoreUnder("third", 1))
			first <- err
		}()
		time.Sleep(10 * time.Millisecond)
		room.Store(0)
		if _, err := l.restore(t.Context(), saved, restoreUnder("third", 1)); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("while the first attempt goes on: %v", err)
		}
		resume()
		if err := <-first; err != nil {
			t.Error(fmt.Errorf("the first: %w", err))
		}
	})
}

// Known cases of restores that went wrong.

// Backups that are not whole are refused before anything goes into the log, and
// so is what must not or cannot be restored.
func TestP15_RestoresThatAreRefused(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustWrite(l.mustAcquire("a", time.Hour).Token, "k", "v", 5)
		saved := l.backedUp()
		var before, after uint64
		l.machine.View(func(st *fsm.State) { before = st.Index() })
		for _, cut := range []int{0, 1, len(saved) / 10, len(saved) / 2, len(saved) * 99 / 100, len(saved) - 1} {
			if _, err := l.restore(t.Context(), saved[:cut], RestoreOptions{Force: true}); !errors.Is(err, fsm.ErrBadSnapshot) {
				t.Errorf("cut to %d bytes: %v", cut, err)
			}
		}
		for range 20 {
			flipped := bytes.Clone(saved)
			flipped[rand.IntN(len(flipped))] ^= 1 << rand.IntN(8)
			if _, err := l.restore(t.Context(), flipped, RestoreOptions{Force: true}); !errors.Is(err, fsm.ErrBadSnapshot) {
				t.Errorf("a bit flipped: %v", err)
			}
		}
		if _, err := l.restore(t.Context(), saved, RestoreOptions{Above: fsm.MaxToken}); !errors.Is(err, fsm.ErrJumpTooFar) {
			t.Errorf("above all numbers: %v", err)
		}
		if _, err := l.restore(t.Context(), saved, RestoreOptions{Above: fsm.MaxToken/2 + 2}); !errors.Is(err, fsm.ErrJumpUnconfirmed) {
			t.Errorf("half of all numbers used up without a confirmation: %v", err)
		}
		l.setWallClock(time.Date(2090, 1, 2, 0, 0, 0, 0, time.UTC))
		if _, err := l.restore(t.Context(), saved, RestoreOptions{}); !errors.Is(err, fsm.ErrClockWrong) || !strings.Contains(err.Error(), "2090") {
			t.Errorf("in 2090: %v", err)
		}
		l.setWallClock(time.Now())
		for _, n := range s.nodes {
			if n != l {
				if _, err := n.restore(t.Context(), saved, RestoreOptions{}); !errors.Is(err, ErrNoLeader) {
					t.Errorf("on a follower: %v", err)
				}
			}
		}
		l.setLimits(func(c *Config) { c.MaxDataBytes = 1000 })
		var quota *QuotaError
		var large *backup.TooLargeError
		if _, err := l.restore(t.Context(), saved, RestoreOptions{}); !errors.As(err, &large) && !errors.As(err, &quota) {
			t.Errorf("above the quota: %v", err)
		}
		l.setLimits(func(c *Config) { c.MaxDataBytes = 1 << 30 })
		l.machine.View(func(st *fsm.State) { after = st.Index() })
		if after > before+1 { // a Tick, perhaps
			t.Errorf("what was refused left entries: index %d, then %d", before, after)
		}
	})
}

// Another cluster's backup is refused without force, and with it brings keys
// and nothing else: the members and the id stay, each node restarts, and the floor
// is above both clusters' newest.
func TestP5_AnotherClustersBackup(t *testing.T) {
	s := fsm.New()
	apply := func(index uint64, c *fsmpb.Command) {
		c.Term = 1
		if _, _, err := s.Apply(index, 1, c); err != nil {
			t.Fatal(err)
		}
	}
	const far = 1 << 50 // its index, above where the clock alone would lead to
	apply(1, &fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{ClusterId: "other", Node: &fsmpb.Node{Name: "x1", Id: "x1"}}}})
	apply(2, &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: "l", Holder: "h", TtlMs: 1000}}})
	apply(far, &fsmpb.Command{Op: &fsmpb.Command_Write{Write: &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: 2}}, Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_PUT, Key: "theirs", Value: []byte("v")}}}}})
	var b bytes.Buffer
	if _, err := s.Snapshot().WriteBackup(&b, "other", 0); err != nil {
		t.Fatal(err)
	}
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustWrite(l.mustAcquire("a", time.Hour).Token, "ours", "v", 2)
		who := func() (text string) { // a node records its version when it likes
			for _, m := range l.machine.Members() {
				text += fmt.Sprintln(m.Name, m.Id, m.RaftAddr, m.HttpAddr, m.Voter)
			}
			return text
		}
		members := who()
		if _, err := l.restore(t.Context(), b.Bytes(), RestoreOptions{}); !errors.Is(err, ErrForeignBackup) {
			t.Fatalf("without force: %v", err)
		}
		done := l.mustRestore(b.Bytes(), RestoreOptions{Force: true, Above: far})
		if done.Index < far+1<<32 {
			t.Errorf("floor %d is not above the other cluster's %d", done.Index, uint64(far))
		}
		s.sameEverywhere()
		for _, n := range s.nodes {
			n.crash()
			s.leader(n)
			n.restart()
		}
		l = s.ready(10 * time.Second)
		if got := l.contents(); !strings.HasPrefix(got, "theirs") || strings.Contains(got, "ours") {
			t.Errorf("contents %s", got)
		}
		var id string
		l.machine.View(func(st *fsm.State) { id = st.ClusterID() })
		if got := who(); got != members || id != "c1" {
			t.Errorf("cluster %s, members\n%s, were\n%s", id, got, members)
		}
		s.sameEverywhere()
	})
}

// A restore is remembered as any mutation is: also when another came after it, and
// also where it would be refused if it were new; for as long, and no longer.
func TestP11_RepeatedRestores(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustWrite(l.mustAcquire("a", time.Hour).Token, "k", "one", 3)
		one := l.backedUp()
		l.mustWrite(l.mustAcquire("b", time.Hour).Token, "k", "two", 3)
		two := l.backedUp()
		first, second := l.mustRestore(one, restoreUnder("first", 1)), l.mustRestore(two, restoreUnder("second", 2))
		served := l.contents()
		l.crash()
		s.leader(l)
		l.restart()
		l = s.ready(10 * time.Second)
		l.setLimits(func(c *Config) { c.MaxRequests = 1 }) // a new one would be refused
		if again := l.mustRestore(one, restoreUnder("first", 1)); again.Index != first.Index {
			t.Errorf("the first at %d, repeated at %d", first.Index, again.Index)
		}
		if again := l.mustRestore(two, restoreUnder("second", 2)); again.Index != second.Index {
			t.Errorf("the second at %d, repeated at %d", second.Index, again.Index)
		}
		if _, err := l.restore(t.Context(), one, restoreUnder("first", 3)); !errors.Is(err, ErrKeyReused) {
			t.Errorf("another restore under that key: %v", err)
		}
		if l.contents() != served {
			t.Error("a repetition restored once more")
		}
		if testing.Short() {
			return // the rest waits for twenty minutes
		}
		l.setLimits(func(c *Config) { c.MaxRequests = 1 << 20 })
		time.Sleep(2 * fsm.KeepRequestMS * time.Millisecond)
		l = s.leader()
		if later := l.mustRestore(one, restoreUnder("first", 1)); later.Index <= second.Index {
			t.Errorf("at %d, which is not after %d: the key never lapses", later.Index, second.Index)
		}
	})
}

// Two restores at a time are one too many.
func TestRestoresAreOneAtATime(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustWrite(l.mustAcquire("a", time.Hour).Token, "k", "v", 3)
		saved := l.backedUp()
		resume := s.stallCommits(l)
		first := make(chan error, 1)
		go func() {
			_, err := l.restore(t.Context(), saved, RestoreOptions{})
			first <- err
		}()
		time.Sleep(10 * time.Millisecond)
		if _, err := l.restore(t.Context(), saved, RestoreOptions{}); !errors.Is(err, ErrRestoreRunning) {
			t.Errorf("the second: %v", err)
		}
		resume()
		if err := <-first; err != nil {
			t.Errorf("the first: %v", err)
		}
	})
}
