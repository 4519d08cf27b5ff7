package sim

import "time"

// onTrunk is the name under which late requests of a kind are counted if a trunk has carried them.
func onTrunk(kind httpKind) string { return kind.name + " on a trunk" }

// mayWithhold is called before a request on a trunk reaches the leader. Sometimes it makes the trunk hang, so that this
// request and those behind it arrive only after the follower has lost the trunk.
func (l *lateMessages) mayWithhold(t *trunk, request []byte) {
	kind := kindOfHTTP(request)
	if !l.happens(kind.withheld) || !t.disturbed.CompareAndSwap(false, true) {
		return
	}
	t.toLeader.hang()
	t.toFollower.hang() // or a failed write would make the leader close the trunk before the request arrives
	go l.deliverFrames(t, kind)
}

// deliverFrames cuts a hanging trunk, and lets its frames arrive later. The end of the connection follows at once, or
// after a while.
func (l *lateMessages) deliverFrames(t *trunk, first httpKind) {
	defer t.toLeader.to.Close()
	time.Sleep(l.upTo(stuckBound))
	t.Conn.Close()
	follower, leader := t.RemoteAddr().String(), t.LocalAddr().String()
	if l.travel(follower, leader, lateHTTPBound) && t.toLeader.deliver() {
		l.count("late", onTrunk(first))
		time.Sleep(l.upTo(rpcBound))
	}
}
