// Package replay judges a run by its log: see package check.
package replay

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/model"
)

// Surplus is the check of what was surely not taken, of which a run may have none.
const Surplus = "P10 refused left no entry"

// replay is a run being judged by its log.
type replay struct {
	m       *model.Machine
	asked   []*asked
	reads   []*asked            // by index
	at      map[uint64][]*asked // decided answers, and 400 and 403 that may be, by index
	own     map[requestID][]attempt
	unkeyed map[requestID][]attempt // by what they want; of keys that the server made
	events  []model.Event           // of all entries so far
	last    uint64                  // index of the entry before

	requests *requests
	promises *promises
	scope    *scope
	honoured *honoured
	pace     *pace
	tenure   *tenure
	upkeep   *upkeep
	mirrors  *mirrors

	kept, answers, once, reading, realTime, phantom, surplus, jump check.Verdict
}

// An attempt is an entry of a client's request.
type attempt struct {
	index uint64
	id    model.ID
	wants string
	code  fsmpb.Code
}

// Judge goes through the complete committed log, from its first entry on, and
// compares every answer with what its entry decided, and every read with the state
// at its index. What clients may count on beyond single answers is judged beside.
// Every verdict is named after its promise. It takes linear time, but for sorting.
func Judge(h *check.History, entries []check.Entry) []*check.Verdict {
	r := newReplay(h)
	read := 0
	for _, e := range entries {
		for ; read < len(r.reads) && r.reads[read].Index < e.Index; read++ {
			r.judgeRead(r.reads[read])
		}
		r.mirrors.judgeBefore(e.Index, r.m)
		if e.Command != nil {
			r.apply(e)
		} else {
			r.notDecided(e.Index, "is one of Raft's own")
		}
		delete(r.at, e.Index)
		r.last = e.Index
	}
	last := r.m.Index
	if n := len(entries); n > 0 {
		last = entries[n-1].Index
	}
	for _, a := range r.reads[read:] {
		if a.Index > last {
			r.reading.Find("%v: the log ends at %d", a, last)
		} else {
			r.judgeRead(a)
		}
	}
	r.mirrors.judgeBefore(last+1, r.m)
	for index := range r.at {
		r.notDecided(index, "is not in the log")
	}
	slices.Sort(r.kept.Findings)
	return r.verdicts(h)
}

func newReplay(h *check.History) *replay {
	seen := newVisibility(h)
	r := &replay{
		m: model.New(), at: map[uint64][]*asked{}, own: map[requestID][]attempt{}, unkeyed: map[requestID][]attempt{},
		requests: newRequests(h.Resent), promises: newPromises(), honoured: newHonoured(seen),
		pace: newPace(seen, h.Drift), tenure: newTenure(seen, h.Punctual),
		kept:     check.Verdict{Name: "P9 what was acknowledged is in the log"},
		answers:  check.Verdict{Name: "P10 an answer is what its entry decided"},
		once:     check.Verdict{Name: "P11 a repetition tells the first outcome"},
		reading:  check.Verdict{Name: "P9 a read tells the state at its index"},
		realTime: check.Verdict{Name: "P9 the order of the log is that of real time"},
		phantom:  check.Verdict{Name: "P10 every entry was asked for"},
		surplus:  check.Verdict{Name: Surplus},
		jump:     check.Verdict{Name: "P1 a restore passes every token"},
	}
	for _, x := range h.Exchanges {
		a := read(x)
		r.asked = append(r.asked, a)
		r.requests.ask(a)
		switch {
		case a.isRead():
			r.reads = append(r.reads, a)
		case a.decided(), a.decidable() && (a.Status == 400 || a.Status == 403 || a.Status == 410):
			r.at[a.Index] = append(r.at[a.Index], a)
		}
	}
	r.scope = newScope(r.promises)
	r.upkeep = newUpkeep()
	r.mirrors = newMirrors(h)
	slices.SortStableFunc(r.reads, func(a, b *asked) int { return cmp.Compare(a.Index, b.Index) })
	return r
}

