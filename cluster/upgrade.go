package cluster

import (
	"fmt"
	"math"
	"slices"

	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// During a rolling upgrade, the members run different versions. A node exits at a command that it does not
// understand. So each member announces in its record the newest log format that it understands, and the leader
// proposes only commands that all members understand.

// baseFormat is the log format that a member without a record counts as understanding, such as a founder that has not
// registered yet. Every release that may share a cluster with this one understands it.
//
// A record can show a lower format: if all nodes of an old cluster were stopped for the upgrade, each record is stale
// until its member has registered again. Meanwhile, a command that needs more is refused.
const baseFormat = 4

// NotUnderstoodError means that a command was not proposed, because a member runs an older version, and would
// have to exit at that command. Nothing has changed.
type NotUnderstoodError struct {
	Member            string // its name, or its Raft id if it has no member record yet
	Understands, Need uint32 // the log format that the member understands, and the one that the command needs
}

func (e *NotUnderstoodError) Error() string {
	return fmt.Sprintf("member %s understands version %d of the log, and this needs version %d: upgrade all members first, or remove one that is gone for good", e.Member, e.Understands, e.Need)
}

// schema is what this program knows about log formats. Tests replace it to simulate a later version.
type schema struct {
	newest uint32                      // the newest format that this program understands
	needs  func(*fsmpb.Command) uint32 // returns the format that a command needs
}

// ownSchema returns the real schema of this program.
func ownSchema() schema { return schema{fsm.Understands, fsm.Needs} }

// understoodByAll returns nil if every member has announced that it can apply the command, and otherwise a
// *NotUnderstoodError. If an older node joins between this check and the command's entry, it exits at that entry.
// That is safe, because it never applies the entry wrongly, and it tells its operator why (P14).
func (pr *proposer) understoodByAll(mb *lifecycle.Member, c *fsmpb.Command) error {
	name, lowest := oldestMember(pr.machine, mb)
	if lowest >= pr.schema.newest {
		return nil
	}
	if need := pr.schema.needs(c); need > lowest {
		return &NotUnderstoodError{name, lowest, need}
	}
	return nil
}

// CheckUnderstood returns a *NotUnderstoodError unless every member has announced at least this log format. It is for
// stored data that older members would misread, although they understand the commands that store it.
func (n *Node) CheckUnderstood(format uint32) error {
	mb := n.life.Member()
	if mb == nil {
		return ErrNoLeader
	}
	if name, lowest := oldestMember(n.machine, mb); lowest < format {
		return &NotUnderstoodError{name, lowest, format}
	}
	return nil
}

// allUnderstand reports whether every member has announced at least this version of the log format.
func (pr *proposer) allUnderstand(version uint32) bool {
	mb := pr.life.Member()
	if mb == nil {
		return false
	}
	_, lowest := oldestMember(pr.machine, mb)
	return lowest >= version
}

// oldestMember returns the member that understands the lowest log format, and that format. It includes members
// that are only in Raft's configuration, and names those by their id. A record without a format counts as
// format 1.
func oldestMember(state *machine.Machine, mb *lifecycle.Member) (name string, lowest uint32) {
	lowest = math.MaxUint32
	consider := func(memberName string, understands uint32) {
		if understands = max(understands, 1); understands < lowest {
			name, lowest = memberName, understands
		}
	}
	members := state.Members()
	for _, m := range members {
		consider(m.Name, m.Understands)
	}
	for _, s := range mb.Configuration().Servers {
		if !slices.ContainsFunc(members, func(m *fsmpb.Node) bool { return m.Id == string(s.ID) }) {
			consider(string(s.ID), baseFormat)
		}
	}
	return name, lowest
}
