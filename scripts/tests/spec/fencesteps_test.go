//go:build suite

package spec

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/tlc"
)

// A fenceStep is the variable step of Fence.tla.
type fenceStep struct {
	Do, Lease, Outcome string
	Token              int
	Slots, Take        uint64
	Keys               []string
	Write              fenceWrite
}

type fenceWrite struct {
	Guard, Lease string
	Stranger     bool
	Ops          []fenceOp
}

type fenceOp struct {
	Kind, Key, If string
	By, To        int
}

// ttlMS is the time that every live holder has left between two steps.
const ttlMS = 1000

// fence takes the steps of Fence.tla as entries of the real state machine.
type fence struct {
	state  *fsm.State
	tokens []uint64       // the real ones; the specification's token t is tokens[t-1]
	puts   map[string]put // the last accepted one of each key
	backup *backup
	err    error // of the first entry that has failed unexpectedly
}

// A put is what a key's value must be. The specification knows only whether it has one.
type put struct{ version, token uint64 }

func (p put) value() []byte { return strconv.AppendUint(nil, p.version, 10) }

type backup struct {
	*fsm.Backup
	keys []*fsmpb.KeyRecord
	puts map[string]put
}

func newFence() tlc.System[fenceState, fenceStep] {
	f := &fence{state: fsm.New(), puts: map[string]put{}}
	f.mustApply(&fsmpb.Command{Op: &fsmpb.Command_UseFormat{UseFormat: &fsmpb.UseFormat{Format: fsm.Understands}}})
	return f
}

func (f *fence) Close() {}

func (f *fence) Do(s *fenceStep) error {
	var outcome string
	switch s.Do {
	case "acquire":
		outcome = f.acquire(s)
	case "renew":
		outcome = okIf(f.renew(s.Lease, f.token(s.Token), ttlMS))
	case "release":
		o, _ := f.apply(&fsmpb.Command{Op: &fsmpb.Command_Release{Release: &fsmpb.Release{Name: s.Lease, Token: f.token(s.Token)}}})
		outcome = okIf(o.GetReleased())
	case "write":
		outcome = f.write(s.Write)
	case "run_out":
		f.renewAll(2*ttlMS, f.token(s.Token))
		f.mustApply(&fsmpb.Command{NowMs: f.state.ClockMS() + ttlMS, Op: &fsmpb.Command_Tick{Tick: &fsmpb.Tick{}}})
	case "advance":
		f.advance(0)
	case "ten_minutes":
		f.renewAll(10*60*1000+ttlMS, 0)
		f.advance(10 * 60 * 1000)
	case "delete_prefix":
		f.deletePrefix(s.Keys)
	case "backup":
		f.save()
	case "restore":
		f.restore()
	case "unblock":
		f.mustApply(&fsmpb.Command{Op: &fsmpb.Command_Unblock{Unblock: &fsmpb.Unblock{Names: []string{s.Lease}, RestoreFloor: f.state.RestoreFloor()}}})
	default:
		return fmt.Errorf("the step %q is unknown", s.Do)
	}
	if f.err == nil && outcome != s.Outcome {
		return fmt.Errorf("the outcome is %q, want %q", outcome, s.Outcome)
	}
	return f.err
}

func okIf(ok bool) string {
	if ok {
		return "ok"
	}
	return "refused"
}

func (f *fence) apply(c *fsmpb.Command) (*fsmpb.Outcome, []fsm.Event) {
	c.Term = 1
	o, events, err := f.state.Apply(f.state.Index()+1, c.Term, c)
	f.err = errors.Join(f.err, err)
	return o, events
}

func (f *fence) mustApply(c *fsmpb.Command) {
	if o, _ := f.apply(c); o.GetCode() != fsmpb.Code_CODE_OK {
		f.err = errors.Join(f.err, fmt.Errorf("%v was refused: %v", c, o))
	}
}

// token returns the real token. The first that is not issued is the index of the next entry.
func (f *fence) token(t int) uint64 {
	if t > len(f.tokens) {
		return f.state.Index() + uint64(t-len(f.tokens))
	}
	return f.tokens[t-1]
}

