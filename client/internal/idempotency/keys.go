// Package idempotency creates the idempotency keys of a client's calls, in a way that costs the cluster little memory.
// In this package, "key" always means an idempotency key.
//
// Keys are created in lanes (see [wire.Lane]). A lane is a series of keys, used by one call at a time, of which the
// cluster remembers only the latest. So the cluster's memory grows with the number of concurrent calls, and not with
// the number of all calls. A key can also carry an expiry on the cluster clock, after which the cluster forgets it.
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
	// UsableAfter is a safety margin: how long an expiring key stays valid after the last moment at which its call may
	// be retried.
	UsableAfter = time.Minute
	// AskClockEvery is how many keys the client creates before it asks for the cluster clock, and at least how many
	// between later requests for it. So a client that makes few calls never asks.
	AskClockEvery = 100
	// maxClockAge is the age up to which a reading of the cluster clock is not refreshed.
	maxClockAge = 10 * time.Minute
	// maxIdleLanes bounds the lanes that are kept for later calls, at 16 bytes each.
	maxIdleLanes = 1 << 16
)

// Keys creates the idempotency keys of one client. The zero value is ready for use. It is safe for concurrent use.
type Keys struct {
	clock atomic.Pointer[clusterClock] // nil if the cluster clock is not known
	made  atomic.Uint64                // how many keys were created

	mu sync.Mutex // guards idle
	// idle has the lanes that no call is using. It is a stack, so that the same few lanes are reused, and the cluster
	// can forget the others.
	idle []wire.Lane
}

// clusterClock is a reading of the cluster clock.
type clusterClock struct {
	ms uint64    // the cluster time, in milliseconds
	at time.Time // the local time at which the request for it was sent
}

// TakeLane returns a lane that no other call is using. If none is idle, it returns the zero Lane, which starts a new
// lane.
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

// ReturnLane keeps a lane for a later call. The lane's next key will invalidate its latest key, so return a lane only
// when that key is no longer needed.
func (k *Keys) ReturnLane(lane wire.Lane) {
	if lane.Sequence() == 0 { // the lane was never used
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.idle) < maxIdleLanes {
		k.idle = append(k.idle, lane)
	}
}

// Next advances lane and returns its next key, for a call that is retried for at most retryFor. If askClock is true,
// the caller should read the cluster clock in the background, and pass it to SetClock.
//
// If the cluster clock is known and retryFor is short enough, the key gets an expiry: retryFor from now, plus
// UsableAfter. The cluster can then forget the key sooner than after the usual ten minutes. That matters for lanes that
// are not used again, and for clusters of a version without lanes.
func (k *Keys) Next(lane *wire.Lane, retryFor time.Duration) (key string, askClock bool) {
	clock := k.clock.Load()
	made := k.made.Add(1)
	askClock = made%AskClockEvery == 0 && (clock == nil || time.Since(clock.at) > maxClockAge)
	if clock == nil || retryFor > Lifetime-UsableAfter {
		const noExpiry = 0
		return lane.NextKey(noExpiry), askClock
	}
	usableFor := time.Since(clock.at) + retryFor + UsableAfter
	return lane.NextKey(clock.ms + uint64(usableFor.Milliseconds())), askClock
}

// SetClock records the cluster time ms from the answer to a request that was sent at the given time. It ignores a
// reading of 0, which means that the node did not report its clock.
func (k *Keys) SetClock(ms uint64, sent time.Time) {
	if ms > 0 {
		k.clock.Store(&clusterClock{ms, sent})
	}
}

// KnowsClock reports whether the cluster clock is known, so that new keys can carry an expiry.
func (k *Keys) KnowsClock() bool { return k.clock.Load() != nil }

// NoteExpired records that a node has refused key, the latest key of lane, with key_expired. It reports whether the
// caller should retry with a key of a new lane. That can succeed if the refusal may have one of these causes:
//
//   - The key has an expiry, and the client's estimate of the cluster clock is wrong, as after the machine has slept.
//     So NoteExpired discards its reading of the clock.
//   - The lane was used before, and this process was then copied with its memory, as when a virtual machine is cloned.
//     The copy has since sent later keys in the same lane.
func (k *Keys) NoteExpired(lane wire.Lane, key string) (newLaneHelps bool) {
	k.clock.Store(nil)
	// A key ends with KeyUntilMark and its expiry, or 0 if it has none. Sequence is how many keys the lane has made.
	hadExpiry := !strings.HasSuffix(key, wire.KeyUntilMark+"0")
	return hadExpiry || lane.Sequence() > 1
}
