package terraform

import (
	"fmt"
	"hash/crc32"
	"strconv"

	"fencepost/fsm"
)

// This file defines how states are stored in keys.
//
// A name has eleven slots, each of which can hold one state. A state is split into parts. Its first part, the head, is
// in one of the keys tf/NAME/0 to tf/NAME/10. Further parts are in keys such as tf/NAME/0.1 and tf/NAME/0.2. The last
// part is shorter than a full part, and may be empty. The head is written last, so readers see a complete state or
// none.
//
// The parts of a compressed state form one gzip stream, and the head's Content-Type describes it (see header). The
// parts of a plain state are the JSON itself. Plain states are only read, never written.
const (
	// slots is one more than the number of states that are kept (StateRuns, which is 10), so that an upload has a slot
	// to write to.
	slots = StateRuns + 1

	// partBytes and plainPartBytes are the sizes of a full part of a compressed and of a plain state. Parts are small,
	// because a large log entry would delay heartbeats and renewals.
	partBytes      = 256 << 10
	plainPartBytes = 512 << 10
	// maxParts is the most parts of a state. StateBytes is the size limit of an upload. The two extra parts allow for
	// the last, short part, and for what gzip adds to data that it can't compress.
	maxParts = StateBytes/partBytes + 2

	// plainType is the Content-Type of a plain state's head. headerType is the format string for the Content-Type of a
	// compressed state's head.
	plainType  = "application/json"
	headerType = "application/gzip; size=%d; parts=%d; crc32c=%d; upload=%s"
)

// Each name has two marker keys. These constants are their suffixes.
const (
	// lastKey is written together with each head, and contains that head's key. If its version changes during an
	// upload, another upload has finished first. If it is newer than every head, the newest head was deleted by hand.
	lastKey = "/.last"
	// nextKey exists while an upload has written parts, but no head yet. Only the upload that wrote its current
	// version may write more parts.
	nextKey = "/.next"
)

func headKey(name string, slot int) string { return name + "/" + strconv.Itoa(slot) }

// partKey returns the key of a part, given the key of its head. Part 0 is the head itself.
func partKey(head string, part int) string {
	if part == 0 {
		return head
	}
	return head + "." + strconv.Itoa(part)
}

// A header describes a compressed state. It is stored as the Content-Type of the state's head.
type header struct {
	size   int    // the size before compression
	parts  int    // the number of parts, including the head
	sum    uint32 // the CRC-32C checksum of all parts
	upload string // identifies the request that saved the state: a hash of its name, lock ID and body, in hex
}

func (h header) String() string { return fmt.Sprintf(headerType, h.size, h.parts, h.sum, h.upload) }

// headerOf parses the header of a compressed state's head. For any other key, ok is false.
func headerOf(head *fsm.Key) (h header, ok bool) {
	if _, err := fmt.Sscanf(head.ContentType, headerType, &h.size, &h.parts, &h.sum, &h.upload); err != nil {
		return header{}, false
	}
	return h, h.size >= 0 && h.size <= StateBytes && h.parts >= 1 && h.parts <= maxParts
}

// addToSum returns the checksum sum, extended by one more part.
func addToSum(sum uint32, part []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), part)
}