// A part is what an entry does for one request. Only entries of several writes or releases have more than one.
type part struct {
	check.Entry      // as if it had this part alone
	shared      bool // a release that shares its entry, and so lets no waiter in
	outcome     *fsmpb.Outcome
	events      []model.Event
	own         *attempt // nil: it is no client's
}

func partsOf(e check.Entry) (parts []part) {
	add := func(c *fsmpb.Command) {
		alone := e
		c.NowMs, c.Term, c.OpenLanes, alone.Command = e.Command.NowMs, e.Command.Term, e.Command.OpenLanes, c
		parts = append(parts, part{Entry: alone, shared: c.GetRelease() != nil})
	}
	for _, w := range model.Alone(e.Command.GetWrites()) {
		add(&fsmpb.Command{Op: &fsmpb.Command_Write{Write: w}})
	}
	for _, r := range e.Command.GetReleases().GetReleases() {
		add(&fsmpb.Command{Op: &fsmpb.Command_Release{Release: r}})
	}
	if parts == nil {
		return []part{{Entry: e}}
	}
	return parts
}

// applyTo applies the part as an entry with this index.
func (p *part) applyTo(m *model.Machine, index uint64) (*fsmpb.Outcome, []model.Event) {
	if !p.shared {
		return m.Apply(index, p.Term, p.Command)
	}
	c := proto.CloneOf(p.Command)
	c.Op = &fsmpb.Command_Releases{Releases: &fsmpb.Releases{Releases: []*fsmpb.Release{c.GetRelease()}}}
	o, events := m.Apply(index, p.Term, c)
	return o.Releases[0], events
}

func (r *replay) apply(e check.Entry) {
	index := e.Index
	if e.Command.GetRestoreCommit() != nil { // its index is where it has led to
		index = r.last + 1
	}
	parts, before := partsOf(e), len(r.events)
	for i := range parts {
		p, first := &parts[i], len(r.events)
		o, events := p.applyTo(r.m, index)
		r.events = append(r.events, events...)
		p.outcome, p.events = o, r.events[first:]
	}
	events := r.events[before:]
	if r.m.Index != e.Index {
		r.jump.Find("entry %d, after entry %d, restores a backup; it should have index %d", e.Index, r.last, r.m.Index)
	}
	r.promises.see(e, events)
	for i := range parts {
		p := &parts[i]
		r.requests.see(p.Entry, p.outcome, &r.phantom)
		p.own = r.noteAttempt(p.Entry, p.outcome)
		r.scope.see(p.Entry, p.outcome, p.events)
		r.honoured.see(p.Entry, p.outcome, p.events)
		r.upkeep.see(p.Entry, p.outcome, p.events)
	}
	r.tenure.see(e, r.m, events, r.at[e.Index])
	r.judgeAnswers(r.at[e.Index], parts)
}

// judgeAnswers takes those that say that they rest on an entry.
func (r *replay) judgeAnswers(all []*asked, parts []part) {
	var renewed map[renewal][]int
	if c := parts[0].Command; c.GetRenew() != nil {
		renewed = positions(c.GetRenew().Renewals)
	}
	for _, a := range all {
		p, own := &parts[0], false
		for i := range parts {
			if own = r.isOwn(a, &parts[i]); own {
				p = &parts[i]
				break
			}
		}
		if a.stamped() && (own || len(a.renewals) > 0 && renewed[renewalOf(a.renewals[0])] != nil) {
			r.pace.see(a, p.Entry, r.m.Clock)
		}
		switch {
		case a.renewals != nil:
			r.judgeRenewals(a, p.Entry, p.outcome, renewed)
		case a.decided():
			r.judgeDecided(a, p, own)
		case own:
			r.requests.decidedBadly(a)
			r.compare(a, p.outcome, false)
		}
	}
}

