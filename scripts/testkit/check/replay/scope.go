package replay

import (
	"cmp"
	"slices"

	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/model"
)

// scope is P16, judged by what happened to keys and tokens, entry by entry: a key belongs
// to the lease that created it, and a token that was released or cancelled never writes
// again. It counts what the load tried, since a run without such attempts shows nothing.
type scope struct {
	p       *promises          // who holds what, and whose tokens they are
	owners  map[string][]owner // by key, the newest last
	bare    map[string]uint64  // watermarks of deleted keys, whose record may go
	retired map[uint64]uint64  // by token: the entry that released or cancelled it
	grants  map[model.ID]uint64

	staged      map[string]*fsmpb.KeyRecord // of the backup that is being restored
	backupIndex uint64

	belongs, moves, over check.Verdict

	foreign, late, several, opened, nothing, moved, forced, kept int
}

// owner is the lease that a key belongs to from an entry on; "": it is open.
type owner struct {
	since uint64
	lease string
}

func newScope(p *promises) *scope {
	return &scope{
		p: p, owners: map[string][]owner{}, bare: map[string]uint64{}, retired: map[uint64]uint64{}, grants: map[model.ID]uint64{},
		belongs: check.Verdict{Name: "P16 a key belongs to one lease"},
		moves:   check.Verdict{Name: "P16 a key changes its lease only by a move"},
		over:    check.Verdict{Name: "P16 a released token never writes"},
	}
}

func (s *scope) verdicts() []*check.Verdict {
	s.belongs.CountEach([]check.Counted{
		{What: "writes of other leases' keys refused", N: s.foreign}, {What: "transactions of several leases", N: s.several},
		{What: "open keys created", N: s.opened}, {What: "deletes of missing keys", N: s.nothing},
	})
	s.moves.CountEach([]check.Counted{{What: "moves", N: s.moved}, {What: "forced ones", N: s.forced}, {What: "refused ones", N: s.kept}})
	s.over.CountEach([]check.Counted{{What: "writes with released tokens refused", N: s.late}})
	return []*check.Verdict{&s.belongs, &s.moves, &s.over}
}

// see takes an entry after promises has.
func (s *scope) see(e check.Entry, o *fsmpb.Outcome, events []model.Event) {
	for _, ev := range events {
		switch ev.Kind {
		case model.Granted:
			if ev.Decided != nil {
				s.grants[ev.Decided.ID] = ev.Token
			} else if a := e.Command.GetAcquire(); a.GetRequest() != nil {
				s.grants[model.ID{Principal: a.Principal, Path: a.Request.Path, Key: a.Request.Key}] = ev.Token
			}
		case model.Released:
			s.retired[ev.PreviousToken] = e.Index
		case model.Put, model.Deleted, model.Fenced, model.Moved:
			s.change(e, ev)
		case model.Restored:
			s.restored(ev.Index)
		}
	}
	if o.Code == fsmpb.Code_CODE_OK {
		s.retire(e)
		s.stage(e)
	}
	if w := e.Command.GetWrite(); w != nil && o.Index == e.Index {
		s.count(w, o)
		if o.Code == fsmpb.Code_CODE_OK {
			s.accepted(e, w)
		}
	}
}

// retire notes a token that was given back, also after its time was up.
func (s *scope) retire(e check.Entry) {
	token := uint64(0)
	if r := e.Command.GetRelease(); r != nil && s.p.leaseOf[r.Token] == r.Name {
		token = r.Token
	} else if c := e.Command.GetCancel(); c != nil && c.Attempt == 0 {
		token = s.grants[model.ID{Principal: c.Principal, Path: c.Request.GetPath(), Key: c.Request.GetKey()}]
	}
	if token != 0 && s.retired[token] == 0 {
		s.retired[token] = e.Index
	}
}

// accepted looks at every token of a write, also at those that act on nothing.
func (s *scope) accepted(e check.Entry, w *fsmpb.Write) {
	for _, t := range w.Tokens {
		if at := s.retired[t.Token]; at != 0 {
			s.over.Find("entry %d writes with token %d, which entry %d ended: %v", e.Index, t.Token, at, w)
		}
		if lease := s.p.leaseOf[t.Token]; lease != cmp.Or(t.Lease, lease) {
			s.belongs.Find("entry %d writes with token %d of %q, which is of %q", e.Index, t.Token, t.Lease, lease)
		}
	}
}

