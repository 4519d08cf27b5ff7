package events

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"

	"fencepost/httpapi/wire"
)

// A Step takes a mirror's copy from one state of the cluster to a later one. A heartbeat is a step without parts.
type Step struct {
	Parts []Changes // only the first can have Reset
	Index uint64    // the log index at which the cluster had the resulting state
}

// Changes is a part of a step, with its values decoded. Its field Keys hides that of wire.Changes.
type Changes struct {
	wire.Changes
	Keys []Key `json:"keys"`
}

// A Key is a key in a step. Its field Value takes the place of ValueBase64, which stays empty.
type Key struct {
	wire.MirroredKey
	Value []byte `json:"value_base64"`
}

// A RefusedError reports that a node has ended a mirror for good.
type RefusedError struct{ wire.Problem }

func (e *RefusedError) Error() string { return fmt.Sprintf("%s: %s", e.Code, e.Detail) }

// ReadSteps reads the body of one mirror response. It calls onLine for each line, and onStep for each complete step.
// It never returns nil: the error is io.EOF, a *RefusedError, or the reason why reading failed.
func ReadSteps(r io.Reader, onLine func(), onStep func(Step)) error {
	var parts []Changes
	return readMessages(r, onLine, func(m message) error {
		switch m.event {
		case wire.MirrorRefused:
			refused := new(RefusedError)
			if err := json.Unmarshal(m.data, &refused.Problem); err != nil {
				return fmt.Errorf("read the end of a mirror: %w", err)
			}
			return refused
		case wire.MirrorChanges:
			var part Changes
			if err := json.Unmarshal(m.data, &part); err != nil {
				return fmt.Errorf("read a mirror's changes: %w", err)
			}
			if part.Reset {
				parts = nil
			}
			parts = append(parts, part)
		}
		if m.id == "" {
			return nil
		}
		index, err := strconv.ParseUint(m.id, 10, 64)
		if err != nil {
			return fmt.Errorf("id of a mirror's step: %w", err)
		}
		onStep(Step{Parts: parts, Index: index})
		parts = nil
		return nil
	})
}
