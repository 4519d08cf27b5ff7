package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func openBackup() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("backup")), nil }

// boundedCalls has one call of each kind that the client's patience applies to.
var boundedCalls = map[string]func(context.Context, *Client) error{
	"get": func(ctx context.Context, c *Client) error {
		_, err := c.Get(ctx, "k")
		return err
	},
	"backup": func(ctx context.Context, c *Client) error {
		b, err := c.Backup(ctx)
		if err != nil {
			return err
		}
		return b.Close()
	},
	"restore": func(ctx context.Context, c *Client) error {
		_, err := c.Restore(ctx, 6, openBackup, RestoreOptions{})
		return err
	},
}

// withoutDeadline is a context that has no deadline, but keeps a broken client from running for ever.
func withoutDeadline(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	timer := time.AfterFunc(time.Hour, cancel)
	t.Cleanup(func() { timer.Stop() })
	return ctx
}

func TestPatienceEndsEveryCall(t *testing.T) {
	for name, call := range boundedCalls {
		for fault, f := range map[string]fault{"503": says(noLeader), "reset": reset, "silence": blackHole} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					_, nodes := newCluster(t)
					c, net := connect(t, nodes, WithPatience(2*time.Second))
					net.set(f)
					most := 2*time.Second + time.Second
					if fault == "silence" {
						most = 10 * time.Second // the last attempt runs to its end
					}
					began := time.Now()
					err := call(withoutDeadline(t), c)
					took := time.Since(began)
					if _, ok := errors.AsType[*OutcomeError](err); !ok || took < 2*time.Second || took > most {
						t.Errorf("after %s: %v", took, err)
					}
				})
			})
		}
	}
}

func TestTheConnectTimeoutEndsEveryCall(t *testing.T) {
	for name, call := range boundedCalls {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, _ := unreachable(t, WithConnectTimeout(2*time.Second))
				began := time.Now()
				err := call(within(t, time.Hour), c)
				if took := time.Since(began); !errors.Is(err, ErrUnavailable) || took < 2*time.Second || took > 3*time.Second {
					t.Errorf("after %s: %v", took, err)
				}
			})
		})
	}
}

// The nodes drop the old token ten seconds before the file gets the new one, or it never does.
func TestEveryCallOutlastsATokenRotation(t *testing.T) {
	for name, call := range boundedCalls {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				g := newGated(t)
				served := ok(`{"key":"k","version":9,"restored":true}`)
				if name == "backup" {
					served = ok("FENCEPOST BACKUP\n")
				}
				g.net.set(func(w http.ResponseWriter, r *http.Request, _ http.Handler) { g.serve(w, r, served) })
				if err := call(withoutDeadline(t), g.Client); err != nil {
					t.Fatal(err)
				}
				g.allow("SECRET-2")
				time.AfterFunc(10*time.Second, func() { writeFile(t, g.path, "SECRET-2") })
				err := call(withoutDeadline(t), g.Client)
				if _, refused := g.seen(); err != nil || refused == 0 {
					t.Fatalf("after %d refusals: %v", refused, err)
				}
				g.allow()
				began := time.Now()
				err = call(withoutDeadline(t), g.Client)
				e, ok := errors.AsType[*Error](err)
				if took := time.Since(began); !ok || e.Status != 401 || took < DefaultPatience || took > DefaultPatience+time.Second {
					t.Errorf("with a token that stays refused, after %s: %v", took, err)
				}
			})
		})
	}
}

// The cluster remembers a key for ten minutes. A later attempt would restore the backup a second time.
func TestP11_ARestoreIsNotRepeatedOnceItsKeyIsForgotten(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		net.set(says(unknown))
		began := time.Now()
		_, err := c.Restore(within(t, time.Hour), 6, openBackup, RestoreOptions{})
		checkOutcome(t, err, ErrUnknown)
		if took := time.Since(began); took > 10*time.Minute {
			t.Errorf("it was repeated for %s", took)
		}
	})
}

func TestP10_ARestoreStaysUnknownIfItsFileIsGone(t *testing.T) {
	c := newClient(t, []string{newNode(t, unknown).URL})
	opened := 0
	_, err := c.Restore(within(t, time.Minute), 6, func() (io.ReadCloser, error) {
		opened++
		if opened > 1 {
			return nil, errors.New("the file is gone")
		}
		return openBackup()
	}, RestoreOptions{})
	checkOutcome(t, err, ErrUnknown)
}

// The patience limits retries. It must not cut off an upload, or be used up by the first one.
func TestASlowRestoreIsStillRetried(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		slowly := func(answer http.HandlerFunc) fault {
			return only("/restore", func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
				late(2*time.Minute)(w, r, answer)
			})
		}
		net.set(slowly(ok(`{"restored":true}`)))
		net.set(slowly(noLeader), "n1")
		if _, err := c.Restore(withoutDeadline(t), 6, openBackup, RestoreOptions{}); err != nil {
			t.Error(err)
		}
		if got := len(net.requests("/restore")); got != 2 {
			t.Errorf("%d attempts, want 2", got)
		}
	})
}

func TestASlowRestoreIsRetriedAfterAQuickFailure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		var attempts atomic.Int32
		net.set(only("/restore", func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			switch attempts.Add(1) {
			case 1:
				noLeader(w, r)
			case 2:
				late(2*time.Minute)(w, r, http.HandlerFunc(unknown))
			default:
				ok(`{"restored":true}`)(w, r)
			}
		}))
		if _, err := c.Restore(withoutDeadline(t), 6, openBackup, RestoreOptions{}); err != nil {
			t.Errorf("after %d attempts: %v", attempts.Load(), err)
		}
	})
}

// A proxy that is draining takes no new connection, and serves the open ones to their end.
func TestARestoreThatMakesProgressOutlastsFailedProbes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		net.set(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if !strings.HasSuffix(r.URL.Path, "/restore") {
				reset(w, r, next)
				return
			}
			io.Copy(io.Discard, r.Body)
			ok(`{"restored":true}`)(w, r)
		})
		const size = 120
		opened := 0
		open := func() (io.ReadCloser, error) {
			opened++
			return io.NopCloser(io.LimitReader(bytePerSecond{}, size)), nil
		}
		_, err := c.Restore(withoutDeadline(t), size, open, RestoreOptions{})
		if err != nil || opened != 1 {
			t.Errorf("after %d attempts: %v", opened, err)
		}
		if len(net.requests("/livez")) == 0 {
			t.Error("no probe was sent")
		}
	})
}

type bytePerSecond struct{}

func (bytePerSecond) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return copy(p, "x"), nil
}
