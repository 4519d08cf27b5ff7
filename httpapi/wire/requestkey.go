package wire

import (
	"crypto/rand"
	"encoding/hex"
	"strconv"
)

// KeyUntilMark is in an Idempotency-Key between what is random and until when the key can be
// used, in milliseconds of the cluster clock. Nodes make such keys, and so do clients that know
// the clock.
const KeyUntilMark = ".fencepost-until-"

// NewExpiringKey makes an Idempotency-Key that can be used until untilMS: see [KeyUntilMark].
// The key also begins with that time, which nobody parses. Nodes keep
// requests sorted by key, so new ones land next to each other, in memory that the processor has cached.
func NewExpiringKey(untilMS uint64) string {
	return strconv.FormatUint(untilMS, 36) + rand.Text() + KeyUntilMark + strconv.FormatUint(untilMS, 10)
}

// A Lane makes the Idempotency-Keys of requests that are sent one after the other. The cluster remembers
// only the latest request of a lane, and answers earlier ones with key_expired. So make the next key only
// when nobody needs the last one any more. The zero value is a new lane. It is not safe for concurrent use.
type Lane struct {
	id       [8]byte
	sequence uint64
}

// Sequence is how many keys the lane has made.
func (l *Lane) Sequence() uint64 { return l.sequence }

// NextKey makes a key that can be used until untilMS: see [KeyUntilMark]. With 0 it has no such
// end, and is remembered like a key of the caller's own. Nodes that know no lanes remember each key.
func (l *Lane) NextKey(untilMS uint64) string {
	l.sequence++
	if l.sequence == 1 {
		rand.Read(l.id[:])
	}
	var nonce [8]byte // tells apart the requests of processes that were cloned with their memory
	rand.Read(nonce[:])
	key := hex.AppendEncode(make([]byte, 0, MaxIdempotencyKey), l.id[:])
	key = strconv.AppendUint(append(key, ".lane-"...), l.sequence, 10)
	key = hex.AppendEncode(append(key, '.'), nonce[:])
	return string(strconv.AppendUint(append(key, KeyUntilMark...), untilMS, 10))
}
