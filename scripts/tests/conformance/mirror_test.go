//go:build conformance && linux

package conformance

import (
	"bytes"
	"fmt"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// This file checks what a mirror's views contain. mirrorfaults_test.go checks its connections.

func mirrorKeysAndLeases(s *scene) {
	s.prefix += "a&b+é %/"
	a := s.connect()
	both, onlyKeys, onlyLeases := s.mirror(a), s.mirror(a, fields{"kind": "kv"}), s.mirror(a, fields{"kind": "lease"})
	s.shows(both, "")

	share := func(label string) uint64 {
		g, err := s.observer.Grant(s.ctx(), s.name("up"), client.TTL(time.Hour), client.Slots(2), client.Holder(label), client.Metadata(map[string]string{"at": label}))
		s.must(err)
		return g.Token
	}
	first, second, writer := share("é"), share("b"), s.mark()
	largest := bytes.Repeat([]byte("largest!\x00\xff\r\n\x80\xfe\xfd\xfc"), 512<<10/16)
	put, err := s.observer.Put(s.ctx(), s.name("big"), largest, client.Write{Token: writer, ContentType: "image/png"})
	s.must(err)
	s.write(writer, "empty")
	leases := fmt.Sprintf("up[%d %d]", first, second)
	view := s.shows(both, "big=largest! empty= "+leases)
	big := view.Keys.mirrored[s.name("big")]
	equal(s, "the value is exact", bytes.Equal(big.Value, largest), true)
	equal(s, "the content type", big.ContentType, "image/png")
	equal(s, "the version", big.Version, put.Version)
	equal(s, "the index is past the write", view.Index > put.Version, true)
	equal(s, "the holders", fmt.Sprint(view.Leases[s.name("up")]), fmt.Sprintf("[{é %d map[at:é]} {b %d map[at:b]}]", first, second))
	s.shows(onlyKeys, "big=largest! empty=")
	s.shows(onlyLeases, leases)

	_, err = s.observer.Delete(s.ctx(), s.name("big"), client.Write{Token: writer})
	s.must(err)
	s.release(s.name("up"), first)
	s.shows(both, fmt.Sprintf("empty= up[%d]", second))
	s.release(s.name("up"), second)
	s.shows(both, "empty=")

	for _, mirror := range []*call{both, onlyKeys, onlyLeases} {
		mirror.about("cancel")
		mirror.want("cancelled")
	}
	poll.Eventually(s.TB, "the streams are closed", func() bool {
		return len(s.proxy.Seen(func(x *exchange) bool { return mirrors(x) && isOpen(x) })) == 0
	})
}

func mirrorShowsWholeSteps(s *scene) {
	node := s.script(part(reset("c"), keysOf(1, "dropped"), holdersOf("dropped", 1)), ":\n\n")
	mirror := s.mirror(s.connect())
	node.delivered()
	equal(s, "the views before the first step has ended", s.states(mirror), "")
	node.add(part(reset("c"), keysOf(2, "a"), holdersOf("up", 9, 3)), "event: future\ndata: not JSON\n\n",
		step(10, keysOf(2, "b"), holdersOf("up", 5, 9), `"future":{"keys":1}`))
	s.shows(mirror, "a=v b=v up[3 5 9]")

	node.add(heartbeat(11), ":\n\n", heartbeat(12))
	node.delivered()
	equal(s.timed(), "the views after heartbeats", len(mirror.received()), 1)
	node.add(part(`"deleted":["a","unknown"]`, endOf("unknown", 1)), part(endOf("up", 4)), step(13, endOf("up", 5)))
	s.shows(mirror, "b=v up[3 9]")

	node.add(part(keysOf(14, "half"), `"deleted":["b"]`, endOf("up", 3)), "event: changes\ndata: {}\nid: 14")
	node.delivered()
	node.restart()
	s.outdated(mirror)
	node.add(step(15, reset("c"), keysOf(15, "c")))
	s.shows(mirror, "c=v")
	node.add(step(16, reset("c"))) // as after a restore
	s.shows(mirror, "")
	equal(s, "the views", s.states(mirror), "10:a=v b=v up[3 5 9], 13:b=v up[3 9], 15:c=v, 16:")
	for _, x := range node.Hits() {
		equal(s, "Last-Event-ID", x.Header.Get(wire.HeaderLastEventID), "")
	}
}

func mirrorNeverGoesBack(s *scene) {
	node := s.script(step(20, reset("c"), keysOf(1, "a")))
	mirror := s.mirror(s.connect())
	s.shows(mirror, "a=v")

	node.restart(step(17, reset("c"), keysOf(1, "b")), step(18, keysOf(18, "c")), heartbeat(19))
	node.delivered()
	node.add(step(21, keysOf(21, "d")))
	s.shows(mirror, "b=v c=v d=v")

	node.restart(step(19, reset("c"), keysOf(1, "e")))
	node.delivered()
	node.add(heartbeat(21))
	s.shows(mirror, "e=v")

	node.restart(step(3, reset("another"), keysOf(1, "f")))
	s.shows(mirror, "f=v")
	node.add(step(4, keysOf(4, "g")))
	s.shows(mirror, "f=v g=v")
	equal(s, "the views", s.states(mirror), "20:a=v, 21:b=v c=v d=v, 21:e=v, 3:f=v, 4:f=v g=v")
}

// Steps arrive while the adapter pauses with a view in its hands. Each step replaces a key and a holder.
func mirrorWithASlowLoop(s *scene) {
	const steps = 60
	node := s.script(step(1, reset("c"), keysOf(1, "k"), holdersOf("up", 1, 1000)))
	mirror := s.mirror(s.connect(), fields{"pause_ms": 200})
	mirror.event("view")
	for i := 2; i <= steps; i++ {
		node.add(part(keysOf(i, "k"), endOf("up", i-1)), step(i, holdersOf("up", i)))
		time.Sleep(5 * time.Millisecond)
	}
	s.shows(mirror, fmt.Sprintf("k=v up[%d 1000]", steps))
	views := mirror.received()
	for _, view := range views {
		equal(s, "the key's version in a view", view.Keys.mirrored["k"].Version, view.Index)
		equal(s, "a view", s.content(view), fmt.Sprintf("k=v up[%d 1000]", view.Index))
	}
	equal(s.timed(), "the loop has skipped most views", len(views) < steps/2, true)
}
