//go:build conformance && linux

package conformance

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
)

// holder is one in the result of the op lease.
type holder struct {
	Holder   string
	Token    uint64
	Metadata map[string]string
}

func (a *adapter) holders(name string) string {
	var all []string
	for _, h := range a.send("lease", fields{"name": name}).want("ok").Holders {
		all = append(all, fmt.Sprint(h.Holder, " ", h.Token, " ", h.Metadata))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

func readALease(s *scene) {
	a, name := s.connect().needs("lease"), s.name("a b/100%")
	equal(s, "the holders of an unknown lease", a.holders(name), "")
	share := func(label string) uint64 {
		g, err := s.observer.Grant(s.ctx(), name, client.TTL(time.Hour), client.Slots(2), client.Holder(label), client.Metadata(map[string]string{"at": label}))
		s.must(err)
		return g.Token
	}
	first, second := share("a"), share("b")
	equal(s, "the holders", a.holders(name), fmt.Sprintf("a %d map[at:a], b %d map[at:b]", first, second))
	s.release(name, first)
	equal(s, "the holders", a.holders(name), fmt.Sprintf("b %d map[at:b]", second))
	s.release(name, second)
	equal(s, "the holders of a released lease", a.holders(name), "")
}

// The proxy makes the pages small, and they end at keys that need escaping.
func listKeys(s *scene) {
	a, prefix := s.connect().needs("list"), s.name("k+/")
	lease := a.hold(s.name("job"), time.Hour)
	want := []string{prefix + "a", prefix + "b&c=d", prefix + "c", prefix + "d+e %", prefix + "é"}
	for _, key := range append([]string{s.name("k"), s.name("l")}, want...) {
		lease.put(key, "v").want("ok")
	}
	pages := s.proxy.Inject(func(x *exchange) bool { return x.URL.Path == "/v1/kv" }, func(x *exchange) {
		query := x.URL.Query()
		query.Set("limit", "2")
		x.URL.RawQuery = query.Encode()
		faultproxy.Pass(x)
	})
	equal(s, "the keys", fmt.Sprintf("%q", a.send("list", fields{"prefix": prefix}).want("ok").Keys.listed), fmt.Sprintf("%q", want))
	equal(s, "there were several pages", len(pages.Hits()) >= 3, true)
	equal(s, "the keys of an unused prefix", len(a.send("list", fields{"prefix": s.name("none")}).want("ok").Keys.listed), 0)
}

func sharedLease(s *scene) {
	a, name := s.connect().needs("slots"), s.name("job")
	ask := func(take int, wait time.Duration) *call {
		return a.send("hold", acquisition(name, time.Hour, wait), fields{"slots": 3, "take": take, "metadata": fields{"at": "é"}})
	}
	two := ask(2, 0)
	two.token()
	equal(s, "the metadata", s.lease(name).Metadata["at"], "é")
	ask(2, 0).want("refused lease_held")
	one := ask(1, 0)
	one.token()
	all := ask(3, forever)
	s.queue(name, 1)
	two.finish()
	one.about("check").want("ok")
	equal(s, "the lines of the waiter while a slot is taken", len(all.received()), 0)
	one.finish()
	all.token()
	all.finish()
	s.free(name)
}

// The second lease ends unnoticed. The transaction is refused whole, and costs only that lease.
func transactionUnderSeveralLeases(s *scene) {
	a := s.connect().needs("several")
	from, to := a.hold(s.name("from"), time.Hour), a.hold(s.name("to"), time.Hour)
	write := func(value string) *call {
		return from.about("txn", fields{"also": []int{to.id}, "ops": []fields{
			{"op": "put", "key": s.name("a"), "value_base64": []byte(value)},
			{"op": "put", "key": s.name("b"), "value_base64": []byte(value), "call": to.id},
		}})
	}
	version := write("1").want("ok").Version
	for key, writer := range map[string]*call{"a": from, "b": to} {
		stored, err := s.observer.Get(s.ctx(), s.name(key))
		s.must(err)
		equal(s, "the token and version of "+key, fmt.Sprint(stored.Token, stored.Version), fmt.Sprint(writer.token(), version))
	}

	s.release(s.name("to"), to.token())
	write("2").want("lost")
	to.want("lost")
	equal(s, "the values", s.value(s.name("a"))+s.value(s.name("b")), "11")
	from.put(s.name("a"), "3").want("ok")
	from.finish()
}

// The client talks to the nodes themselves, which stop reading a large body and close the connection.
func tooLargeValues(s *scene) {
	lease := s.connect(fields{"endpoints": s.cluster.Endpoints()}).hold(s.name("job"), time.Hour)
	for _, size := range []int{600_000, 5_000_000} {
		s.until("a value that is too large is refused", func() bool {
			put := lease.put(s.name("k"), strings.Repeat("x", size))
			if put.result().is("unknown") {
				return false
			}
			message := put.want("refused too_large").Message
			if !strings.Contains(message, fmt.Sprint(size)) || !strings.Contains(message, "524288") {
				s.Errorf("got %q, want the size %d and the limit 524288", message, size)
			}
			return true
		})
	}
	lease.finish()
}
