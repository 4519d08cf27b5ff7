package sim

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/replay"
)

// A command that the simulator never commits is judged by none of its checks. To add one, give it a
// load or a fault, and teach scripts/testkit/check what it means. If it needs a fault, land that here.
func TestEveryCommandIsSimulated(t *testing.T) {
	script := func(w *world) {
		w.late.Store(false)
		r := w.newRand()
		time.Sleep(10 * time.Second)
		for _, land := range []func(*world, *rand.Rand) bool{restoreWhileHeld, replaceMember} {
			for try := 0; try < 20 && !land(w, r); try++ {
				time.Sleep(time.Second)
			}
			time.Sleep(10 * time.Second)
		}
	}
	var r *Report
	bubble.Test(t, func(t *testing.T) { r = Run(Options{Seed: 1, script: script}) })
	r.Judge()
	for _, f := range r.Failed() {
		if !strings.HasSuffix(f, "to look at") { // a world with so few faults lacks some evidence
			t.Error(f)
		}
	}
	for _, v := range r.Verdicts {
		if (v.Name == replay.Upkeep || v.Name == replay.LiveOwner) && strings.Contains(" "+v.Note, " 0 ") {
			t.Errorf("%s has looked at too little: %s", v.Name, v.Note)
		}
	}
	committed := committedCommands(r.Log)
	commands := new(fsmpb.Command).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
	for i := range commands.Len() {
		if name := commands.Get(i).Name(); !committed[name] {
			t.Errorf("the simulation has committed no %s", name)
		}
	}
}

// restoreWhileHeld reports whether a restore has left the admin a name to unblock.
func restoreWhileHeld(w *world, r *rand.Rand) (blocked bool) {
	if !restoreBackup(w, r) {
		return false
	}
	if p := w.leading(); p != nil {
		_, _ = p.node.Read(context.Background(), false, func(s *fsm.State) { blocked = s.BlockedMS(managedLease) > 0 }) // else it is tried again
	}
	return blocked
}

func committedCommands(log []check.Entry) map[protoreflect.Name]bool {
	committed := map[protoreflect.Name]bool{}
	for _, e := range log {
		if e.Command == nil {
			continue
		}
		c := e.Command.ProtoReflect()
		committed[c.WhichOneof(c.Descriptor().Oneofs().ByName("op")).Name()] = true
		if len(e.Command.GetWrites().GetWrites()) > 0 { // a leader proposes a write only as a part of this
			committed["write"] = true
		}
	}
	return committed
}
