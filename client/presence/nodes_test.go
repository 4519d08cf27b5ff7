package presence

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// memberVariable has the endpoints for a test binary that is only a member.
const memberVariable = "FENCEPOST_TEST_MEMBER_AT"

func beAMember(endpoints string) {
	c, err := client.New([]string{endpoints})
	if err == nil {
		err = Join(context.Background(), c, "api", "child", client.TTL(3*time.Second))
	}
	log.Fatal(err)
}

func (r *record) await(t testing.TB, want string) {
	t.Helper()
	poll.Eventually(t, "the view "+want, func() bool { return text(r.last()) == want })
}

// wantAlways fails unless each view since the last take has had each of these members exactly once.
func (r *record) wantAlways(t testing.TB, members ...string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, view := range r.views {
		count := make(map[string]int)
		for _, value := range values(view) {
			count[value]++
		}
		for _, member := range members {
			if count[member] != 1 {
				t.Fatalf("%s is listed %d times in %.200s", member, count[member], text(view))
			}
		}
	}
}

// awaitRejoin waits for a current view with as many members as before, all with newer tokens.
func (r *record) awaitRejoin(t testing.TB, before View) {
	t.Helper()
	var newest uint64
	for _, m := range before.Members {
		newest = max(newest, m.Token)
	}
	poll.Eventually(t, "all members have joined again", func() bool {
		v := r.last()
		return v.Current && len(v.Members) == len(before.Members) && !slices.ContainsFunc(v.Members, func(m Member) bool { return m.Token <= newest })
	})
}

// campaign runs a candidate that writes a checkpoint in each term, and returns the token of its last one.
func campaign(t *testing.T, c *client.Client, opts ...client.AcquireOption) (token *atomic.Uint64) {
	token = new(atomic.Uint64)
	background(t, func(ctx context.Context) error {
		return client.NewElection(c, "api/leader", opts...).Run(ctx, "v", func(ctx context.Context, l *client.Lease) error {
			if _, err := c.Put(ctx, "api/checkpoint", nil, l.Guard(client.Held)); err != nil {
				return err
			}
			token.Store(l.Token())
			<-ctx.Done()
			return nil
		})
	})
	awaitTermAfter(t, token, 0)
	return token
}

func awaitTermAfter(t *testing.T, token *atomic.Uint64, former uint64) {
	t.Helper()
	poll.Eventually(t, "a leader with a newer token", func() bool { return token.Load() > former })
}

func longTest(t *testing.T) {
	if testing.Short() {
		t.Skip("long: builds and starts servers")
	}
	t.Parallel()
}

func TestAFrozenMemberReturnsAndAKilledOneDoesNot(t *testing.T) {
	testtools.NeedLinux(t, "pausing a process")
	longTest(t)
	cluster := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	c := connect(t, cluster.URLs())
	join(t, c, "a", client.TTL(time.Hour))
	seen := observe(t, c)
	child := &nodes.Process{Name: "member", Log: filepath.Join(t.TempDir(), "log")}
	child.EndWith(t)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), memberVariable+"="+cluster.Endpoints())
	check(t, child.Launch(cmd, false))
	seen.await(t, "[a child]")

	check(t, child.Pause(t.Context()))
	seen.await(t, "[a]")
	check(t, child.Resume())
	seen.await(t, "[a child]")
	check(t, child.Kill())
	seen.await(t, "[a]")
}

func TestAFailoverChangesNoList(t *testing.T) {
	longTest(t)
	cluster := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Flags: []string{"--disk-bound", "1h"}})
	leader := cluster.Leader()
	c := connect(t, cluster.URLs())
	join(t, c, "a", client.TTL(time.Hour))
	began := time.Now() // not at the kill: a stall may break the watch before that
	seen := observe(t, connect(t, append([]string{leader.URL()}, cluster.URLs()...)))
	seen.await(t, "[a]")
	seen.take()

	cluster.Kill(leader)
	join(t, c, "b", client.TTL(time.Hour))
	seen.await(t, "[a b]")
	took := time.Since(began)
	seen.wantAlways(t, "a")
	// On a busy machine, a failover may take longer than an ordinary one.
	if got := seen.take(); took < reconnectTime && got != "[a] [a b]" {
		t.Errorf("a failover of %s showed %s", took, got)
	}
}

func TestAnOutageBeyondTheTTLEmptiesNoList(t *testing.T) {
	testtools.NeedLinux(t, "pausing a process")
	longTest(t)
	const ttl = 20 * time.Second
	for _, how := range []string{"all killed", "majority frozen"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			cluster := testtools.StartStable(t)
			c := connect(t, cluster.URLs())
			for _, value := range []string{"a", "b", "c"} {
				join(t, connect(t, cluster.URLs()), value, client.TTL(ttl))
			}
			token := campaign(t, c, client.TTL(5*time.Second))
			seen := observe(t, c)
			seen.await(t, "[a b c]")
			seen.take()
			before, formerToken := seen.last(), token.Load()

			begin, end := cluster.Kill, cluster.Launch
			victims := cluster.Nodes
			if how == "majority frozen" {
				begin, end = cluster.Pause, cluster.Resume
				victims = cluster.Followers()
			}
			begin(victims...)
			time.Sleep(ttl + 5*time.Second) // the length of the outage
			seen.await(t, "[a b c]?")
			end(victims...)

			seen.awaitRejoin(t, before)
			awaitTermAfter(t, token, formerToken)
			seen.wantAlways(t, "a", "b", "c")
		})
	}
}