// keyName gives all keys one prefix.
func keyName(key string) string { return "keys/" + key }

func (f *fence) acquire(s *fenceStep) string {
	o, _ := f.apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{
		Name: s.Lease, Holder: "holder", TtlMs: ttlMS, Slots: s.Slots, Take: s.Take,
	}}})
	switch o.GetCode() {
	case fsmpb.Code_CODE_LEASE_HELD, fsmpb.Code_CODE_SLOTS_DIFFER:
		return "refused"
	case fsmpb.Code_CODE_OK:
		if len(f.tokens) > 0 && o.GetToken() <= slices.Max(f.tokens) {
			return "an old token"
		}
		f.tokens = append(f.tokens, o.GetToken())
		return "ok"
	}
	return o.String()
}

func (f *fence) renew(lease string, token, ms uint64) bool {
	o, _ := f.apply(&fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: &fsmpb.Renew{Renewals: []*fsmpb.Renewal{{Name: lease, Token: token, TtlMs: ms}}}}})
	return len(o.GetRenewals()) == 1 && o.Renewals[0].Code == fsmpb.Code_CODE_OK
}

// renewAll lets the live holders outlast the time that a step takes. The other renewals are refused.
func (f *fence) renewAll(ms, except uint64) {
	for _, token := range f.tokens {
		if lease := f.state.LeaseOf(token); lease != "" && token != except {
			f.renew(lease, token, ms)
		}
	}
}

func (f *fence) advance(afterMS uint64) {
	f.mustApply(&fsmpb.Command{NowMs: f.state.ClockMS() + afterMS, Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}})
}

func (f *fence) deletePrefix(keys []string) {
	prefix := keyName("")
	if len(keys) == 1 {
		prefix = keyName(keys[0])
	}
	f.mustApply(&fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: &fsmpb.DeletePrefix{Prefix: prefix, Limit: fsm.MaxDeletionLimit}}})
}

func (f *fence) save() {
	var file bytes.Buffer
	_, writeErr := f.state.Snapshot().WriteBackup(&file, "cluster", 1)
	b := &backup{puts: maps.Clone(f.puts)}
	var readErr error
	b.Backup, readErr = fsm.ReadBackup(&file, func(k *fsmpb.KeyRecord) error {
		b.keys = append(b.keys, k)
		return nil
	})
	f.backup = b
	f.err = errors.Join(f.err, writeErr, readErr)
}

func (f *fence) restore() {
	f.renewAll(1<<39, 0) // in the specification, only an admin ends a block
	b := f.backup
	f.mustApply(&fsmpb.Command{Op: &fsmpb.Command_RestoreBegin{RestoreBegin: &fsmpb.RestoreBegin{Id: "id", BackupIndex: b.Header.Index, TtlMs: ttlMS}}})
	f.mustApply(&fsmpb.Command{Op: &fsmpb.Command_RestoreChunk{RestoreChunk: &fsmpb.RestoreChunk{Id: "id", Keys: b.keys}}})
	f.mustApply(&fsmpb.Command{Op: &fsmpb.Command_RestoreCommit{RestoreCommit: &fsmpb.RestoreCommit{
		Id: "id", Keys: uint64(len(b.keys)), Base: f.state.Base(), BackupIndex: b.Header.Index, Checksum: b.Checksum,
	}}})
	f.puts = maps.Clone(b.puts)
}

