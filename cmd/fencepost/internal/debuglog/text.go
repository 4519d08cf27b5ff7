package debuglog

import (
	"bufio"
	"fmt"
	"strings"

	"fencepost/cluster/storage"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file prints the Raft log as text: a header, and then one line for each entry.

// An entry can hold large values and long lists, so a line shows only their beginning.
const (
	shownBytes = 32 // how many bytes of a value are shown
	shownItems = 4  // how many items of a list are shown, such as renewals or operations
)

// writeInfoText prints the header. entries is how many entries will be printed after it.
func writeInfoText(w *bufio.Writer, i storage.Info, entries uint64) {
	fmt.Fprintf(w, "node %s (%s) of cluster %s\n", i.Node, i.ID, i.ClusterID)
	if i.First == 0 {
		fmt.Fprint(w, "the log is empty")
	} else {
		fmt.Fprintf(w, "entries %d to %d", i.First, i.Last)
	}
	if i.Abandoned > 0 {
		fmt.Fprintf(w, "; %d more that a leader's snapshot replaced", i.Abandoned)
	}
	if i.Tail != "" { // describes an unreadable record at the end of the log
		fmt.Fprintf(w, "\nwarning: %s", i.Tail)
	}
	fmt.Fprintf(w, "\nterm %d", i.CurrentTerm)
	if i.VotedFor != "" {
		fmt.Fprintf(w, ", last vote for %s in term %d", i.VotedFor, i.VotedInTerm)
	}
	if i.Snapshot.Index > 0 {
		fmt.Fprintf(w, ", newest snapshot at %d, of term %d", i.Snapshot.Index, i.Snapshot.Term)
	}
	// Raft does not store its commit index. i.Committed is the highest index that this node's files alone prove to be
	// committed.
	fmt.Fprintf(w, "\ncommitted up to %d for certain", i.Committed)
	if i.Last > i.Committed {
		fmt.Fprint(w, "; what follows may have been committed or not: compare it with the other nodes")
	}
	fmt.Fprintln(w)
	if entries != 0 {
		fmt.Fprintf(w, "\n%16s %5s  %-13s %s\n", "INDEX", "TERM", "KIND", "WHAT")
	}
}

// writeEntryText prints one entry. An entry without a command is shown with the members that it lists, if any.
func writeEntryText(w *bufio.Writer, e *storage.Entry) error {
	kind, what := e.Type, ""
	switch {
	case e.Err != nil:
		what = fmt.Sprintf("CANNOT BE DECODED: %v (%s)", e.Err, shortBytes(e.Data))
	case e.Command != nil:
		kind, what = summary(e.Command)
	default:
		var s []string
		for _, m := range e.Servers {
			role := "nonvoter"
			if m.Voter {
				role = "voter"
			}
			s = append(s, fmt.Sprintf("%s=%s (%s)", m.ID, m.Addr, role))
		}
		what = strings.Join(s, ", ")
	}
	_, err := fmt.Fprintln(w, strings.TrimRight(fmt.Sprintf("%16d %5d  %-13s %s", e.Index, e.Term, kind, what), " "))
	return err
}

// fields collects the parts of one line, most of them of the form name=value. Its methods append to it.
type fields []string

func (f *fields) add(format string, args ...any) { *f = append(*f, fmt.Sprintf(format, args...)) }

func (f *fields) addIf(when bool, format string, args ...any) {
	if when {
		f.add(format, args...)
	}
}

// text appends name="value", unless value is empty.
func (f *fields) text(name, value string) { f.addIf(value != "", "%s=%q", name, value) }

// request appends the principal and the idempotency key of a request, if they are set.
func (f *fields) request(principal string, r *fsmpb.Request) {
	f.text("principal", principal)
	if r == nil {
		return
	}
	origin := ""
	if r.UntilMs > 0 { // the idempotency key has an expiry time
		origin = " (made by the server)"
	}
	f.addIf(r.Key != "", "key=%s%s", r.Key, origin)
}

func (f *fields) release(r *fsmpb.Release) {
	f.add("%s token=%d", r.Name, r.Token)
	f.addIf(r.Forced, "forced")
	f.request(r.Principal, r.Request)
}

// addList appends the beginning of the list all: it calls add for each of the first shownItems items, and then says how
// many items it has omitted.
func addList[T any](f *fields, all []T, add func(T)) {
	for i, one := range all[:min(shownItems, len(all))] {
		add(one)
		if i < len(all)-1 {
			(*f)[len(*f)-1] += ";" // end this item's last part with a separator
		}
	}
	f.addIf(len(all) > shownItems, "and %d more", len(all)-shownItems)
}

// summary returns the name of a command's operation, and a human-readable line with its arguments.
func summary(c *fsmpb.Command) (kind, what string) {
	m := c.ProtoReflect()
	if c.Op != nil {
		// The operation is the protobuf oneof "op". Its kind is the name of the field that is set, such as "acquire".
		kind = string(m.WhichOneof(m.Descriptor().Oneofs().ByName("op")).Name())
	}
	var f fields
	switch op := c.Op.(type) {
	case *fsmpb.Command_Acquire:
		f.acquire(op.Acquire)
	case *fsmpb.Command_Renew:
		f.renew(op.Renew.Renewals)
	case *fsmpb.Command_Release:
		f.release(op.Release)
	case *fsmpb.Command_Releases:
		addList(&f, op.Releases.Releases, f.release)
	case *fsmpb.Command_Cancel: // cancels an acquire: removes its waiter, or releases its grant
		f.add("%s", op.Cancel.Name)
		f.addIf(op.Cancel.Attempt > 0, "attempt=%d", op.Cancel.Attempt)
		f.request(op.Cancel.Principal, op.Cancel.Request)
	case *fsmpb.Command_Write:
		f.write(op.Write)
	case *fsmpb.Command_Writes:
		addList(&f, op.Writes.Writes, f.write)
		// The writes without an idempotency key derive theirs from this key of the entry. It has no principal.
		f.request("", &fsmpb.Request{Key: op.Writes.Key, UntilMs: op.Writes.UntilMs})
	case *fsmpb.Command_SetNode:
		n := op.SetNode.Node
		f.add("%s id=%s raft=%s http=%s voter=%t", n.GetName(), n.GetId(), n.GetRaftAddr(), n.GetHttpAddr(), n.GetVoter())
		f.addIf(op.SetNode.ClusterId != "", "cluster=%s", op.SetNode.ClusterId)
	case *fsmpb.Command_RemoveNode:
		f.add("%s id=%s", op.RemoveNode.Name, op.RemoveNode.Id)
	case *fsmpb.Command_RestoreBegin:
		f.add("id=%s backup_index=%d ttl=%s", op.RestoreBegin.Id, op.RestoreBegin.BackupIndex, display.Millis(op.RestoreBegin.TtlMs))
	case *fsmpb.Command_RestoreChunk: // a part of a backup's keys; First is how many keys came before it
		f.add("id=%s %d keys after %d", op.RestoreChunk.Id, len(op.RestoreChunk.Keys), op.RestoreChunk.First)
	case *fsmpb.Command_RestoreCommit:
		// A restore makes the index jump. Base is the offset that earlier jumps had added, and Above is the operator's
		// lower bound for the new index.
		r := op.RestoreCommit
		f.add("id=%s keys=%d checksum=%016x base=%d backup_index=%d", r.Id, r.Keys, r.Checksum, r.Base, r.BackupIndex)
		f.addIf(r.Above > 0, "above=%d", r.Above)
	case *fsmpb.Command_Unblock: // frees lease names that holders from before a restore or recovery still block
		addList(&f, op.Unblock.Names, func(name string) { f.add("%s", name) })
		f.add("restore_floor=%d", op.Unblock.RestoreFloor)
	case *fsmpb.Command_DeletePrefix: // deletes keys with the prefix that sort after After, and are no newer than AsOf
		d := op.DeletePrefix
		f.add("%q after=%q as_of=%d", d.Prefix, d.After, d.AsOf)
		f.addIf(d.Principal != "", "principal=%s", d.Principal)
	case *fsmpb.Command_BackupSaved:
		f.add("unix_ms=%d", op.BackupSaved.UnixMs)
	case *fsmpb.Command_UseFormat: // sets the log format that the cluster uses from now on
		f.add("%d", op.UseFormat.Format)
	case *fsmpb.Command_Tick: // advances the cluster clock, and may carry a digest of the state for comparison
		f.addIf(op.Tick.DigestIndex > 0, "digest=%016x at=%d", op.Tick.Digest, op.Tick.DigestIndex)
	}
	f.addIf(c.NowMs > 0, "now=%s", display.Millis(c.NowMs)) // the cluster clock
	return kind, strings.Join(f, " ")
}

func (f *fields) acquire(a *fsmpb.Acquire) {
	f.add("%s", a.Name)
	f.text("holder", a.Holder)
	f.add("ttl=%s", display.Millis(a.TtlMs))
	f.addIf(a.WaitMs > 0, "wait=%s", display.Millis(a.WaitMs))
	f.addIf(a.Slots > 1, "slots=%d take=%d", a.Slots, max(a.Take, 1)) // Take is how many slots this holder wants; 0 means 1
	f.addIf(a.GraceMs > 0, "grace=%s", display.Millis(a.GraceMs))
	for _, p := range a.Metadata {
		f.add("%q:%q", p.Key, p.Value)
	}
	f.request(a.Principal, a.Request)
}

func (f *fields) renew(renewals []*fsmpb.Renewal) {
	for _, r := range renewals[:min(shownItems, len(renewals))] {
		f.add("%s token=%d", r.Name, r.Token)
		f.addIf(r.TtlMs > 0, "ttl=%s", display.Millis(r.TtlMs))
		f.text("principal", r.Principal)
	}
	f.addIf(len(renewals) > shownItems, "and %d more", len(renewals)-shownItems)
}

func (f *fields) write(w *fsmpb.Write) {
	for _, op := range w.Ops[:min(shownItems, len(w.Ops))] {
		f.add("%s %s", strings.ToLower(strings.TrimPrefix(op.Kind.String(), "KIND_")), op.Key)
		f.addIf(op.Kind == fsmpb.WriteOp_KIND_PUT, "%s", shortBytes(op.Value))
		f.text("type", op.ContentType)
		f.addIf(op.IfVersion != nil, "if_version=%d", op.GetIfVersion())
		// op.By and op.To are positions in w.Tokens: of the token that acts on the key, and of the token whose lease
		// gets a moved key. The acting token is shown only if there are several, and not for a check, which changes
		// nothing.
		f.addIf(len(w.Tokens) > 1 && op.Kind != fsmpb.WriteOp_KIND_CHECK, "by=%d", fsm.TokenAt(w, op.By))
		f.addIf(op.To != nil, "to=%d", fsm.TokenAt(w, op.GetTo()))
		f.addIf(op.Open, "open")
		f.addIf(op.Force, "force")
	}
	f.addIf(len(w.Ops) > shownItems, "and %d more", len(w.Ops)-shownItems)
	for _, t := range w.Tokens {
		f.add("token=%d", t.Token)
		f.addIf(t.Lease != "", "lease=%s", t.Lease)
	}
	f.addIf(w.Guard == fsmpb.Guard_GUARD_HELD, "guard=held")
	f.request(w.Principal, w.Request)
}

// shortBytes describes b by its length and its first shownBytes bytes.
func shortBytes(b []byte) string {
	more := ""
	if len(b) > shownBytes {
		more = "..."
	}
	return fmt.Sprintf("%d bytes %q%s", len(b), b[:min(len(b), shownBytes)], more)
}
