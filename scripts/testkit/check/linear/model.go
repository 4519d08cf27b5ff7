package linear

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// An operation is what one answer says of one lease or key.
type operation struct {
	kind     kind
	token    uint64 // of a lease
	value    string // of a key; none: it has no value
	lease    string // whose token wrote the key, or that a read says it belongs to; "": not known
	open     bool   // the key shall belong to no lease
	exchange int
}

type kind string

const (
	// Of a key.
	wrote  kind = "wrote"  // the value, or deleted it
	found  kind = "found"  // by a read
	fenced kind = "fenced" // by a lease
	moved  kind = "moved"  // to a lease

	// Of a lease with one slot.
	granted  kind = "granted"
	held     kind = "held" // renewed, used with guard "held", or seen
	free     kind = "free" // seen without a holder
	used     kind = "used" // a write with the token was accepted
	released kind = "released"
	lost     kind = "lost"    // a renewal was refused
	ended    kind = "ended"   // the token does not hold any more, if it did until then
	retired  kind = "retired" // it had ended, or was cancelled, and the token never writes again
)

// none is a key without a value. A value begins with "=".
const none = ""

// anybody is the owner of a key that may be open.
const anybody = "*"

// state is that of one lease or of one key.
type state struct {
	value          string
	owner          string // of a key with a value: its lease, or anybody
	holder, newest uint64 // tokens; 0: nobody
	retired        bool   // the newest was released, and never writes again
}

// step is the contract of a key and of a lease, as far as this judge knows it: the
// state after an operation, and whether it can have happened in this state.
func step(s state, op *operation) (legal bool, next state) {
	switch op.kind {
	case wrote, fenced: // P16; who deletes or fences what is not there changes nothing
		if s.value != none && s.owner != anybody && op.lease != "" && op.lease != s.owner {
			return false, s
		}
		if op.kind == fenced {
			return true, s
		}
		if s.value == none && op.value != none && s.owner != anybody {
			if s.owner = op.lease; op.lease == "" || op.open {
				s.owner = anybody
			}
		}
		s.value = op.value
		return true, s
	case moved:
		if s.owner = op.lease; op.lease == "" {
			s.owner = anybody
		}
		return true, s
	case found:
		return s.value == op.value && (s.value == none || s.owner == anybody || op.lease == s.owner), s
	case granted: // P1, P3
		return s.holder == 0 && op.token > s.newest, state{holder: op.token, newest: op.token}
	case held:
		return s.holder == op.token, s
	case free:
		return s.holder == 0, s
	case used: // P4, P16
		return s.newest == op.token && !s.retired, s
	case released:
		return s.holder == op.token, state{newest: s.newest, retired: true}
	case retired:
		s.retired = s.retired || s.newest == op.token
		return s.holder != op.token, s
	case lost:
		return s.holder != op.token, s
	case ended:
		if s.holder == op.token {
			s.holder = 0
		}
		return true, s
	}
	return false, s
}

var model = porcupine.Model{
	Init:              func() any { return state{} },
	Step:              func(s, op, _ any) (bool, any) { return step(s.(state), op.(*operation)) },
	DescribeOperation: func(op, _ any) string { return op.(*operation).String() },
	DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s) },
}

func (op *operation) String() string {
	what := fmt.Sprintf("token %d", op.token)
	if op.token == 0 {
		what = fmt.Sprintf("%.40q, lease %q", op.value, op.lease)
	}
	return fmt.Sprintf("%s %s (exchange %d)", op.kind, what, op.exchange)
}
