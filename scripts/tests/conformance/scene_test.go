//go:build conformance && linux

package conformance

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testnet"
	"fencepost/scripts/testkit/testtools"
)

const (
	// patience bounds each wait for something that has to happen.
	patience = 90 * time.Second
	// tries is how often a case repeats a step whose fault has missed, as it can on a slow machine.
	tries = 8
	// shortestTimeout is when a patient client may give up connecting, or releasing.
	shortestTimeout = 5 * time.Second
)

// scene is what one case works with.
type scene struct {
	testing.TB
	command  string // that runs the adapter
	prefix   string // of all names, which keeps the cases of one cluster apart
	cluster  *nodes.TestCluster
	observer *client.Client // reaches the nodes without the proxy
	proxy    *faultproxy.Proxy
	network  *testnet.Network // of the adapters and the proxy; nil: the machine's
	trials   int
}

func newScene(t testing.TB, command string, cluster *nodes.TestCluster) *scene {
	s := &scene{TB: t, command: command, prefix: rand.Text()[:8] + "/"}
	if cluster != nil {
		s.use(cluster)
	}
	return s
}

func (s *scene) use(cluster *nodes.TestCluster) {
	s.cluster = cluster
	s.newProxy()
	for _, n := range cluster.Nodes {
		s.addFront(n.HTTP, nil)
	}
	s.observe()
}

func (s *scene) observe() {
	observer, err := client.New(s.cluster.URLs(), client.WithConnectTimeout(patience))
	s.must(err)
	s.Cleanup(func() { observer.Close() })
	s.observer = observer
}

// config has no short timeouts. With that grace, no waiter loses its place because the machine is slow.
func (s *scene) config(flags ...string) nodes.Config {
	s.sampleLongCase()
	return s.unsampledConfig(flags...)
}

func (s *scene) unsampledConfig(flags ...string) nodes.Config {
	return nodes.Config{Program: testtools.Program(s), Flags: append(append(nodes.StableFlags(), "--waiter-grace", "1h", "--log-level", "warn"), flags...)}
}

// sampleLongCase skips three quarters of the cases that start their own cluster, if there is a SAMPLE_SEED.
func (s *scene) sampleLongCase() {
	quarter := crc32.ChecksumIEEE([]byte(s.Name())) % 4
	if strings.HasPrefix(s.Name(), "TestClients/") && !slices.Contains(testtools.Sample([]uint32{0, 1, 2, 3}), quarter) {
		s.Skip("SAMPLE_SEED has chosen other long cases")
	}
}

// ownCluster is for a case that harms its nodes, or needs other flags.
func (s *scene) ownCluster(flags ...string) { s.use(nodes.Start(s.TB, s.config(flags...))) }

// restore makes the tokens jump to 15 digits, or above a number.
func (s *scene) restore(above uint64) {
	backup, err := s.observer.Backup(s.ctx())
	s.must(err)
	defer backup.Close()
	data, err := io.ReadAll(backup)
	s.must(err)
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	_, err = s.observer.Restore(s.ctx(), int64(len(data)), open, client.RestoreOptions{Above: above, ConfirmJump: true})
	s.must(err)
	s.cluster.StartAll()
}

// timed is the scene for a check that a correct client can fail on a slow machine. Only such a
// failure lets the case be repeated. Don't use it for a check of holders, writes or leaks.
func (s *scene) timed() *scene {
	timed := *s
	timed.TB = timedTB{s.TB}
	return &timed
}

func (s *scene) name(end string) string { return s.prefix + end }

func (s *scene) ctx() context.Context {
	ctx, cancel := context.WithTimeout(s.Context(), patience)
	s.Cleanup(cancel)
	return ctx
}

func (s *scene) must(err error) {
	if err != nil {
		s.Fatal(err)
	}
}

func equal[V comparable](s *scene, what string, got, want V) {
	if got != want {
		s.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// until repeats a step that says whether its fault has landed. What the step checks must hold each time.
func (s *scene) until(what string, step func() bool) {
	for try := 1; !step(); try++ {
		if try == tries {
			s.timed().Fatalf("not once in %d tries: %s", tries, what)
		}
		printRepeat(os.Stdout, s, "one step, until "+what)
	}
}

// take waits for a lease, and holds it for the rest of the case.
func (s *scene) take(name string) (token uint64) {
	g, err := s.observer.Grant(s.ctx(), name, client.TTL(time.Hour), client.Wait(patience), client.Holder("suite"))
	s.must(err)
	return g.Token
}

func (s *scene) release(name string, token uint64) {
	released, err := s.observer.Release(s.ctx(), name, token)
	s.must(err)
	equal(s, "the suite has released "+name, released, true)
}

func (s *scene) lease(name string) *wire.Lease {
	l, err := s.observer.GetLease(s.ctx(), name)
	if errors.Is(err, client.ErrNotFound) {
		return new(wire.Lease)
	}
	s.must(err)
	return l
}

// free waits until nobody holds the lease or waits for it.
func (s *scene) free(name string) { s.freeWithin(patience, name) }

func (s *scene) freeWithin(limit time.Duration, name string) {
	poll.Within(s.TB, limit, name+" is free", func() bool { l := s.lease(name); return !l.Held && l.QueueLength == 0 })
}

// queue waits until so many wait for the lease.
func (s *scene) queue(name string, length int) (tickets []uint64) {
	poll.Eventually(s.TB, fmt.Sprint(length, " wait for ", name), func() bool {
		tickets = nil
		for _, w := range s.lease(name).Waiters {
			tickets = append(tickets, w.Ticket)
		}
		return len(tickets) == length
	})
	return tickets
}

func (s *scene) value(key string) string {
	k, err := s.observer.Get(s.ctx(), key)
	s.must(err)
	return string(k.Value)
}

// mark makes an event that is none of the case's, and returns its index.
func (s *scene) mark() uint64 { return s.take("marks/" + rand.Text()) }

// index is above that of all events so far, and not above that of the next.
func (s *scene) index() uint64 { return s.mark() + 1 }

// events lists the case's events from an index until now.
func (s *scene) events(from uint64) (events []*client.Event) {
	end := s.mark()
	for e, err := range s.observer.Watch(s.ctx(), client.Watch{From: from}) {
		if s.must(err); e.Index >= end {
			break
		}
		if strings.HasPrefix(e.Name, s.prefix) || strings.HasPrefix(e.Key, s.prefix) {
			events = append(events, e)
		}
	}
	return events
}

// story is the kinds of the case's events.
func (s *scene) story(from uint64) string {
	var kinds []string
	for _, e := range s.events(from) {
		kinds = append(kinds, e.Kind)
	}
	return strings.Join(kinds, " ")
}
