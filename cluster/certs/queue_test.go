package certs

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/herd"
)

func stays() bool { return false }

func TestP15_HandshakesThatArriveTogetherStartAFewAtATime(t *testing.T) {
	defer herd.OneProcessor()()
	synctest.Test(t, func(t *testing.T) {
		const handshakes = 2000
		q := new(handshakeQueue)
		started := herd.New(handshakes)
		for range handshakes {
			go func() {
				q.await(false, stays)
				started.Ran()
			}()
		}
		if got := started.MostInOneRound(); got > 8 {
			t.Errorf("%d handshakes ran ahead of a heartbeat, want at most 8", got)
		}
	})
}

// turns queues the handshakes in order, lets them wait, and returns the order of their turns.
// Names that begin with N are those of nodes, and those with a dash have left.
func turns(t *testing.T, wait time.Duration, names string) string {
	q := new(handshakeQueue)
	q.takeTurn(false)
	var order []string
	var all sync.WaitGroup
	for name := range strings.FieldsSeq(names) {
		left := strings.HasSuffix(name, "-")
		all.Go(func() {
			started := q.await(name[0] == 'N', func() bool {
				order = append(order, name)
				return left
			})
			if started == left {
				t.Errorf("%s was started: %v", name, started)
			}
		})
		synctest.Wait()
	}
	time.Sleep(wait)
	q.passTurn(true)
	all.Wait()
	return strings.Join(slices.DeleteFunc(order, func(name string) bool { return strings.HasSuffix(name, "-") }), " ")
}

func TestTheOrderOfHandshakes(t *testing.T) {
	for _, test := range []struct {
		name          string
		wait          time.Duration
		arrive, start string
	}{
		{"clients in order", 0, "a b c", "a b c"},
		{"nodes first", 0, "a N1 b N2", "N1 N2 a b"},
		{"nodes starve no client", 0, "N1 N2 N3 N4 N5 N6 N7 N8 a", "N1 N2 N3 N4 N5 N6 N7 a N8"},
		{"the newest first after a long wait", staleAfter, "a b c d e f g h i j", "j i h g f e d a c b"},
		{"who has left takes no turn", staleAfter, "x- y- a b c d e f g h i j", "j i h g f e d a c b"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := turns(t, test.wait, test.arrive); got != test.start {
					t.Errorf("got %q, want %q", got, test.start)
				}
			})
		})
	}
}