// noteAttempt keeps the entries of clients' requests; nil: it is none.
func (r *replay) noteAttempt(e check.Entry, o *fsmpb.Outcome) *attempt {
	q, ofClient := clientRequest(e.Command)
	if !ofClient {
		return nil
	}
	own := attempt{e.Index, model.ID{Path: q.GetPath(), Key: q.GetKey(), Principal: principal(e.Command)}, signature(e.Command), o.Code}
	id := entryID(e.Command, q)
	r.own[id] = append(r.own[id], own)
	if q.GetUntilMs() > 0 {
		by := requestID{id.cancel, id.scope, own.wants}
		r.unkeyed[by] = append(r.unkeyed[by], own)
	}
	return &own
}

func principal(c *fsmpb.Command) string {
	switch op := c.Op.(type) {
	case *fsmpb.Command_Acquire:
		return op.Acquire.Principal
	case *fsmpb.Command_Release:
		return op.Release.Principal
	case *fsmpb.Command_Write:
		return op.Write.Principal
	case *fsmpb.Command_Cancel:
		return op.Cancel.Principal
	}
	return ""
}

// isOwn says whether a part is of an attempt at what a asks for.
func (r *replay) isOwn(a *asked, p *part) bool {
	if p.own == nil || p.own.wants != a.wants {
		return false
	}
	q, _ := clientRequest(p.Command)
	switch {
	case q.GetKey() == "": // applied without a record, since the table is full
		return true
	case a.key == "":
		return q.UntilMs > 0 && q.Path == a.scope
	}
	return q.Key == a.key && q.Path == a.scope
}

// notDecided is for answers whose entry cannot have decided them.
func (r *replay) notDecided(index uint64, why string) {
	for _, a := range r.at[index] {
		if a.decided() {
			r.kept.Find("%v: that entry %s", a, why)
		}
	}
}

func (r *replay) verdicts(h *check.History) []*check.Verdict {
	r.noteAnswers()
	r.reading.Count("%d reads", len(r.reads))
	r.judgeRealTime()
	r.requests.judge(&r.surplus, &r.phantom)
	r.promises.tokens(r.asked, r.reads)
	all := []*check.Verdict{&r.kept, &r.answers, &r.once, &r.reading, &r.realTime, &r.surplus, &r.phantom}
	if r.jump.Count("%d restores", len(r.promises.restores)); len(r.promises.restores) > 0 {
		all = append(all, &r.jump)
	}
	all = append(append(all, r.promises.verdicts()...), r.scope.verdicts()...)
	all = append(append(all, r.tenure.verdicts()...), r.pace.verdict())
	all = append(all, r.upkeep.judge(r.asked), judgeLiveOwners(r.asked))
	if len(h.Mirrors) > 0 {
		all = append(all, r.mirrors.verdict())
	}
	return append(all, r.honoured.judge(r.asked, h.Drift), judgeStreams(h.Streams, r.events, r.m.Index))
}

// Agreement compares the logs of nodes, by their names, where they have the same
// indexes: each entry has one term and one command.
func Agreement(logs map[string][]check.Entry) *check.Verdict {
	type copy struct {
		check.Entry
		node string
	}
	v := &check.Verdict{Name: "P14 the logs agree"}
	first, compared := map[uint64]copy{}, 0
	for _, node := range slices.Sorted(maps.Keys(logs)) {
		for _, e := range logs[node] {
			was, ok := first[e.Index]
			if !ok {
				first[e.Index] = copy{e, node}
				continue
			}
			compared++
			if was.Term != e.Term || (was.Command == nil) != (e.Command == nil) || !proto.Equal(was.Command, e.Command) {
				v.Find("entry %d is %v of term %d at %s, and %v of term %d at %s", e.Index, was.Command, was.Term, was.node, e.Command, e.Term, node)
			}
		}
	}
	if v.Count("%d entries were compared", compared); compared == 0 && len(logs) > 1 {
		v.Find("no two of %d logs have an index in common", len(logs))
	}
	return v
}
