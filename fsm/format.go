package fsm

import (
	"fmt"

	"fencepost/fsm/fsmpb"
)

// Format returns the log format that the cluster has recorded with a UseFormat command. It returns 0 if the cluster has
// recorded none, in which case it uses format 3 or an older one.
func (s *State) Format() uint32 { return s.format }

// useFormat applies a UseFormat command. It records the log format, provided that every member supports it, and
// otherwise refuses the command as invalid. The recorded format never falls. From now on, a node that does not support
// it can't be recorded as a member.
func (s *State) useFormat(c *fsmpb.UseFormat) *fsmpb.Outcome {
	if c.Format < SinceUseFormat { // no format from before this command can be recorded
		return invalid("format")
	}
	for _, n := range s.Nodes() {
		if n.Understands < c.Format { // Understands is the newest log format that the member supports
			return invalid("format")
		}
	}
	s.format = max(s.format, c.Format)
	return &fsmpb.Outcome{}
}

// checkFormat returns an error if format is newer than Understands, the newest log format that this code supports. It
// is called when a UseFormat command is decoded, and when a Raft snapshot is read. So a node that is too old stops
// there, even if it knows every field of that command or snapshot.
func checkFormat(format uint32) error {
	if format > Understands {
		return fmt.Errorf("the cluster uses log format %d, which is %w: install the version that the other nodes run", format, ErrUnsupported)
	}
	return nil
}
