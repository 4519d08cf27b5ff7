package terraform

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"

	"fencepost/fsm"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// This file reads a state from its keys, detects damage, and sends the state to a client.
//
// The head of a compressed state has a header in its Content-Type, with the state's size, number of parts and checksum
// (headerOf). The head of a plain state has the Content-Type plainType. With every head, an upload also writes the
// marker key lastKey, whose value is that head's key.

const (
	// stepBytes is how many bytes are compressed or sent before other goroutines get to run.
	stepBytes = 64 << 10
	// SendBytes is the memory that Send needs for its buffers.
	SendBytes = 2 * stepBytes
)

// A State is one stored Terraform state. Its parts were all read at the same moment, and never change.
type State struct {
	Size        int  // the size in bytes, as uploaded
	StoredBytes int  // the total size of the parts
	Compressed  bool // whether the parts form a gzip stream

	parts []*fsm.Key // in order, beginning with the head
	sum   uint32     // the checksum from the header, if Compressed
}

// Version returns the version of the state's head key.
func (s *State) Version() uint64 { return s.parts[0].Version }

// Get returns the last state of a run. back counts the runs backwards: 0 is the newest, 1 the one before it. A damaged
// state is an internal error, and never not_found, because Terraform would then create all its resources again.
func (b *Backend) Get(ctx context.Context, c *service.Caller, req Request, back int) (r service.Result[*State], err error) {
	if err := c.May(access.Read, req.Name); err != nil {
		return r, err
	}
	return b.read(ctx, req, back)
}

// read is Get without the permission check.
func (b *Backend) read(ctx context.Context, req Request, back int) (r service.Result[*State], err error) {
	var damage error
	if r.Meta, err = b.service.Read(ctx, req.Attempt, service.LinearizableRead, func(s *fsm.State) { r.Value, damage = findState(s, req.Name, back) }); err != nil {
		return r, err
	}
	if damage == nil && r.Value != nil {
		damage = r.Value.verify()
	}
	switch {
	case damage != nil:
		b.log.Error("a Terraform state is damaged", "name", req.Name, "back", back, "error", damage)
		return r, problem.New(wire.CodeInternal, "the state is damaged: "+damage.Error()+". Keep an earlier one (?back=), delete the state, and push that one")
	case r.Value == nil:
		return r, problem.New(wire.CodeNotFound, "there is no such state")
	}
	return r, nil
}

// findState returns the state from back runs ago. It returns nil if there is no such state, and an error if a part is
// missing or was overwritten. It does not verify the checksum.
func findState(s *fsm.State, name string, back int) (*State, error) {
	// runs has the head of each run's last state, newest first. stored returns nil if a key has no value, or another
	// owner.
	runs, last := runsOf(s, name), stored(s, name, name+lastKey)
	// If lastKey is newer than every head, the newest head was deleted. That state keeps number 0, and is damaged. So
	// number 1 is runs[0], and back is lowered to match.
	if last != nil && (len(runs) == 0 || runs[0].Version < last.Version) {
		if back == 0 {
			// Name the deleted head. Cut the value to the length of the longest head key, NAME/10.
			return nil, fmt.Errorf("its part %q was deleted", last.Value[:min(len(last.Value), len(name)+len("/10"))])
		}
		back--
	}
	if last == nil && len(runs) > 0 {
		// A compressed state is always written with lastKey, so somebody has deleted lastKey. A deletion by prefix
		// does that first, and may take further steps for the other keys. So number 0 is gone. The newest heads may be
		// gone too, so count runs[0] as number 1.
		if _, compressed := headerOf(runs[0]); compressed {
			back--
			if back < 0 {
				return nil, nil
			}
		}
	}
	if back >= len(runs) {
		return nil, nil
	}
	head := runs[back]
	// If the name has a lastKey, a head must have a header or the plain type. Otherwise some other write has replaced
	// it.
	if _, compressed := headerOf(head); !compressed && head.ContentType != plainType && last != nil {
		return nil, fmt.Errorf("its part %q was overwritten", head.Key)
	}
	return collectParts(s, head)
}

// collectParts returns the State that begins with the given head, or an error if one of its parts is damaged.
func collectParts(s *fsm.State, head *fsm.Key) (*State, error) {
	h, compressed := headerOf(head)
	state := &State{Size: h.size, StoredBytes: len(head.Value), Compressed: compressed, parts: []*fsm.Key{head}, sum: h.sum}
	// A compressed state's header gives the number of parts. A plain state ends with the first part that is not full.
	for k := head; compressed && len(state.parts) < h.parts || !compressed && len(k.Value) == plainPartBytes; {
		key := partKey(head.Key, len(state.parts))
		k = stored(s, head.Lease, key)
		switch {
		case k == nil:
			return nil, fmt.Errorf("its part %q was deleted", key)
		case !compressed && k.Version > head.Version: // the head is written last, so a newer part was changed afterwards
			return nil, fmt.Errorf("its part %q was overwritten", key)
		}
		state.parts, state.StoredBytes = append(state.parts, k), state.StoredBytes+len(k.Value)
	}
	if !compressed {
		state.Size = state.StoredBytes
	}
	return state, nil
}

// verify compares the checksum of a compressed state with that in its header. A plain state has no checksum.
func (s *State) verify() error {
	if !s.Compressed {
		return nil
	}
	var sum uint32
	for _, k := range s.parts {
		sum = addToSum(sum, k.Value)
	}
	if sum != s.sum {
		return errors.New("its checksum does not match")
	}
	return nil
}

// Send writes a state to w. It decompresses a compressed state, unless asStored is true.
//
// Send shares the parts with the fsm.State, so they normally take no extra memory. But if the state is deleted during
// the download, Send alone keeps them in memory. It then calls reserve to charge that memory to the request, and stops
// if that fails.
func (b *Backend) Send(ctx context.Context, w io.Writer, s *State, asStored bool, reserve func(bytes int) error) (err error) {
	parts := make([]io.Reader, len(s.parts))
	for i, k := range s.parts {
		parts[i] = bytes.NewReader(k.Value)
	}
	source, left := io.MultiReader(parts...), s.StoredBytes
	if s.Compressed && !asStored {
		if source, err = gzip.NewReader(source); err != nil {
			return err
		}
		left = s.Size // send no more than the header says, whatever the gzip stream contains
	}
	buffer, reserved := make([]byte, min(left, stepBytes)), false
	for {
		step := buffer[:min(left, len(buffer))]
		if _, err := io.ReadFull(source, step); err != nil {
			return err
		}
		left -= len(step)
		if left == 0 {
			// Before the last bytes are sent, make sure that the data ends here. Reading to the end also checks gzip's
			// checksum.
			if _, err := io.ReadFull(source, make([]byte, 1)); err != io.EOF {
				return errors.New("the state does not end where its header says")
			}
		}
		if _, err := w.Write(step); err != nil || left == 0 {
			return err
		}
		b.yield()
		if !reserved && !b.stillStored(ctx, s) {
			if err := reserve(SendBytes + s.StoredBytes); err != nil {
				return err
			}
			reserved = true
		}
	}
}

// stillStored reports whether this node still stores the state.
func (b *Backend) stillStored(ctx context.Context, state *State) (kept bool) {
	head := state.parts[0]
	// versionOf gives 0 if the head no longer exists.
	_, _ = b.node.Read(ctx, service.StaleRead, func(s *fsm.State) { // fails only on a removed or replaced node
		kept = *versionOf(stored(s, head.Lease, head.Key)) == head.Version
	})
	return kept
}