func TestMembersAndALeaderReturnAfterARestore(t *testing.T) {
	longTest(t)
	cluster := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	c := connect(t, cluster.URLs())
	backup, err := cluster.Nodes[0].Get(t.Context(), "/v1/snapshot")
	check(t, err)
	join(t, c, "a", client.TTL(30*time.Second))
	// This member blocks the lease until the test unblocks it.
	_, err = c.Grant(t.Context(), "api/presence", client.Slots(slots), client.Holder("gone"), client.TTL(time.Hour))
	check(t, err)
	token := campaign(t, c, client.TTL(5*time.Second))
	seen := observe(t, c)
	seen.await(t, "[a gone]")
	formerToken := token.Load()

	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(backup)), nil }
	_, err = c.Restore(t.Context(), int64(len(backup)), open, client.RestoreOptions{Force: true})
	check(t, err)
	cluster.API.AwaitQueue("api/presence", 1)
	awaitTermAfter(t, token, formerToken)
	seen.await(t, "[a gone]?")

	nodes.Expect(t, "unblock", cluster.API.Do("POST", "/v1/unblock", `{"name":"api/presence"}`), 200, "", "")
	seen.await(t, "[a]")
}

func TestTLSWithTheLeastPermissions(t *testing.T) {
	longTest(t)
	cluster := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, TLS: true, Permissions: true, Flags: nodes.StableFlags()})
	as := func(name string, rights ...string) *client.Client {
		var flags []string
		for _, right := range rights {
			flags = append(flags, "--"+right+"=api/presence")
		}
		token, err := cluster.AddPrincipal(name, flags...)
		check(t, err)
		return connect(t, cluster.URLs(), client.WithBearerToken(token), client.WithTLSFiles(cluster.CAFile, "", ""))
	}
	member, observer := as("member", "acquire"), as("observer", "read", "watch")
	reader, watcher := as("reader", "read"), as("watcher", "watch")
	cluster.StartAll()

	leave := join(t, member, "a", client.TTL(time.Hour))
	seen := observe(t, observer)
	seen.await(t, "[a]")
	leave()
	seen.await(t, "[]")

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for missing, err := range map[string]error{
		"acquire": Join(ctx, observer, "api", "b"), "watch": lastError(ctx, reader, "api"), "read": lastError(ctx, watcher, "api"),
	} {
		if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Code != client.CodeForbidden {
			t.Errorf("without %s: got %v, want forbidden", missing, err)
		}
	}
}

// fill joins members, each with a client of its own, and returns an observer that sees them all.
func fill(t testing.TB, cluster *nodes.TestCluster, count int, ttl time.Duration, opts ...client.Option) *record {
	for i := range count {
		join(t, connect(t, cluster.URLs(), opts...), strconv.Itoa(i), client.TTL(ttl))
	}
	seen := observe(t, connect(t, cluster.URLs(), opts...))
	poll.Eventually(t, "the group is full", func() bool { return len(seen.last().Members) == count })
	seen.take()
	return seen
}

func TestTheLargestGroupJoinsAgainAtOnce(t *testing.T) {
	longTest(t)
	cluster := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	// The margin has the clients give up each lease after ten seconds, even without an outage, and leaves them minutes to return.
	seen := fill(t, cluster, MaxMembers, 5*time.Minute, client.WithMargin(290*time.Second))
	before := seen.last()

	cluster.Kill(cluster.Nodes...)
	time.Sleep(10 * time.Second) // the length of the outage
	cluster.Launch(cluster.Nodes...)
	seen.awaitRejoin(t, before)
	seen.wantAlways(t, values(before)...)
}

// BenchmarkJoinInAFullGroup has the last member of a group join and leave. It measures until an observer has
// seen both, and counts that observer's reads of the list.
func BenchmarkJoinInAFullGroup(b *testing.B) {
	cluster := testtools.StartStable(b)
	fill(b, cluster, MaxMembers-1, time.Minute)
	sent := new(traffic)
	observer := connect(b, cluster.URLs(), client.WithTransport(sent))
	sent.next = http.DefaultTransport
	next, stop := iter.Pull2(Watch(b.Context(), observer, "api"))
	defer stop()
	awaitSize := func(size int) {
		for {
			view, err, _ := next()
			check(b, err)
			if len(view.Members) == size {
				return
			}
		}
	}
	c := connect(b, cluster.URLs())
	awaitSize(MaxMembers - 1)
	readsBefore := sent.count("/presence")

	for b.Loop() {
		leave := join(b, c, "last")
		awaitSize(MaxMembers)
		leave()
		awaitSize(MaxMembers - 1)
	}
	reads := sent.count("/presence") - readsBefore
	b.ReportMetric(float64(reads)/float64(b.N), "reads/op")
	if reads > 0 {
		b.Errorf("%d joins cost the observer %d reads", b.N, reads)
	}
}
