package wire

import (
	"crypto/rand"
	"encoding/hex"
	"strconv"
)

// This file generates idempotency keys. In it, "key" always means an idempotency key.

// KeyUntilMark marks an expiring idempotency key. It is followed by the time until which the key can be used, in
// milliseconds of the cluster clock. Nodes generate such keys, and so do clients that know that clock.
const KeyUntilMark = ".fencepost-until-"

// NewExpiringKey returns a random idempotency key that can be used until untilMS: see [KeyUntilMark].
//
// The key also begins with that time, in base 36, so that keys from about the same time sort together. Nodes remember
// the outcomes of requests in the order of their keys. New requests thus land next to each other, in memory that the
// processor has cached.
func NewExpiringKey(untilMS uint64) string {
	return strconv.FormatUint(untilMS, 36) + rand.Text() + KeyUntilMark + strconv.FormatUint(untilMS, 10)
}

// A Lane generates the idempotency keys for requests that are sent one after the other. The cluster remembers only
// the latest request of a lane, and refuses earlier ones with key_expired. So call NextKey only when the previous
// request will not be retried any more. The zero value is a new lane. A Lane is not safe for concurrent use.
type Lane struct {
	id       [8]byte // random; chosen by the first NextKey
	sequence uint64
}

// Sequence returns how many keys the lane has generated.
func (l *Lane) Sequence() uint64 { return l.sequence }

// NextKey returns the lane's next key, "ID.lane-SEQUENCE.NONCE.fencepost-until-MS", which can be used until untilMS:
// see [KeyUntilMark]. If untilMS is 0, the key doesn't expire. The cluster then remembers its request for the same time
// as that of any key without the mark.
func (l *Lane) NextKey(untilMS uint64) string {
	l.sequence++
	if l.sequence == 1 {
		rand.Read(l.id[:])
	}
	// If a process is copied with its memory, as in a snapshot of a virtual machine, both copies have the same id and
	// sequence. The random nonce tells their keys apart.
	var nonce [8]byte
	rand.Read(nonce[:])
	key := hex.AppendEncode(make([]byte, 0, MaxIdempotencyKey), l.id[:])
	key = strconv.AppendUint(append(key, ".lane-"...), l.sequence, 10)
	key = hex.AppendEncode(append(key, '.'), nonce[:])
	return string(strconv.AppendUint(append(key, KeyUntilMark...), untilMS, 10))
}
