// Package idempotency makes the Idempotency-Keys of a client's calls, so that they cost the cluster little memory.
//
// Keys are made in lanes (see [wire.Lane]). The cluster keeps one record for each lane, so its memory
// follows how many calls are in flight, and not how many were made.
package idempotency

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// Lifetime is how long a call may be retried under one key. The cluster remembers a key for ten minutes.
	Lifetime = 9 * time.Minute
	// UsableAfter is how long the key of a call can still be used when the call has ended.
	UsableAfter = time.Minute
	// AskClockEvery is after how many keys the client asks for the cluster clock, unless it has a reading
	// that is younger than maxClockAge. A client that makes few calls needs no clock.
	AskClockEvery = 100
	maxClockAge   = 10 * time.Minute
	// maxIdleLanes bounds the lanes that are kept for later calls, at 16 bytes each.
	maxIdleLanes = 1 << 16
)

// Keys makes keys. The zero value is ready for use. It is safe for concurrent use.
type Keys struct {
	clock atomic.Pointer[clusterClock] // nil: not known
	made  atomic.Uint64

	mu   sync.Mutex  // guards idle
	idle []wire.Lane // the last is taken first, so that the cluster forgets those that are not needed
}

// clusterClock is a reading of the cluster clock.
type clusterClock struct {
	ms uint64
	at time.Time
}

// TakeLane returns a lane that no other call is using.
func (k *Keys) TakeLane() wire.Lane {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.idle) == 0 {
		return wire.Lane{}
	}
	last := len(k.idle) - 1
	lane := k.idle[last]
	k.idle = k.idle[:last]
	return lane
}

// ReturnLane keeps a lane for a later call. Its next key voids the last one, so nobody must need that any more.
func (k *Keys) ReturnLane(lane wire.Lane) {
	if lane.Sequence() == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.idle) < maxIdleLanes {
		k.idle = append(k.idle, lane)
	}
}

// Next returns the next key of a lane, for a call that is retried for at most retryFor. askClock says
// that the caller should read the cluster clock in the background, and pass it to SetClock.
//
// If the clock is known, the key expires. Then the cluster forgets it a minute after the call, and not
// after ten. That matters for lanes that are not used again, and for clusters that know no lanes.
func (k *Keys) Next(lane *wire.Lane, retryFor time.Duration) (key string, askClock bool) {
	clock := k.clock.Load()
	made := k.made.Add(1)
	askClock = made%AskClockEvery == 0 && (clock == nil || time.Since(clock.at) > maxClockAge)
	if clock == nil || retryFor > Lifetime-UsableAfter {
		return lane.NextKey(0), askClock
	}
	usableFor := time.Since(clock.at) + retryFor + UsableAfter
	return lane.NextKey(clock.ms + uint64(usableFor.Milliseconds())), askClock
}

// SetClock notes what the cluster clock showed in the answer to a request that was sent at the given time.
// A reading of 0, from a node that did not tell it, is ignored.
func (k *Keys) SetClock(ms uint64, sent time.Time) {
	if ms > 0 {
		k.clock.Store(&clusterClock{ms, sent})
	}
}

// KnowsClock reports whether new keys can expire.
func (k *Keys) KnowsClock() bool { return k.clock.Load() != nil }

// Expired notes that a node has refused a lane's last key as expired, and reports whether a key of a new lane can help.
//
// There are two causes. The client may be wrong about the cluster clock, as after the machine has slept, so
// it forgets its reading. Or a clone of this process has gone on in the same lane.
func (k *Keys) Expired(lane wire.Lane, key string) (replace bool) {
	k.clock.Store(nil)
	hadExpiry := !strings.HasSuffix(key, wire.KeyUntilMark+"0")
	return hadExpiry || lane.Sequence() > 1
}
