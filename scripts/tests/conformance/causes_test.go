//go:build conformance && linux

package conformance

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// injected is the detail of the answers of faultproxy.Refuse.
const injected = "injected"

// leaveOneNode takes down all nodes but the one with this index, and has that answer no_leader. It returns what a
// message should then contain.
func (s *scene) leaveOneNode(alive int) (texts []string) {
	s.proxy.Inject(faultproxy.Everything, faultproxy.Refuse(wire.CodeNoLeader))
	for i, front := range s.proxy.Fronts() {
		if i != alive {
			s.proxy.Close(front)
			texts = append(texts, front.Address)
		}
	}
	return append(texts, injected)
}

// wantTexts checks a message. On a machine that stalls, a client may not get round to all nodes.
func (s *scene) wantTexts(message string, texts ...string) {
	for _, text := range texts {
		if !strings.Contains(message, text) {
			s.timed().Fatalf("%q is missing in: %s", text, message)
		}
	}
	if strings.Contains(message, "no node has answered") || strings.Contains(message, "no node answers") {
		s.Fatalf("a node has answered, but the message is: %s", message)
	}
}

func callNamesTheAnswer(s *scene) {
	for alive := range 3 { // so that the order of the endpoints doesn't help
		s.use(s.cluster)
		a := s.connect(fields{"patience_ms": 2000})
		texts := s.leaveOneNode(alive)
		if alive == 1 {
			s.wantTexts(a.ask(s.name("job"), time.Hour, 0).want("unavailable").Message, texts...)
		} else {
			s.wantTexts(a.get(s.name("k")).want("unavailable").Message, texts...)
		}
	}
}

func lossNamesTheAnswer(s *scene) {
	a := s.connect()
	lease := a.hold(s.name("job"), 2*shortTTL)
	texts := s.leaveOneNode(1)
	s.wantTexts(lease.want("lost").Message, texts...)
	a.awaitLog(append(texts, "lease lost")...)
}

func waitLogsTheAnswer(s *scene) {
	a := s.connect()
	texts := s.leaveOneNode(1)
	waiter := a.ask(s.name("job"), time.Hour, forever)
	a.awaitLog(injected)
	if a.logged(texts...) == 0 {
		s.timed().Fatalf("no line of the log has %q", texts)
	}
	waiter.running()
	equal(s, "the warnings that no node answers", a.logged("no node answers"), 0)
}

// The node that gets the first renewal says why it fails. The other nodes hang.
func lossWhileOthersHang(s *scene) {
	var teller atomic.Pointer[faultproxy.Front]
	fault := s.proxy.Inject(renewals, func(x *exchange) {
		teller.CompareAndSwap(nil, x.Front)
		if teller.Load() == x.Front {
			faultproxy.Refuse(wire.CodeNoLeader)(x)
		} else {
			faultproxy.Hang(x)
		}
	})
	message := s.connect().hold(s.name("job"), 2*shortTTL).want("lost").Message
	if !slices.ContainsFunc(fault.Hits(), func(x *exchange) bool { return x.Front != teller.Load() }) {
		s.timed().Fatal("no renewal has hung")
	}
	s.wantTexts(message, injected)
}

func outdatedAnswer(s *scene) {
	a := s.connect(fields{"patience_ms": 4000})
	s.leaveOneNode(1)
	read := a.get(s.name("k"))
	poll.Eventually(s.TB, "the node has answered", func() bool { return len(s.proxy.Seen(to(s.name("k")))) > 1 })
	s.proxy.Down()
	if message := read.want("unavailable").Message; strings.Contains(message, injected) {
		s.timed().Fatalf("the node has gone down since, but the message is: %s", message)
	}
}

// The node goes down at which the client waits.
func oneNodeDownIsNoOutage(s *scene) {
	token := s.take(s.name("job"))
	a := s.connect()
	waiter := a.ask(s.name("job"), time.Hour, forever)
	s.queue(s.name("job"), 1)
	time.Sleep(3 * time.Second) // longer than an attempt may take, which a client must not count as an outage
	first := s.proxy.Seen(acquires)[0].Front
	s.proxy.Close(first)
	poll.Eventually(s.TB, "the waiter asks another node", func() bool {
		return len(s.proxy.Seen(func(x *exchange) bool { return acquires(x) && x.Front != first })) > 0
	})
	s.release(s.name("job"), token)
	waiter.token()
	waiter.finish()
	if a.logged(first.Address) > 0 {
		s.timed().Fatal("two nodes answer, but the log reports an outage")
	}
}
