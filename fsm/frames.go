package fsm

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

// maxFrameBytes is far above the largest record that the limits allow.
const maxFrameBytes = 64 << 20

// frameWriter writes the records of a snapshot or a backup, and a checksum of them. The form is described in snapshot.go.
type frameWriter struct {
	w       io.Writer
	sum     hash.Hash
	buf     []byte
	message []byte // encoded
	n       int64
	records uint64
	err     error
}

func (w *frameWriter) raw(b []byte) {
	if w.err != nil {
		return
	}
	w.sum.Write(b)
	n, err := w.w.Write(b)
	w.n += int64(n)
	w.err = err
}

// The fields of fsmpb.Record, one of which each record has.
const (
	headerField protowire.Number = iota + 1
	leaseField
	keyField
	requestField
	nodeField
	trailerField
	waiterField
	holderField
	stagingField
	stagedField
	backupField
)

func (w *frameWriter) record(field protowire.Number, m proto.Message) bool {
	var err error
	if w.message, err = (proto.MarshalOptions{}).MarshalAppend(w.message[:0], m); err != nil && w.err == nil {
		w.err = err
	}
	return w.encoded(field, w.message)
}

// keys writes a record for each key.
func (w *frameWriter) keys(field protowire.Number, keys *table.Table[Key], record func(*Key, *fsmpb.KeyRecord) *fsmpb.KeyRecord) {
	var r fsmpb.KeyRecord // one message for all, as in Snapshot.WriteTo
	keys.Scan(func(_ string, k *Key) bool { return w.record(field, record(k, &r)) })
}

// encoded writes a record whose message is encoded already.
func (w *frameWriter) encoded(field protowire.Number, message []byte) bool {
	if w.err != nil {
		return false
	}
	frame := protowire.SizeTag(field) + protowire.SizeBytes(len(message))
	if frame > maxFrameBytes { // nobody could read it, and the log is cut off behind a snapshot
		w.err = fmt.Errorf("a record of %d bytes", frame)
		return false
	}
	w.buf = binary.AppendUvarint(w.buf[:0], uint64(frame))
	w.buf = protowire.AppendTag(w.buf, field, protowire.BytesType)
	w.buf = protowire.AppendBytes(w.buf, message)
	w.raw(w.buf)
	w.records++
	return w.err == nil
}

// end writes what follows the records.
func (w *frameWriter) end(buffered *bufio.Writer) error {
	w.raw([]byte{0})
	w.raw(w.sum.Sum(nil))
	if w.err == nil {
		w.err = buffered.Flush()
	}
	return w.err
}

// frameReader reads what a frameWriter has written.
type frameReader struct {
	r   *bufio.Reader
	sum hash.Hash
	buf []byte
	err error // of ReadByte

	bytes  int64       // read so far
	schema schemaCache // of fsmpb.Record
}

// badSnapshot formats an error that wraps ErrBadSnapshot, which means that the content of the snapshot or backup is at
// fault, and not the reader.
func badSnapshot(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrBadSnapshot}, args...)...)
}

// readError classifies the error of a failed read. An early end of the input means that the snapshot or backup is
// truncated. Any other error comes from the underlying reader, and is returned unchanged.
func readError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return badSnapshot("it is cut short")
	}
	return err
}

// magic reads what every snapshot, or every backup, begins with.
func (r *frameReader) magic(want string) error {
	magic := make([]byte, len(want))
	if _, err := io.ReadFull(r.r, magic); err != nil {
		return readError(err)
	}
	r.bytes += int64(len(magic))
	if string(magic[:2]) == "\x1f\x8b" {
		return badSnapshot("it is compressed with gzip: decompress it first")
	}
	if string(magic) != want {
		return badSnapshot("it does not begin with the right header")
	}
	r.sum.Write(magic)
	return nil
}

// record reads one frame; nil at the end of the frames.
func (r *frameReader) record() (*fsmpb.Record, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil && r.err == nil {
		return nil, badSnapshot("the length of a record: %v", err)
	}
	if err != nil {
		return nil, readError(r.err)
	}
	if n == 0 {
		return nil, nil
	}
	if n > maxFrameBytes {
		return nil, badSnapshot("a record of %d bytes", n)
	}
	body, err := r.body(int(n))
	if err != nil {
		return nil, err
	}
	r.buf = body
	r.sum.Write(body)
	rec := new(fsmpb.Record)
	if err := proto.Unmarshal(r.buf, rec); err != nil {
		return nil, badSnapshot("%v", err)
	}
	if name, ok := r.schema.unknownIn(rec.ProtoReflect().Descriptor(), r.buf); ok {
		return nil, badSnapshot("a field or value of %s is %w", name, ErrUnsupported)
	}
	return rec, nil
}

// body reads n bytes without trusting n with memory before the bytes are there.
func (r *frameReader) body(n int) ([]byte, error) {
	const step = 1 << 20
	b := r.buf[:0]
	for len(b) < n {
		size := min(step, n-len(b))
		at := len(b)
		b = append(b, make([]byte, size)...)
		if _, err := io.ReadFull(r.r, b[at:]); err != nil {
			return nil, readError(err)
		}
	}
	r.bytes += int64(n)
	return b, nil
}

// ReadByte makes the reader fit for binary.ReadUvarint.
func (r *frameReader) ReadByte() (byte, error) {
	b, err := r.r.ReadByte()
	if err == nil {
		r.bytes++
		r.sum.Write([]byte{b})
	}
	r.err = err
	return b, err
}

// end reads what follows the records, and sees that it is the end.
func (r *frameReader) end() error {
	want := r.sum.Sum(nil)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(r.r, got); err != nil {
		return readError(err)
	}
	r.bytes += int64(len(got))
	if !bytes.Equal(got, want) {
		return badSnapshot("its checksum differs")
	}
	if _, err := r.r.ReadByte(); err == nil {
		return badSnapshot("something follows it")
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