func (f *fence) write(w fenceWrite) string {
	c := &fsmpb.Write{Guard: fsmpb.Guard_GUARD_LATEST}
	if w.Guard == "held" {
		c.Guard = fsmpb.Guard_GUARD_HELD
	}
	if w.Stranger {
		c.Principal = "stranger"
	}
	for _, op := range w.Ops {
		c.Ops = append(c.Ops, f.writeOp(c, op))
	}
	c.Tokens[0].Lease = w.Lease

	o, events := f.apply(&fsmpb.Command{Op: &fsmpb.Command_Write{Write: c}})
	outcome, fenced := outcomeOfWrite(o)
	if told := len(events) == 1 && events[0].Kind == fsm.EventRefused; told != fenced {
		return fmt.Sprintf("%s, with the events %v", outcome, events)
	}
	for i, op := range c.Ops {
		if outcome == "ok" && op.Kind == fsmpb.WriteOp_KIND_PUT {
			f.puts[w.Ops[i].Key] = put{f.state.Index(), c.Tokens[op.By].Token}
		}
	}
	return outcome
}

var opKinds = map[string]fsmpb.WriteOp_Kind{
	"put": fsmpb.WriteOp_KIND_PUT, "put_open": fsmpb.WriteOp_KIND_PUT, "delete": fsmpb.WriteOp_KIND_DELETE, "fence": fsmpb.WriteOp_KIND_FENCE,
	"check": fsmpb.WriteOp_KIND_CHECK, "move": fsmpb.WriteOp_KIND_MOVE, "force_move": fsmpb.WriteOp_KIND_MOVE,
}

// writeOp adds the operation's tokens to the write.
func (f *fence) writeOp(c *fsmpb.Write, op fenceOp) *fsmpb.WriteOp {
	place := func(t int) uint32 {
		token := f.token(t)
		i := slices.IndexFunc(c.Tokens, func(other *fsmpb.LeaseToken) bool { return other.Token == token })
		if i < 0 {
			i = len(c.Tokens)
			c.Tokens = append(c.Tokens, &fsmpb.LeaseToken{Token: token})
		}
		return uint32(i)
	}
	made := &fsmpb.WriteOp{Kind: opKinds[op.Kind], Key: keyName(op.Key), By: place(op.By), Force: op.Kind == "force_move"}
	made.Open = op.Kind == "put_open" || made.Kind == fsmpb.WriteOp_KIND_MOVE && op.To == 0
	if op.To != 0 {
		made.To = new(place(op.To))
	}
	if made.Kind == fsmpb.WriteOp_KIND_PUT {
		made.Value = put{version: f.state.Index() + 1}.value()
	}
	const neverAVersion = 1 // the index of the entry that sets the format
	switch op.If {
	case "absent":
		made.IfVersion = new(uint64(0))
	case "current":
		made.IfVersion = new(max(f.puts[op.Key].version, neverAVersion))
	case "outdated":
		made.IfVersion = new(uint64(neverAVersion))
	}
	return made
}

// outcomeOfWrite returns the specification's name of an outcome, and whether watchers must get a refused event (P4).
func outcomeOfWrite(o *fsmpb.Outcome) (name string, fenced bool) {
	switch code, stale := o.GetCode(), o.GetCode() == fsmpb.Code_CODE_STALE_TOKEN; {
	case code == fsmpb.Code_CODE_OK:
		return "ok", false
	case code == fsmpb.Code_CODE_TOKEN_NOT_ISSUED:
		return "token_not_issued", true
	case code == fsmpb.Code_CODE_WRONG_LEASE:
		return "wrong_lease", true
	case stale && (o.Reason == fsmpb.Reason_REASON_NOT_ON_RECORD || o.Reason == fsmpb.Reason_REASON_NEWER_ISSUED):
		return "not_on_record", true
	case stale && o.Reason == fsmpb.Reason_REASON_BELOW_WATERMARK:
		return "below_watermark", true
	case stale && o.Reason == fsmpb.Reason_REASON_NOT_HELD:
		return "not_held", true
	case code == fsmpb.Code_CODE_FORBIDDEN:
		return "forbidden", false
	case code == fsmpb.Code_CODE_INVALID_REQUEST && o.Field == "guard":
		return "needs_guard_held", false
	case code == fsmpb.Code_CODE_NOT_FOUND:
		return "not_found", false
	case code == fsmpb.Code_CODE_VERSION_MISMATCH:
		return "version_mismatch", false
	}
	return o.String(), false
}
