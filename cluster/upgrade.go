package cluster

import (
	"fmt"
	"math"
	"slices"

	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// NotUnderstoodError says that a command was not proposed, because a member would
// have to stop at it: that member runs an older version. Nothing has changed.
type NotUnderstoodError struct {
	Member            string // its name, or its Raft id if it has not said its name yet
	Understands, Need uint32 // command versions (see fsm.Understands)
}

func (e *NotUnderstoodError) Error() string {
	return fmt.Sprintf("member %s understands version %d of the log, and this needs version %d: upgrade all members first", e.Member, e.Understands, e.Need)
}

// schema is what this program knows of command versions. Tests put a later
// version's in its place.
type schema struct {
	newest uint32 // fsm.Understands
	needs  func(*fsmpb.Command) uint32
}

func ownSchema() schema { return schema{fsm.Understands, fsm.Needs} }

// understoodByAll is nil if every member has announced that it can apply the
// command. A node that joins between this look and the entry, with an older
// version, stops at the entry: that is safe, and its operator is told why (P14).
func (q *proposer) understoodByAll(mb *member, c *fsmpb.Command) error {
	if q.schema.newest == 1 {
		return nil // there is no member that doesn't understand the first version
	}
	name, lowest := oldestMember(q.machine, mb)
	if lowest >= q.schema.newest {
		return nil
	}
	if need := q.schema.needs(c); need > lowest {
		return &NotUnderstoodError{name, lowest, need}
	}
	return nil
}

// AllUnderstand says whether every member has announced at least this version of the log format.
func (n *Node) AllUnderstand(version uint32) bool { return n.proposer.allUnderstand(version) }

// allUnderstand says whether every member has announced at least this version.
func (q *proposer) allUnderstand(version uint32) bool {
	mb := q.life.member.Load()
	if mb == nil {
		return false
	}
	_, lowest := oldestMember(q.machine, mb)
	return lowest >= version
}

// oldestMember is the one that understands least, of those that are recorded and
// those that are only in Raft's configuration. One that has announced nothing is
// taken to understand the first version.
func oldestMember(state *machine.Machine, mb *member) (name string, lowest uint32) {
	lowest = math.MaxUint32
	note := func(of string, understands uint32) {
		if understands = max(understands, 1); understands < lowest {
			name, lowest = of, understands
		}
	}
	members := state.Members()
	for _, m := range members {
		note(m.Name, m.Understands)
	}
	for _, s := range mb.configuration().Servers {
		if !slices.ContainsFunc(members, func(m *fsmpb.Node) bool { return m.Id == string(s.ID) }) {
			note(string(s.ID), 1)
		}
	}
	return name, lowest
}
