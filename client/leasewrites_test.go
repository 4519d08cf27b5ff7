package client

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// arrivesLate delays a request on its way to the node.
func arrivesLate(d time.Duration) fault {
	return func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		sleep(d)
		node.ServeHTTP(w, r)
	}
}

// P16: the cluster refuses writes with a released token. So Release waits for the writes
// under way, and starts no new ones.
func TestP16_ReleaseWaitsForWritesUnderWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		l := mustAcquire(t, c, "a", TTL(time.Minute))
		net.set(only("/v1/kv/k", arrivesLate(500*time.Millisecond)))
		written, released := make(chan error, 1), make(chan error, 1)
		go func() {
			_, err := c.Put(t.Context(), "k", []byte("v"), l.Guard(Latest))
			written <- err
		}()
		synctest.Wait()
		go func() { released <- l.Release(t.Context()) }()
		synctest.Wait()
		if _, err := c.Put(t.Context(), "other", nil, l.Guard(Latest)); !errors.Is(err, ErrReleased) {
			t.Errorf("a write that began after the release: got %v, want ErrReleased", err)
		}
		if n := len(net.requests("/release")); n != 0 {
			t.Errorf("%d releases were sent while a write was under way", n)
		}
		if err := <-written; err != nil {
			t.Errorf("the write under way: %v", err)
		}
		if err := <-released; err != nil {
			t.Errorf("the release: %v", err)
		}
		net.set(nil)
		if k, err := c.Get(t.Context(), "k"); err != nil || string(k.Value) != "v" {
			t.Errorf("got %+v, %v", k, err)
		}
	})
}

// A write that gets no answer holds up the release for finishWritesTimeout, and ends as unknown.
func TestP16_ReleaseGivesUpAWriteThatHangs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, net := connect(t, nodes)
		l := mustAcquire(t, c, "a", TTL(time.Minute))
		net.set(only("/v1/kv/k", blackHole))
		written := make(chan error, 1)
		go func() {
			_, err := c.Put(t.Context(), "k", []byte("v"), l.Guard(Latest))
			written <- err
		}()
		synctest.Wait()
		began := time.Now()
		if err := l.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took != finishWritesTimeout {
			t.Errorf("the release took %v, want %v", took, finishWritesTimeout)
		}
		if err := <-written; !errors.Is(err, ErrUnknown) || !errors.Is(err, ErrReleased) {
			t.Errorf("the write: got %v, want ErrUnknown and ErrReleased", err)
		}
		if held, _ := cluster.Held(); held != 0 {
			t.Errorf("%d leases are held", held)
		}
	})
}
