package fenceposttest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/client/fenceposttest"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

func useBuiltProgram(t *testing.T) { t.Setenv("FENCEPOST_BIN", testtools.SharedProgram(t)) }

// hold acquires a lease that is not renewed during the test, through a client that the fixture has not made.
func hold(t *testing.T, s *fenceposttest.Server, name string, opts ...client.AcquireOption) *client.Lease {
	t.Helper()
	c, err := client.New([]string{s.Endpoint()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	l, err := c.Acquire(t.Context(), name, append(opts, client.TTL(time.Hour))...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func write(t *testing.T, s *fenceposttest.Server, l *client.Lease) error {
	_, err := s.Client().Put(t.Context(), l.Name()+"/report", []byte("x"), client.Write{Token: l.Token(), Guard: client.Held})
	return err
}

func TestFaults(t *testing.T) {
	useBuiltProgram(t)
	for name, test := range map[string]func(*testing.T, *fenceposttest.Server){
		"a revoked holder knows at once":                       revokedHolderKnows,
		"a holder at another server is left alone":             otherServerIsLeftAlone,
		"a replaced holder believes, and is refused":           replacedHolderIsRefused,
		"renewals of a replaced holder succeed, and no others": onlyReplacedRenewalsSucceed,
		"a replaced holder in another process goes on":         otherProcessGoesOn,
		"waiters come after the successor":                     waitersComeLater,
		"all holders of a shared lease are replaced":           allHoldersAreReplaced,
		"one holder of a shared lease is picked":               oneHolderIsPicked,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, fenceposttest.StartParallel(t))
		})
	}
}

func revokedHolderKnows(t *testing.T, s *fenceposttest.Server) {
	l := hold(t, s, "job", client.Grace(time.Minute))
	s.Revoke("job")
	if !errors.Is(l.Err(), client.ErrLost) || l.Context().Err() == nil {
		t.Errorf("got %v, want a loss", l.Err())
	}
	hold(t, s, "job")
}

func otherServerIsLeftAlone(t *testing.T, s *fenceposttest.Server) {
	other := hold(t, fenceposttest.StartParallel(t), "job")
	hold(t, s, "job")
	s.Revoke("job")
	if err := other.Err(); err != nil {
		t.Error(err)
	}
}

func replacedHolderIsRefused(t *testing.T, s *fenceposttest.Server) {
	former := hold(t, s, "job", client.Grace(time.Minute))
	successor := s.Replace("job")
	if former.Err() != nil || time.Until(former.Deadline()) < 2*former.TTL() {
		t.Errorf("the former holder has the error %v and the deadline %s", former.Err(), former.Deadline())
	}
	if err := write(t, s, former); !errors.Is(err, client.ErrStale) {
		t.Errorf("the late write got %v, want a refusal", err)
	}
	if err := write(t, s, successor); err != nil {
		t.Error(err)
	}
}

func onlyReplacedRenewalsSucceed(t *testing.T, s *fenceposttest.Server) {
	former, revoked := hold(t, s, "job"), hold(t, s, "other")
	s.Replace("job")
	s.Revoke("other")
	if _, err := s.Client().Renew(t.Context(), "job", former.Token(), 0); err != nil {
		t.Error(err)
	}
	got, _, err := s.Client().RenewMany(t.Context(), []wire.Renewal{
		{Name: "other", Token: revoked.Token()}, {Name: "job", Token: former.Token()}, {Name: "other", Token: former.Token()},
	})
	if err != nil || got[0].Code != wire.CodeLeaseLost || got[1].Code != "" || got[2].Code != wire.CodeLeaseLost {
		t.Errorf("got %+v, %v", got, err)
	}
}

// On a machine that stalls, the short lease may end before its first renewal as a replaced one. That attempt doesn't count.
func otherProcessGoesOn(t *testing.T, s *fenceposttest.Server) {
	attempt := 0
	poll.Eventually(t, "a replaced job outlasts its TTL, and is then refused", func() bool {
		attempt++
		name := fmt.Sprint("job", attempt)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		job := exec.CommandContext(ctx, testtools.SharedProgram(t), "lock", name, "--ttl", "1s", "--",
			"sh", "-c", `echo; read go; sleep 2; "$FENCEPOST_BIN" kv put report late 2>&1`)
		job.Env = s.Environ()
		stdin, _ := job.StdinPipe()
		stdout, _ := job.StdoutPipe()
		if err := job.Start(); err != nil {
			t.Fatal(err)
		}
		defer job.Wait()
		stdout.Read(make([]byte, 1))
		failure(t, func(t testing.TB) { fenceposttest.For(t, s).Replace(name) })
		stdin.Close()
		out, _ := io.ReadAll(stdout)
		return strings.Contains(string(out), "stale_token")
	})
}

func waitersComeLater(t *testing.T, s *fenceposttest.Server) {
	former := hold(t, s, "job")
	const waiters = 3
	tokens := make(chan uint64, waiters)
	for range waiters {
		go func() {
			var token uint64
			s.Client().Do(t.Context(), "job", func(_ context.Context, l *client.Lease) error {
				token = l.Token()
				return nil
			}, client.Wait(client.Forever), client.TTL(time.Hour))
			tokens <- token
		}()
	}
	poll.Eventually(t, "all wait", func() bool {
		l, err := s.Client().GetLease(t.Context(), "job")
		return err == nil && l.QueueLength == waiters
	})

	successor := s.Replace("job")
	if err := successor.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range waiters {
		if token := <-tokens; token <= successor.Token() {
			t.Errorf("a waiter got token %d, and the successor %d", token, successor.Token())
		}
	}
	if err := former.Err(); err != nil {
		t.Error(err)
	}
}

func allHoldersAreReplaced(t *testing.T, s *fenceposttest.Server) {
	formers := []*client.Lease{hold(t, s, "pool", client.Slots(5)), hold(t, s, "pool", client.Slots(5), client.Take(2))}
	successor := s.Replace("pool")
	for _, former := range formers {
		if former.Err() != nil || former.Token() >= successor.OldestToken() || !errors.Is(write(t, s, former), client.ErrStale) {
			t.Errorf("token %d has the error %v, or can still write; the oldest is %d", former.Token(), former.Err(), successor.OldestToken())
		}
	}
}

func oneHolderIsPicked(t *testing.T, s *fenceposttest.Server) {
	replaced := hold(t, s, "pool", client.Slots(4))
	revoked := hold(t, s, "pool", client.Slots(4))
	kept := hold(t, s, "pool", client.Slots(4))
	s.RevokeToken("pool", revoked.Token())
	successor := s.ReplaceToken("pool", replaced.Token())
	if replaced.Err() != nil || revoked.Err() == nil || successor.OldestToken() != kept.Token() {
		t.Errorf("replaced: %v; revoked: %v; the oldest token is %d, want %d", replaced.Err(), revoked.Err(), successor.OldestToken(), kept.Token())
	}
	if err := write(t, s, kept); err != nil {
		t.Error(err)
	}
}

func TestTheDevelopersSettingsReachNobody(t *testing.T) {
	useBuiltProgram(t)
	tmp, data := t.TempDir(), t.TempDir()
	t.Setenv("TMPDIR", tmp)
	t.Setenv("FENCEPOST_DATA_DIR", data)
	t.Setenv("FENCEPOST_ENDPOINTS", "127.0.0.1:1")
	t.Setenv("FENCEPOST_TLS_CA", filepath.Join(data, "none"))
	before := slices.Sorted(slices.Values(os.Environ()))

	t.Run("a test", func(t *testing.T) {
		s := fenceposttest.Start(t)
		if _, set := os.LookupEnv("FENCEPOST_TLS_CA"); set {
			t.Error("FENCEPOST_TLS_CA is still set")
		}
		if out, err := exec.Command(testtools.SharedProgram(t), "acquire", "job", "--ttl", "1h").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		s.Revoke("job") // fails unless the child has reached this node
	})

	if !slices.Equal(slices.Sorted(slices.Values(os.Environ())), before) {
		t.Error("the environment was not restored")
	}
	for _, dir := range []string{tmp, data} {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("%s has %v: %v", dir, left, err)
		}
	}
}

func TestMistakesAreExplained(t *testing.T) {
	useBuiltProgram(t)
	if got := failure(t, func(t testing.TB) { fenceposttest.Start(t).Replace("jbo") }); !strings.Contains(got, `nobody holds lease "jbo"`) {
		t.Errorf("got %q for a name that nobody holds", got)
	}

	empty := t.TempDir()
	t.Setenv("PATH", empty)
	for program, want := range map[string]string{"": "not on the PATH", filepath.Join(empty, "none"): "not a program"} {
		t.Setenv("FENCEPOST_BIN", program)
		got := failure(t, func(t testing.TB) { fenceposttest.Start(t) })
		if !strings.Contains(got, want) || !strings.Contains(got, "make build") {
			t.Errorf("got %q, want %q and how to get the program", got, want)
		}
	}
}

// failure returns the message with which f fails its test, or "".
func failure(t *testing.T, f func(testing.TB)) string {
	recorder := &fatalRecorder{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		f(recorder)
	}()
	<-done
	return recorder.message
}

type fatalRecorder struct {
	testing.TB
	message string
}

func (r *fatalRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}
