//go:build conformance && linux

package conformance

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// This file checks when streams, which are watches and mirrors, leave a node that another call has found silent.

func streams(x *exchange) bool { return watches(x) || mirrors(x) }

// A freezableNode is a front that can stop sending, as a frozen process does.
type freezableNode struct {
	front  *faultproxy.Front
	frozen atomic.Bool
}

func (n *freezableNode) freeze()                 { n.frozen.Store(true) }
func (n *freezableNode) serves(x *exchange) bool { return x.Front == n.front }

func (n *freezableNode) relay(x *exchange) {
	hangIfFrozen := func([]byte) (stop bool) {
		if n.frozen.Load() {
			faultproxy.Hang(x)
		}
		return false
	}
	hangIfFrozen(nil)
	if streams(x) {
		x.Stream(hangIfFrozen)
		return
	}
	pass(x)
}

// atAFreezableNode starts an adapter whose first endpoint can be frozen. That is the leader, so no hint leads away.
func (s *scene) atAFreezableNode() (*adapter, *freezableNode) {
	urls, i := strings.Split(s.endpoints(), ","), slices.Index(s.cluster.Nodes, s.cluster.Leader())
	urls[0], urls[i] = urls[i], urls[0]
	node := &freezableNode{front: s.proxy.Fronts()[i]}
	s.proxy.Inject(node.serves, node.relay)
	return s.connect(fields{"endpoints": strings.Join(urls, ",")}), node
}

// A following is a client with a watch at a freezable node. It also has a mirror there, if its adapter can.
type following struct {
	*scene
	adapter       *adapter
	node          *freezableNode
	watch, mirror *call
	writer        uint64
	keys          []string // those that were written, as in a view's content
	streams       int      // how many requests had opened streams before the case's fault
}

func (s *scene) follow() *following {
	f := &following{scene: s, writer: s.mark()}
	f.adapter, f.node = s.atAFreezableNode()
	f.watch = f.adapter.send("watch", fields{"prefix": s.prefix, "from": s.index()})
	if slices.Contains(f.adapter.abilities, "mirror") {
		f.mirror = s.mirror(f.adapter)
	}
	f.deliver("a")
	opened := s.proxy.Seen(streams)
	f.streams = len(opened)
	for _, x := range opened {
		equal(s.timed(), "a stream is at the first endpoint", f.node.serves(x), true)
	}
	return f
}

// deliver writes a key, and waits until the streams have it. Pass the keys in alphabetical order.
func (f *following) deliver(key string) {
	f.write(f.writer, key)
	equal(f.scene, "the watch's next event", f.watch.next(len(f.keys)).Name, f.name(key))
	f.keys = append(f.keys, key+"=")
	if f.mirror != nil {
		f.shows(f.mirror, strings.Join(f.keys, " "))
	}
}

// stayed checks that the streams still use their first connections.
func (f *following) stayed() {
	time.Sleep(reaction)
	f.deliver("z")
	equal(f.timed(), "new streams", len(f.proxy.Seen(streams))-f.streams, 0)
}

// holdBack keeps the matching requests from the nodes until release is called.
func (s *scene) holdBack(match faultproxy.Match) (f *fault, release func()) {
	released := make(chan struct{})
	f = s.proxy.Inject(match, func(x *exchange) {
		select {
		case <-released:
			pass(x)
		case <-x.Context().Done():
			faultproxy.Reset(x)
		}
	})
	return f, func() { close(released) }
}

func streamsFollowTheOtherCalls(s *scene) {
	f := s.follow()
	f.node.freeze()
	frozen := time.Now()
	f.adapter.get(s.name("k")).want("ok")
	equal(s.timed(), "the call went to the frozen node first", f.node.serves(s.proxy.Seen(to(s.name("k")))[0]), true)
	f.deliver("b")
	if took := time.Since(frozen); took > mirrorSilence-time.Second {
		s.timed().Errorf("the streams took %s to move", took)
	}
	poll.Eventually(s.TB, "the silent streams are closed", func() bool {
		return !slices.ContainsFunc(s.proxy.Seen(streams)[:f.streams], isOpen)
	})
}

// The node leaves a call unanswered, and another node answers it. But the streams deliver in between.
func streamsThatDeliverStay(s *scene) {
	f := s.follow()
	_, answer := s.holdBack(to(s.name("k")))
	silent := s.proxy.Inject(func(x *exchange) bool { return to(s.name("k"))(x) && f.node.serves(x) }, faultproxy.Hang)
	get := f.adapter.get(s.name("k"))
	silent.Landed(s)
	f.deliver("b")
	answer()
	get.want("ok")
	f.stayed()
}

// A call is overdue at the streams' node, but no other node answers it sooner.
func streamsStayInASlowCluster(s *scene) {
	f := s.follow()
	slow, answer := s.holdBack(to(s.name("k")))
	others := s.proxy.Inject(func(x *exchange) bool { return to(s.name("k"))(x) && !f.node.serves(x) }, faultproxy.Hang)
	get := f.adapter.get(s.name("k"))
	slow.Landed(s)
	others.Landed(s)
	answer()
	get.want("ok")
	f.stayed()
}
