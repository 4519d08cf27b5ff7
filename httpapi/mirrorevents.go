package httpapi

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"net/http"
	"slices"
	"strconv"
	"time"

	"fencepost/cluster/mirror"
	"fencepost/fsm"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// mirrorEvents writes a mirror's server-sent events. It writes the JSON of a wire.Changes by hand, a chunk at a time.
// An encoder would buffer a whole value, for each of thousands of clients that don't read.
type mirrorEvents struct {
	x         *exchange
	buf       []byte    // output that has not been written yet
	err       error     // of the first write that has failed; later ones are skipped
	lastWrite time.Time // when output was last written to the client
	unyielded int       // how many bytes of the current event were written since the processor was last yielded
}

// sendPiece sends a piece as one event. The last piece of a step has its index as the event's id.
func (e *mirrorEvents) sendPiece(piece *mirror.Piece) error {
	e.text("event: " + wire.MirrorChanges + "\ndata: {")
	fields := 0
	field := func(name string) {
		if fields > 0 {
			e.text(",")
		}
		fields++
		e.quoted(name)
		e.text(":")
	}
	if piece.Reset {
		field("reset")
		e.text("true")
		field("cluster_id")
		e.quoted(e.x.status.ClusterID)
	}
	if len(piece.Keys) > 0 {
		field("keys")
		writeArray(e, piece.Keys, e.key)
	}
	if len(piece.Holders) > 0 {
		field("holders")
		writeArray(e, piece.Holders, e.holder)
	}
	if len(piece.Deleted) > 0 {
		field("deleted")
		writeArray(e, piece.Deleted, e.quoted)
	}
	if len(piece.Ended) > 0 {
		field("ended")
		writeArray(e, piece.Ended, e.endedHolder)
	}
	if !piece.Last {
		e.text("}\n\n")
		return e.flush()
	}
	field("last")
	e.text("true")
	field("index")
	e.number(piece.Index)
	e.text("}\n")
	return e.sendPosition(piece.Index)
}

// sendPosition ends a message with an id, which says that the client's copy is that of the index.
func (e *mirrorEvents) sendPosition(index uint64) error {
	e.buf = appendPosition(e.buf, index)
	return e.flush()
}

// sendComment sends a sign of life in the middle of a step, when the client's copy has no index.
func (e *mirrorEvents) sendComment() error {
	e.text(":\n\n")
	return e.flush()
}

func (e *mirrorEvents) sendRefusal(refusal *problem.Error) error {
	p := (*wire.Problem)(refusal)
	p.Status, p.Title = p.Code.HTTP()
	e.text("event: " + wire.MirrorRefused + "\ndata: ")
	e.buf = e.x.encoder.Append(e.buf, p)
	e.text("\n\n")
	return e.flush()
}

func writeArray[T any](e *mirrorEvents, elements []T, write func(T)) {
	separator := "["
	for _, element := range elements {
		e.text(separator)
		separator = ","
		write(element)
		if !e.writeIfFull() {
			return
		}
	}
	e.text("]")
}

// key writes a wire.MirroredKey.
func (e *mirrorEvents) key(k *fsm.Key) {
	e.text(`{"key":`)
	e.quoted(k.Key)
	e.text(`,"content_type":`)
	e.quoted(k.ContentType)
	e.text(`,"version":`)
	e.number(k.Version)
	e.text(`,"value_base64":"`)
	const partBytes = watchChunkBytes / 4 * 3 // a multiple of three, so that only the last part is padded
	for part := range slices.Chunk(k.Value, partBytes) {
		e.buf = base64.StdEncoding.AppendEncode(e.buf, part)
		if !e.writeIfFull() {
			return
		}
	}
	e.text(`"}`)
}

func (e *mirrorEvents) holder(h *fsm.Holder) {
	e.buf = e.x.encoder.Append(e.buf, &wire.MirroredHolder{Lease: h.Lease, Token: h.Token, Holder: h.Holder, Metadata: service.Metadata(h.Metadata)})
}

func (e *mirrorEvents) endedHolder(item mirror.Item) {
	e.buf = e.x.encoder.Append(e.buf, &wire.EndedHolder{Lease: item.Name, Token: item.Token})
}

func (e *mirrorEvents) text(text string) { e.buf = append(e.buf, text...) }
func (e *mirrorEvents) number(n uint64)  { e.buf = strconv.AppendUint(e.buf, n, 10) }

func (e *mirrorEvents) quoted(text string) {
	e.buf, _ = jsontext.AppendQuote(e.buf, text) // it fails only for invalid UTF-8, which it has replaced
}

// writeIfFull writes the buffered output if that is a whole chunk. It returns false once a write has failed. The caller
// must then stop encoding: thousands of clients can leave at once, each in the middle of a large value.
func (e *mirrorEvents) writeIfFull() (ok bool) {
	if len(e.buf) >= watchChunkBytes {
		e.unyielded += len(e.buf)
		e.write()
	}
	if e.unyielded >= admission.StepBytes {
		e.unyielded = 0
		e.x.ticket.Control.Mirrors.Yield()
	}
	return e.err == nil
}

func (e *mirrorEvents) write() {
	if e.err == nil {
		_, e.err = e.x.w.Write(e.buf)
	}
	e.buf, e.lastWrite = e.buf[:0], time.Now()
}

// flush writes the buffered output, and flushes it to the network.
func (e *mirrorEvents) flush() error {
	e.write()
	e.unyielded = 0
	if cap(e.buf) > watchIdleBytes {
		e.buf = nil
	}
	if e.err != nil {
		return e.err
	}
	return http.NewResponseController(&e.x.w).Flush()
}
