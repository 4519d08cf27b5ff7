package fsm

import (
	"fmt"

	"fencepost/fsm/fsmpb"
)

// Format is the log format that the cluster has recorded; 0: it has recorded none, and uses
// format 3 or an older one.
func (s *State) Format() uint32 { return s.format }

// useFormat records a format that every member understands. The format never falls, and from now
// on setNode refuses a member that doesn't understand it.
func (s *State) useFormat(c *fsmpb.UseFormat) *fsmpb.Outcome {
	if c.Format < SinceUseFormat {
		return invalid("format")
	}
	for _, n := range s.Nodes() {
		if n.Understands < c.Format {
			return invalid("format")
		}
	}
	s.format = max(s.format, c.Format)
	return &fsmpb.Outcome{}
}

// checkFormat refuses a format from a later version, even if all its fields are known.
func checkFormat(format uint32) error {
	if format > Understands {
		return fmt.Errorf("the cluster uses log format %d, which is %w: install the version that the other nodes run", format, ErrUnsupported)
	}
	return nil
}
