//go:build conformance && linux

package conformance

import (
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// A pendingCall is a call, and the requests that it sends.
type pendingCall struct {
	*call
	requests faultproxy.Match
}

// everyCall begins one call of each kind, by their names. The lease is for the writes.
func (s *scene) everyCall(lease *call, from uint64) map[string]pendingCall {
	acquiring := func(name string) faultproxy.Match { return faultproxy.PathEndsWith(s.name(name) + "/acquire") }
	watching := func(x *exchange) bool { return watches(x) && x.URL.Query().Get("prefix") == s.name("put") }
	once := func(x *exchange) bool { return strings.Contains(x.URL.Path, s.name("once")) }
	ops := []client.TxnOp{client.PutOp(s.name("txn"), nil)}
	return map[string]pendingCall{
		"get":     {lease.get(s.name("get")), to(s.name("get"))},
		"put":     {lease.put(s.name("put"), "v"), to(s.name("put"))},
		"delete":  {lease.about("delete", fields{"key": s.name("delete")}), to(s.name("delete"))},
		"txn":     {lease.about("txn", fields{"ops": ops}), txns},
		"acquire": {lease.ask(s.name("acquire"), time.Hour, 0), acquiring("acquire")},
		"wait":    {lease.ask(s.name("wait"), time.Hour, time.Second), acquiring("wait")},
		"once":    {lease.send("once", acquisition(s.name("once"), time.Hour, 0), fields{"for": "monday"}), once},
		"watch":   {lease.send("watch", fields{"prefix": s.name("put"), "from": from}), watching},
	}
}

// givesUp waits until a call of an impatient client ends. The limit is shorter than a client's default patience.
func (s *scene) givesUp(c *call) {
	const limit = 15 * time.Second
	poll.Within(s.timed(), limit, "the client gives up "+c.what, c.ended)
}

func everyCallEndsWithThePatience(s *scene) {
	lease := s.connect(impatient()).hold(s.name("job"), time.Hour)
	s.proxy.Inject(faultproxy.Everything, faultproxy.Refuse(wire.CodeNoLeader))
	s.until("every call meets the fault, and no attempt times out", func() bool {
		landed := true
		for _, c := range s.everyCall(lease, s.index()) {
			s.givesUp(c.call)
			if c.result().is("unknown") || len(s.proxy.Seen(c.requests)) == 0 {
				landed = false
				continue
			}
			c.want("unavailable")
		}
		return landed
	})
}

// Each stream begins well, and ends before its first message.
func emptyStreams(s *scene) {
	empty := s.proxy.Inject(watches, func(x *exchange) {
		header := http.Header{"Content-Type": {wire.ContentTypeEvents}, wire.HeaderNode: {"n1"}}
		x.Reply(&faultproxy.Answer{Status: http.StatusOK, Header: header})
	})
	watch := s.connect(impatient()).send("watch", fields{"prefix": s.name(""), "from": s.index()})
	s.givesUp(watch)
	watch.want("unavailable")
	equal(s.timed(), "the fault landed", len(empty.Hits()) > 0, true)
}

// The nodes drop the old token before the file has the new one. One watch has begun, and loses its stream.
func everyCallOutlastsARotation(s *scene) {
	path, from := s.replaceFile(filepath.Join(s.TempDir(), "token"), "old"), s.index()
	lease := s.connect(fields{"auth_token_file": path}).hold(s.name("job"), time.Hour)
	begun := lease.send("watch", fields{"prefix": s.name(""), "from": from})
	begun.event("seen")
	s.acceptOnly("new")
	s.proxy.Down()
	s.must(s.proxy.Up())

	calls := s.everyCall(lease, from)
	calls["begun watch"] = pendingCall{begun, func(x *exchange) bool { return watches(x) && x.URL.Query().Get("prefix") == s.name("") }}
	for name, c := range calls {
		poll.Eventually(s, name+" is refused twice", func() bool {
			c.running()
			return len(s.proxy.Seen(func(x *exchange) bool { return c.requests(x) && x.Status() == http.StatusUnauthorized })) >= 2
		})
	}
	s.replaceFile(path, "new")

	for _, name := range []string{"get", "put", "delete", "txn"} {
		calls[name].want("ok")
	}
	for _, name := range []string{"acquire", "wait", "once"} {
		calls[name].token()
	}
	calls["watch"].event("seen")
	s.sawAll(begun, from)
}
