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

// This file writes and reads the container that Raft snapshots and backups share: a magic string, any number of frames,
// a zero byte, and the SHA-256 checksum of all that. A frame is a uvarint length and one encoded fsmpb.Record.

// maxFrameBytes is far above the largest record that the limits allow.
const maxFrameBytes = 64 << 20

// A frameWriter writes the records of a Raft snapshot or backup, and their checksum. After its first error it writes
// nothing more, and finish returns that error.
type frameWriter struct {
	w       io.Writer
	sum     hash.Hash // the checksum of the bytes written so far
	buf     []byte    // a reused buffer for one frame
	message []byte    // a reused buffer for the encoded message inside a frame
	n       int64     // bytes written so far
	records uint64    // records written so far
	err     error
}

// writeRaw writes b without framing, and adds it to the checksum.
func (w *frameWriter) writeRaw(b []byte) {
	if w.err != nil {
		return
	}
	w.sum.Write(b)
	n, err := w.w.Write(b)
	w.n += int64(n)
	w.err = err
}

// The field numbers of fsmpb.Record, as in fsm.proto. Each record has exactly one of these fields.
const (
	headerField protowire.Number = iota + 1 // the header of a Raft snapshot
	leaseField
	keyField
	requestField
	nodeField
	trailerField
	waiterField
	holderField
	stagingField // a restore that is in progress
	stagedField  // a key that this restore has collected
	backupField  // the header of a backup
)

// writeRecord writes one frame: an fsmpb.Record whose only field, the one with the given number, is the message m. It
// returns false if this or an earlier write has failed.
func (w *frameWriter) writeRecord(field protowire.Number, m proto.Message) bool {
	var err error
	w.message, err = proto.MarshalOptions{}.MarshalAppend(w.message[:0], m)
	if err != nil && w.err == nil {
		w.err = err
	}
	return w.writeEncoded(field, w.message)
}

// writeKeys writes one frame for each key. toProto fills a protobuf message from a key, and returns it.
func (w *frameWriter) writeKeys(field protowire.Number, keys *table.Table[Key], toProto func(*Key, *fsmpb.KeyRecord) *fsmpb.KeyRecord) {
	var r fsmpb.KeyRecord // reused for all keys, to avoid garbage
	keys.Scan(func(_ string, k *Key) bool { return w.writeRecord(field, toProto(k, &r)) })
}

// writeEncoded is like writeRecord, for a message that is already encoded.
func (w *frameWriter) writeEncoded(field protowire.Number, message []byte) bool {
	if w.err != nil {
		return false
	}
	// The fsmpb.Record is encoded by hand, as the field's tag and the length-prefixed message. frame is its size.
	frame := protowire.SizeTag(field) + protowire.SizeBytes(len(message))
	// A frameReader would refuse a larger frame, so the snapshot could never be read. It must fail now: once a Raft
	// snapshot is written, the log entries that it replaces are dropped.
	if frame > maxFrameBytes {
		w.err = fmt.Errorf("a record of %d bytes", frame)
		return false
	}
	w.buf = binary.AppendUvarint(w.buf[:0], uint64(frame))
	w.buf = protowire.AppendTag(w.buf, field, protowire.BytesType)
	w.buf = protowire.AppendBytes(w.buf, message)
	w.writeRaw(w.buf)
	w.records++
	return w.err == nil
}

// finish writes the zero byte and the checksum, flushes buffered, and returns the first error of any write.
func (w *frameWriter) finish(buffered *bufio.Writer) error {
	w.writeRaw([]byte{0})
	w.writeRaw(w.sum.Sum(nil))
	if w.err == nil {
		w.err = buffered.Flush()
	}
	return w.err
}

// frameReader reads what a frameWriter has written.
type frameReader struct {
	r   *bufio.Reader
	sum hash.Hash // the checksum of the bytes read so far
	buf []byte    // a reused buffer for one frame
	err error     // the error of the last ReadByte; it tells a failed read from an invalid length

	bytes  int64       // bytes read so far
	schema schemaCache // for finding unknown fields in records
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

// readMagic reads the magic string at the start of the input, and checks that it is want.
func (r *frameReader) readMagic(want string) error {
	magic := make([]byte, len(want))
	if _, err := io.ReadFull(r.r, magic); err != nil {
		return readError(err)
	}
	r.bytes += int64(len(magic))
	const gzipMagic = "\x1f\x8b"
	if string(magic[:2]) == gzipMagic {
		return badSnapshot("it is compressed with gzip: decompress it first")
	}
	if string(magic) != want {
		return badSnapshot("it does not begin with the right header")
	}
	r.sum.Write(magic)
	return nil
}

// readRecord reads the next record. It returns nil and no error at the zero byte that follows the last record.
func (r *frameReader) readRecord() (*fsmpb.Record, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil && r.err == nil { // the bytes were read, but are not a valid uvarint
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
	body, err := r.readBody(int(n))
	if err != nil {
		return nil, err
	}
	r.buf = body
	r.sum.Write(body)
	rec := new(fsmpb.Record)
	if err := proto.Unmarshal(r.buf, rec); err != nil {
		return nil, badSnapshot("%v", err)
	}
	// Refuse a record with a field or enum value that this version does not know. Skipping it would lose part of the
	// state.
	if name, ok := r.schema.unknownIn(rec.ProtoReflect().Descriptor(), r.buf); ok {
		return nil, badSnapshot("a field or value of %s is %w", name, ErrUnsupported)
	}
	return rec, nil
}

// readBody reads the n bytes of a frame. It grows its buffer step by step, so that a damaged length can't make it
// allocate much more memory than the input has bytes.
func (r *frameReader) readBody(n int) ([]byte, error) {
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

// ReadByte implements io.ByteReader for binary.ReadUvarint, and adds the byte to the checksum.
func (r *frameReader) ReadByte() (byte, error) {
	b, err := r.r.ReadByte()
	if err == nil {
		r.bytes++
		r.sum.Write([]byte{b})
	}
	r.err = err
	return b, err
}

// verifyChecksum reads and verifies the checksum, and checks that nothing follows it.
func (r *frameReader) verifyChecksum() error {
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
