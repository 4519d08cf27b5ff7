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

const (
	// stepBytes is how much is compressed or sent before other work gets a turn.
	stepBytes = 64 << 10
	// SendBytes is the memory that Send needs for its buffers.
	SendBytes = 2 * stepBytes
)

// A State is a stored state. Its parts were read at one moment, and never change.
type State struct {
	Size        int // as uploaded
	StoredBytes int
	Compressed  bool // with gzip

	parts []*fsm.Key
	sum   uint32
}

// Version is that of the state's head.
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
	// false asks for a linearizable read.
	if r.Meta, err = b.service.Read(ctx, req.Attempt, false, func(s *fsm.State) { r.Value, damage = findState(s, req.Name, back) }); err != nil {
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
	runs, last := runsOf(s, name), stored(s, name, name+lastKey)
	if last != nil && (len(runs) == 0 || runs[0].Version < last.Version) {
		if back == 0 {
			return nil, fmt.Errorf("its part %q was deleted", last.Value[:min(len(last.Value), len(name)+len("/10"))])
		}
		back--
	}
	if last == nil && len(runs) > 0 {
		// An interrupted deletion by prefix takes lastKey first, and perhaps the newest states.
		if _, compressed := headerOf(runs[0]); compressed {
			back--
			if back < 0 {
				return nil, fmt.Errorf("its part %q was deleted", name+lastKey)
			}
		}
	}
	if back >= len(runs) {
		return nil, nil
	}
	head := runs[back]
	if _, compressed := headerOf(head); !compressed && head.ContentType != plainType && last != nil {
		return nil, fmt.Errorf("its part %q was overwritten", head.Key)
	}
	return collectParts(s, head)
}

// collectParts returns the State that begins with the given head, or an error if one of its parts is damaged.
func collectParts(s *fsm.State, head *fsm.Key) (*State, error) {
	h, compressed := headerOf(head)
	state := &State{Size: h.size, StoredBytes: len(head.Value), Compressed: compressed, parts: []*fsm.Key{head}, sum: h.sum}
	for k := head; compressed && len(state.parts) < h.parts || !compressed && len(k.Value) == plainPartBytes; {
		key := partKey(head.Key, len(state.parts))
		k = stored(s, head.Lease, key)
		switch {
		case k == nil:
			return nil, fmt.Errorf("its part %q was deleted", key)
		case !compressed && k.Version > head.Version: // it has no checksum
			return nil, fmt.Errorf("its part %q was overwritten", key)
		}
		state.parts, state.StoredBytes = append(state.parts, k), state.StoredBytes+len(k.Value)
	}
	if !compressed {
		state.Size = state.StoredBytes
	}
	return state, nil
}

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

// Send writes a state as it was uploaded, or else as it is stored. Its parts take no extra memory
// while the cluster keeps them. If they are dropped meanwhile, Send calls reserve with their size.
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
		left = s.Size // and no more, whatever the stream has
	}
	buffer, reserved := make([]byte, min(left, stepBytes)), false
	for {
		step := buffer[:min(left, len(buffer))]
		if _, err := io.ReadFull(source, step); err != nil {
			return err
		}
		if left -= len(step); left == 0 {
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
	_, _ = b.node.Read(ctx, true, func(s *fsm.State) { // it fails on a node that keeps nothing
		kept = *versionOf(stored(s, head.Lease, head.Key)) == head.Version
	})
	return kept
}
