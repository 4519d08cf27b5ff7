package trunk

import (
	"bufio"
	"encoding/binary"
	"errors"
)

// A frame is one message on a trunk. It begins with a head: the length of the payload in four bytes, the kind in one,
// and the id of a request in eight. Numbers are big-endian. The ids of a trunk's requests ascend from 1.
type frame []byte

const (
	kindAt    = 4
	idAt      = 5
	headBytes = 13
)

// A kind says what a frame means. Only requests and answers have a payload (message.go).
type kind byte

// The follower sends these.
const (
	kindRequest kind = 'Q'
	kindCancel  kind = 'C' // nobody waits for the request's answer any more
	kindPing    kind = 'P' // asks for a kindPong
)

// The leader sends these. Each request gets one of the first three, even after a kindCancel.
const (
	kindAnswer   kind = 'a'
	kindDeclined kind = 'd' // the request has changed nothing, and should be sent plainly
	kindAborted  kind = 'x' // the request has run, but has no answer
	kindPong     kind = 'p'
	kindFarewell kind = 'f' // the trunk ends, and the unanswered requests have not run
)

var errMalformed = errors.New("malformed frame")

// newFrame returns a frame without a payload, in the memory of buffer. Call seal after appending a payload.
func newFrame(buffer []byte, k kind, id uint64) frame {
	head := append(buffer[:0], 0, 0, 0, 0, byte(k))
	return binary.BigEndian.AppendUint64(head, id)
}

// seal writes the length of the payload into the head.
func (f frame) seal() { binary.BigEndian.PutUint32(f, uint32(len(f.payload()))) }

func (f frame) setID(id uint64) { binary.BigEndian.PutUint64(f[idAt:], id) }
func (f frame) kind() kind      { return kind(f[kindAt]) }
func (f frame) id() uint64      { return binary.BigEndian.Uint64(f[idAt:]) }
func (f frame) payload() []byte { return f[headBytes:] }

// readFrame returns the next frame, which is valid until r is read again. r's buffer limits the size of a frame.
func readFrame(r *bufio.Reader) (frame, error) {
	head, err := r.Peek(headBytes)
	if err != nil {
		return nil, err
	}
	payloadBytes := binary.BigEndian.Uint32(head)
	if payloadBytes > uint32(r.Size()-headBytes) {
		return nil, errMalformed
	}
	f, err := r.Peek(headBytes + int(payloadBytes))
	if err != nil {
		return nil, err
	}
	_, _ = r.Discard(len(f)) // can't fail after Peek
	return f, nil
}
