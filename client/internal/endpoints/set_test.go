package endpoints

import (
	"log/slog"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client/internal/background"
	"fencepost/client/internal/credentials"
	"fencepost/client/internal/transport"
	"fencepost/internal/endpointlist"
)

// All nodes that were configured have been replaced, and the last of them that led is
// gone: those that the cluster has told of are asked. As long as one of the configured
// works, nobody else is.
func TestReplacedNodesAreAskedNoMore(t *testing.T) {
	t.Run("they are silent", func(t *testing.T) { replacedNodes(t, true) })
	t.Run("they refuse connections", func(t *testing.T) { replacedNodes(t, false) })
}

func replacedNodes(t *testing.T, silent bool) {
	s := newTestSet(t, nil, "http://a:1", "http://b:1")
	fail := func(e *Endpoint) { s.MarkFailed(e, "") }
	if silent {
		fail = s.MarkSilent
	}
	s.setMembers([]string{"http://a:1", "", "http://c:1", "http://d:1"})
	fail(s.find("http://a:1"))
	if got := s.Pick().URL; got != "http://b:1" {
		t.Fatalf("with b left, %s is asked", got)
	}
	fail(s.find("http://b:1"))
	first := s.Pick()
	if first.URL != "http://c:1" && first.URL != "http://d:1" {
		t.Fatalf("with all configured nodes gone, %s is asked", first.URL)
	}
	fail(first)
	if second := s.Pick(); second == first || second.URL == "http://a:1" || second.URL == "http://b:1" {
		t.Fatalf("after %s, %s is asked", first.URL, second.URL)
	}
	s.MarkAnswered(s.find("http://b:1"), "")
	fail(s.Pick())
	if got := s.Pick().URL; got != "http://b:1" {
		t.Fatalf("b works again, and %s is asked", got)
	}
}

func TestEachAddressIsAnEndpoint(t *testing.T) {
	s := newTestSet(t, nil, "a:1, b:1, 127.0.0.9:1")
	if s.all[0].dnsName == "" {
		t.Skip("the environment sets a proxy")
	}
	check := func(want ...string) {
		t.Helper()
		var got []string
		for _, n := range s.all[:s.configuredCount] {
			got = append(got, n.addr)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	s.setAddresses("a", []string{"127.0.0.1", "127.0.0.2"})
	check("127.0.0.1", "127.0.0.2", "", "")
	s.setAddresses("a", []string{"127.0.0.3"})
	check("127.0.0.1", "127.0.0.3", "", "") // the first is in use
	for range 10 {
		s.MarkSilent(s.Pick())
		if s.Pick().awaitsDNS() {
			t.Fatal("the next request would wait for DNS")
		}
	}
	s.setAddresses("a", []string{"127.0.0.3"})
	check("127.0.0.3", "", "")
}

// newTestSet returns a set whose requests go to the transport, unless that is nil.
func newTestSet(t *testing.T, custom http.RoundTripper, urls ...string) *Set {
	t.Helper()
	bases, err := Parse(urls, endpointlist.Settings{})
	if err != nil {
		t.Fatal(err)
	}
	source, err := credentials.Open(credentials.Config{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	tasks := background.New()
	t.Cleanup(func() {
		tasks.Stop()
		tasks.Wait(0)
	})
	return NewSet(bases, transport.Config{Credentials: source, Custom: custom}, tasks)
}

func TestOnlyAKnownAndHealthyLeaderIsFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestSet(t, nil, "127.0.0.1:1", "127.0.0.2:1")
		a, b := s.all[0], s.all[1]
		s.setMembers([]string{"http://127.0.0.3:1"})
		hint := func(what, leader string, want *Endpoint) {
			t.Helper()
			s.MarkAnswered(s.Pick(), leader)
			if got := s.Pick(); got != want {
				t.Fatalf("%s: got %s, want %s", what, got.URL, want.URL)
			}
		}
		hint("an unknown URL", "http://127.0.0.9:1", a)
		hint("a member that is not configured", "http://127.0.0.3:1", a)
		hint("a configured node", b.URL+"/", b)
		s.MarkFailed(b, "")
		hint("a node that has just failed", b.URL, a)
		time.Sleep(ignoreHintsFor)
		hint("a node that has had time to recover", b.URL, b)
	})
}