// change compares who changes a key with whose it is.
func (s *scope) change(e check.Entry, ev model.Event) {
	w := e.Command.GetWrite()
	op := &fsmpb.WriteOp{}
	if i := slices.IndexFunc(w.GetOps(), func(op *fsmpb.WriteOp) bool { return op.Key == ev.Name }); i >= 0 {
		op = w.Ops[i]
	}
	lease, was := s.p.leaseOf[ev.Token], s.owners[ev.Name]
	isNew := ev.Kind == model.Put && (len(was) == 0 || s.mayBeGone(ev.Name))
	byAdmin := e.Command.GetDeletePrefix() != nil
	creates := isNew && (ev.Lease == lease || ev.Lease == "" && op.Open)
	switch {
	case creates:
	case len(was) == 0:
		s.belongs.Find("entry %d: %s of %s by lease %q makes a key of %q", e.Index, ev.Kind, ev.Name, lease, ev.Lease)
	case !op.Force && !byAdmin && was[len(was)-1].lease != "" && was[len(was)-1].lease != lease:
		s.belongs.Find("entry %d: %s of %s by lease %q, and it belongs to %q", e.Index, ev.Kind, ev.Name, lease, was[len(was)-1].lease)
	case ev.Kind == model.Moved:
		if to := s.receiver(w, op); ev.Lease != to {
			s.moves.Find("entry %d moves %s to %q, not to %q", e.Index, ev.Name, ev.Lease, to)
		}
	case was[len(was)-1].lease != ev.Lease:
		s.moves.Find("entry %d: %s of %s makes it a key of %q, and it was of %q", e.Index, ev.Kind, ev.Name, ev.Lease, was[len(was)-1].lease)
	}
	if len(was) == 0 || was[len(was)-1].lease != ev.Lease {
		s.owners[ev.Name] = append(was, owner{e.Index, ev.Lease})
	}
	until := ev.Watermark
	if byAdmin {
		until = max(until, s.newestLive(ev.Lease))
	}
	s.setBare(ev.Name, ev.Version, until)
}

// newestLive is the newest token that holds a lease; 0: none does.
func (s *scope) newestLive(lease string) (newest uint64) {
	for token := range s.p.takes {
		if s.p.leaseOf[token] == lease {
			newest = max(newest, token)
		}
	}
	return newest
}

func (s *scope) receiver(w *fsmpb.Write, op *fsmpb.WriteOp) string {
	if op.To == nil || int(*op.To) >= len(w.GetTokens()) {
		return ""
	}
	return s.p.leaseOf[w.Tokens[*op.To].Token]
}

func (s *scope) setBare(key string, version, watermark uint64) {
	if delete(s.bare, key); version == 0 {
		s.bare[key] = watermark
	}
}

// mayBeGone: the record of a deleted key stays while somebody holds a token that its
// watermark would have to refuse, or that its owner held when an admin deleted it.
func (s *scope) mayBeGone(key string) bool {
	mark, ok := s.bare[key]
	if !ok {
		return false
	}
	restored := uint64(0) // what was granted before holds nothing
	if n := len(s.p.restores); n > 0 {
		restored = s.p.restores[n-1]
	}
	for token := range s.p.takes {
		if token > restored && token <= mark {
			return false
		}
	}
	return true
}

// stage follows a backup on its way into the log. It is one of this log's own.
func (s *scope) stage(e check.Entry) {
	if b := e.Command.GetRestoreBegin(); b != nil {
		s.staged, s.backupIndex = map[string]*fsmpb.KeyRecord{}, b.BackupIndex
	}
	for _, k := range e.Command.GetRestoreChunk().GetKeys() {
		s.staged[k.Key] = k
		was := s.owners[k.Key]
		i, _ := slices.BinarySearchFunc(was, s.backupIndex+1, func(o owner, index uint64) int { return cmp.Compare(o.since, index) })
		if i > 0 && was[i-1].lease != k.Lease {
			s.moves.Find("entry %d: a backup of index %d says that %s is a key of %q, and it was of %q", e.Index, s.backupIndex, k.Key, k.Lease, was[i-1].lease)
		}
	}
}

func (s *scope) restored(index uint64) {
	for key := range s.owners {
		if _, ok := s.staged[key]; !ok {
			delete(s.owners, key)
		}
	}
	for key, k := range s.staged {
		s.owners[key] = append(s.owners[key], owner{index, k.Lease})
		s.setBare(key, k.Version, k.Watermark)
	}
}

// count notes what the load has tried.
func (s *scope) count(w *fsmpb.Write, o *fsmpb.Outcome) {
	done := o.Code == fsmpb.Code_CODE_OK
	if o.Code == fsmpb.Code_CODE_WRONG_LEASE && o.Key != "" {
		s.foreign++
	}
	if !done && slices.ContainsFunc(w.Tokens, func(t *fsmpb.LeaseToken) bool { return s.retired[t.Token] != 0 && t.Token == o.Token }) {
		s.late++
	}
	if done && len(w.Tokens) > 1 {
		s.several++
	}
	for i, op := range w.Ops {
		switch {
		case op.Kind == fsmpb.WriteOp_KIND_MOVE && !done:
			s.kept++
		case !done:
		case op.Kind == fsmpb.WriteOp_KIND_MOVE && op.Force:
			s.forced++
		case op.Kind == fsmpb.WriteOp_KIND_MOVE:
			s.moved++
		case op.Kind == fsmpb.WriteOp_KIND_DELETE && o.Ops[i].Watermark == 0:
			s.nothing++
		case op.Open && s.createdAt(op.Key) == o.Version:
			s.opened++
		}
	}
}

// createdAt is the entry since which a key has had its lease.
func (s *scope) createdAt(key string) uint64 {
	if was := s.owners[key]; len(was) > 0 {
		return was[len(was)-1].since
	}
	return 0
}
