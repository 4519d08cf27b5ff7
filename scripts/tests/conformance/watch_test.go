//go:build conformance && linux

package conformance

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// write puts these keys in one entry.
func (s *scene) write(token uint64, keys ...string) {
	txn := client.TxnRequest{Token: token}
	for _, key := range keys {
		txn.Ops = append(txn.Ops, client.PutOp(s.name(key), nil))
	}
	_, err := s.observer.Txn(s.ctx(), txn)
	s.must(err)
}

// sawAll checks that the watch has seen exactly the case's events from this index on.
func (s *scene) sawAll(watch *call, from uint64) {
	for i, e := range s.events(from) {
		got := watch.next(i)
		if got.Event != "seen" || got.Index != e.Index || got.Kind != e.Kind || got.Name != e.Key && e.Key != "" {
			s.Fatalf("event %d: got %d %s %s%s, want %d %s %s", i, got.Index, got.Kind, got.Name, got, e.Index, e.Kind, e.Key)
		}
	}
}

// cutAfter ends a stream right after the text, or with whole, after the event that contains it.
func cutAfter(text string, whole bool, then faultproxy.Action) faultproxy.Action {
	return func(x *exchange) {
		x.Stream(func(sent []byte) bool {
			if whole {
				return bytes.HasSuffix(sent, []byte("\n\n")) && bytes.Contains(sent, []byte(text))
			}
			return bytes.HasSuffix(sent, []byte(text))
		})
		then(x)
	}
}

func brokenStreams(s *scene) {
	from := s.index()
	token := s.take(s.name("job"))
	s.write(token, "a", "b", "ç")
	s.write(token, "d", "é", "f")
	s.write(token, "g")
	// The newest fault comes first.
	faults := []*fault{
		s.proxy.Inject(faultproxy.First(watches), cutAfter(`/f"`, true, func(*exchange) {})),      // an orderly end, between entries
		s.proxy.Inject(faultproxy.First(watches), cutAfter("/\xc3\xa9", false, faultproxy.Reset)), // within a line
		s.proxy.Inject(faultproxy.First(watches), faultproxy.Refuse(wire.CodeNoLeader)),
		s.proxy.Inject(faultproxy.First(watches), cutAfter(`/a"`, true, faultproxy.Reset)), // before the place of the last cut
		s.proxy.Inject(faultproxy.First(watches), cutAfter(`/b"`, true, faultproxy.Reset)), // within an entry
	}
	watch := s.connect().send("watch", fields{"prefix": s.name(""), "from": from})
	s.sawAll(watch, from)
	for _, f := range faults {
		f.Landed(s)
	}
	s.write(token, "h", "i")
	s.release(s.name("job"), token)
	s.sawAll(watch, from)
	watch.about("cancel")
	watch.want("cancelled")
	poll.Eventually(s.TB, "the stream is closed", func() bool {
		return len(s.proxy.Seen(func(x *exchange) bool { return watches(x) && !x.Closed() })) == 0
	})
}

func silentStream(s *scene) {
	from := s.index()
	s.write(s.take(s.name("job")), "a", "b")
	silent := s.proxy.Inject(faultproxy.First(watches), cutAfter(`/a"`, true, faultproxy.Hang))
	s.sawAll(s.connect().send("watch", fields{"prefix": s.name(""), "from": from}), from)
	silent.Landed(s)
}

func compacted(s *scene) {
	s.ownCluster("--watch-history", "16")
	from := s.index()
	token := s.take(s.name("job"))
	for range 4 {
		s.write(token, strings.Split("abcdefghijklmnop", "")...)
	}
	// A node that lags would still have the events.
	poll.Eventually(s.TB, "all nodes have dropped the events", func() bool {
		for _, f := range s.proxy.Fronts() {
			resp, err := http.Get(fmt.Sprintf("http://%s/v1/watch?from=%d&follow=false", f.Node, from))
			if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusGone {
				return false
			}
		}
		return true
	})
	a := s.connect()
	cut := s.proxy.Inject(faultproxy.First(watches), cutAfter(`{"`, false, faultproxy.Reset)) // within the refusal
	a.send("watch", fields{"prefix": s.name(""), "from": from}).want("refused compacted")
	cut.Landed(s)

	slow := s.proxy.Inject(faultproxy.First(watches), func(x *exchange) {
		x.Reply(&faultproxy.Answer{Status: 200, Header: http.Header{"Content-Type": {wire.ContentTypeEvents}, wire.HeaderNode: {"n1"}},
			Body: fmt.Appendf(nil, "event: compacted\ndata: {\"oldest\":%d}\n\n", from+100)})
	})
	a.send("watch", fields{"prefix": s.name(""), "from": from}).want("refused compacted")
	slow.Landed(s)
}
