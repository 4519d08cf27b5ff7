package terraform

import (
	"fmt"
	"hash/crc32"
	"strconv"

	"fencepost/fsm"
)

// A state is stored in one of eleven slots. Its first part, the head, is the key tf/NAME/0 to
// tf/NAME/10, and more parts follow in keys such as tf/NAME/0.1. The last part is shorter than the
// others, or empty. The head is written last, so there is a whole state or none.
//
// The parts of a compressed state are one gzip stream, and the head's Content-Type describes it. Those
// of a plain state are the JSON itself: every version of fencepost reads that.
const (
	slots = StateRuns + 1

	// Parts are small, because a large entry of the log would hold up heartbeats and renewals.
	partBytes      = 256 << 10
	plainPartBytes = 512 << 10
	// maxParts has room for what gzip adds to data that it can't compress.
	maxParts = StateBytes/partBytes + 2

	plainType  = "application/json"
	headerType = "application/gzip; size=%d; parts=%d; crc32c=%d; upload=%s"
)

// Two more keys belong to a name.
const (
	// lastKey is written with each head. So an upload notices that another has overtaken it, and a
	// reader that the newest head was deleted by hand.
	lastKey = "/.last"
	// nextKey exists while an upload has parts without a head. Its version says which upload may write more.
	nextKey = "/.next"
)

func headKey(name string, slot int) string { return name + "/" + strconv.Itoa(slot) }

func partKey(head string, part int) string {
	if part == 0 {
		return head
	}
	return head + "." + strconv.Itoa(part)
}

// A header describes a compressed state.
type header struct {
	size   int // as uploaded
	parts  int
	sum    uint32 // of the parts
	upload string // the digest of the request that saved it
}

func (h header) String() string { return fmt.Sprintf(headerType, h.size, h.parts, h.sum, h.upload) }

// headerOf returns false unless the key is the head of a compressed state.
func headerOf(head *fsm.Key) (h header, ok bool) {
	if _, err := fmt.Sscanf(head.ContentType, headerType, &h.size, &h.parts, &h.sum, &h.upload); err != nil {
		return header{}, false
	}
	return h, h.size >= 0 && h.size <= StateBytes && h.parts >= 1 && h.parts <= maxParts
}

func addToSum(sum uint32, part []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), part)
}
