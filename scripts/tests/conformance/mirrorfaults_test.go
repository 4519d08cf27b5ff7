//go:build conformance && linux

package conformance

import (
	"crypto/tls"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
)

// mirrorSilence is how long a mirror's connection may deliver nothing.
const mirrorSilence = 7 * time.Second

// retried waits until the fault has met so many requests of a mirror that keeps running.
func (s *scene) retried(mirror *call, f *fault, count int) {
	poll.Eventually(s.TB, "the mirror is retried", func() bool {
		mirror.running()
		return len(f.Hits()) >= count
	})
}

// breakConnections ends all connections to the proxy.
func (s *scene) breakConnections() {
	s.proxy.Down()
	s.must(s.proxy.Up())
}

func mirrorOutlastsAnOutage(s *scene) {
	s.write(s.mark(), "a")
	outage := s.proxy.Inject(mirrors, faultproxy.Refuse(wire.CodeNoLeader))
	mirror := s.mirror(s.connect(impatient()))
	began := outage.Landed(s).Arrived
	poll.Eventually(s.TB, "the mirror is retried beyond the patience", func() bool {
		mirror.running()
		return slices.ContainsFunc(outage.Hits(), func(x *exchange) bool { return x.Arrived.Sub(began) > mirror.patience })
	})
	equal(s.timed(), "the attempts back off", len(outage.Hits()) < 50, true)
	equal(s, "other nodes are tried", s.frontsWith(mirrors) > 1, true)
	outage.Remove()
	last := s.shows(mirror, "a=")
	before := len(mirror.received())

	outage = s.proxy.Inject(mirrors, faultproxy.Refuse(wire.CodeNoLeader))
	s.breakConnections()
	view := s.outdated(mirror)
	equal(s.timed(), "the index in the outage", view.Index, last.Index)
	equal(s, "the view in the outage", s.content(view), "a=")
	for _, failure := range []faultproxy.Action{faultproxy.Refuse(wire.CodeTooManyRequests), faultproxy.ErrorPage(http.StatusNotFound)} {
		s.retried(mirror, s.proxy.Inject(faultproxy.First(mirrors), failure), 1)
	}
	s.retried(mirror, outage, len(outage.Hits())+1)
	equal(s.timed(), "the views in the outage", len(mirror.received())-before, 1)
	outage.Remove()
	s.shows(mirror, "a=")
}

func mirrorEndsAtARefusal(s *scene) {
	a := s.connect()
	noRoute := s.proxy.Inject(faultproxy.Everything, faultproxy.ErrorPage(http.StatusNotFound))
	s.mirror(a).want("refused")
	noRoute.Remove()
	for _, code := range []wire.Code{wire.CodeUnauthenticated, wire.CodeInvalidRequest, wire.CodeForbidden, wire.CodeTooLarge} {
		s.proxy.Inject(mirrors, faultproxy.Refuse(code))
		s.mirror(a).want("refused " + string(code))
	}

	node := s.script(step(1, reset("c"), keysOf(1, "a")))
	mirror := s.mirror(a)
	s.shows(mirror, "a=v")
	node.add(part(keysOf(2, "b")), "event: refused\n", `data: {"status":413,"code":"too_large","title":"Too large","detail":"the prefix has 123456 items"}`, "\n\n")
	message := mirror.want("refused too_large").Message
	equal(s, "the error has the node's message: "+message, strings.Contains(message, "123456 items"), true)
}

// A node that is too old for mirrors does not know their path.
func mirrorAtOldNodes(s *scene) {
	a, fronts := s.connect(), s.proxy.Fronts()
	tooOld := faultproxy.Refuse(wire.CodeNotFound)
	all := s.proxy.Inject(mirrors, tooOld)
	message := s.mirror(a).want("refused not_found").Message
	equal(s, "the error says to upgrade: "+message, strings.Contains(message, "upgrade"), true)
	equal(s, "the nodes that were asked", s.frontsWith(mirrors), len(fronts))
	all.Remove()

	upgraded := fronts[len(fronts)-1]
	others := s.proxy.Inject(func(x *exchange) bool { return mirrors(x) && x.Front != upgraded }, tooOld)
	s.proxy.Close(upgraded)
	mirror := s.mirror(a)
	s.retried(mirror, others, 2*len(fronts))
	s.breakConnections()
	s.shows(mirror, "")
	if count := len(others.Hits()); count > 100 {
		s.timed().Errorf("the old nodes were asked %d times, want a backoff", count)
	}
}

func mirrorLeavesAFrozenNode(s *scene) {
	a, node := s.atAFreezableNode()
	mirror, writer := s.mirror(a), s.mark()
	s.shows(mirror, "")
	node.freeze()
	frozen := time.Now()
	s.write(writer, "a")
	s.shows(mirror, "a=")
	if took := time.Since(frozen); took > 10*time.Second {
		s.timed().Errorf("the change took %s", took)
	}
	equal(s.timed(), "the mirrors at the frozen node", len(s.proxy.Seen(func(x *exchange) bool { return mirrors(x) && node.serves(x) })), 1)
	poll.Eventually(s.TB, "the silent connection is closed", s.proxy.Seen(mirrors)[0].Closed)
}

// One line takes longer than the allowed silence. One client reads it byte by byte, and the other is paused meanwhile.
func mirrorKeepsALiveConnection(s *scene) {
	node := s.script(step(1, reset("c")))
	reading, paused := s.mirror(s.connect()), s.mirror(s.connect())
	s.shows(reading, "")
	s.shows(paused, "")
	before := len(node.Hits())
	node.add(": ")
	paused.signal(syscall.SIGSTOP)
	for began := time.Now(); time.Since(began) < mirrorSilence+reaction; time.Sleep(reaction) {
		node.add(".")
	}
	paused.signal(syscall.SIGCONT)
	node.add("\n\n")
	node.delivered()
	node.add(step(2, keysOf(2, "a")))
	s.shows(reading, "a=v")
	s.shows(paused, "a=v")
	equal(s.timed(), "new connections", len(node.Hits())-before, 0)
}

func mirrorOutlastsARotation(s *scene) {
	ca, dir := testca.New(s), s.TempDir()
	cert, err := tls.LoadX509KeyPair(ca.Issue(dir, "node", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1"))
	s.must(err)
	s.useTLSProxy(&tls.Config{Certificates: []tls.Certificate{cert}})
	bundle, token := ca.Write(dir), s.replaceFile(dir+"/token", "old")
	node := s.script(step(1, reset("c")))
	mirror := s.mirror(s.connect(fields{"tls_ca": bundle, "auth_token_file": token}))
	s.shows(mirror, "")

	refused := s.proxy.Inject(func(x *exchange) bool { return mirrors(x) && !bearing("new")(x) }, faultproxy.Refuse(wire.CodeUnauthenticated))
	node.restart(step(2, reset("c"), keysOf(2, "a")))
	s.retried(mirror, refused, 2)
	s.replaceFile(token, "new")
	s.shows(mirror, "a=v")

	before := node.Hits()
	s.replaceFile(bundle, s.readFile(bundle)+s.readFile(testca.New(s).Write(s.TempDir())))
	poll.Eventually(s.TB, "the mirror leaves the connection with the old CAs", func() bool {
		node.add(heartbeat(2))
		return !slices.ContainsFunc(before, isOpen)
	})
	node.add(step(3, keysOf(3, "b")))
	s.shows(mirror, "a=v b=v")
}
