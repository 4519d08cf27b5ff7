// Package past answers for the history of leases: from this node's records, and from other nodes' where those have a gap.
package past

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strconv"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// The paths of the calls, at which other nodes are asked, too.
const (
	HistoryPath  = "/v1/history/"
	RefusalsPath = "/v1/refusals"
)

// diskBound is how long a query waits for its turn at the disk.
const diskBound = 5 * time.Second

// Node is a node that keeps a history.
type Node interface {
	Read(ctx context.Context, stale bool, see func(*fsm.State)) (cluster.ReadInfo, error)
	History(ctx context.Context, q cluster.HistoryQuery) (cluster.HistoryAnswer, error)
}

// A Query asks for the history of a name, or without one for the refusals of all names with a prefix.
type Query struct {
	Name, Prefix string
	Since        time.Time // zero: as far back as is known
	Limit        int
	// AskPeers gets a path from the other nodes, and calls take with each answer and its index. Nil: they are not asked.
	AskPeers func(ctx context.Context, path string, take func(body []byte, index uint64))
}

// Read answers a query, as of this node's last entry.
func Read(ctx context.Context, node Node, c *service.Caller, q Query) (r service.Result[*wire.History], err error) {
	if err := c.MayLookBack(cmp.Or(q.Name, q.Prefix)); err != nil {
		return r, err
	}
	var now present
	info, err := node.Read(ctx, true, func(s *fsm.State) { now = presentOf(s, q.Name) }) // first: the records are then at least as new
	if err != nil {
		return r, err
	}
	bounded, cancel := context.WithTimeout(ctx, diskBound)
	defer cancel()
	own, err := node.History(bounded, cluster.HistoryQuery{Name: q.Name, Prefix: q.Prefix, SinceMS: max(q.Since.UnixMilli(), 0), Limit: q.Limit})
	if err != nil {
		return r, problem.New(wire.CodeOverloaded, "this node's disk is too busy to read the history")
	}
	h := documentOf(q.Name, own, now.index)
	if q.AskPeers != nil && othersMayKnowMore(h) {
		q.AskPeers(ctx, q.path(), func(body []byte, index uint64) {
			var other wire.History
			if json.Unmarshal(body, &other) == nil && other.Gaps != nil {
				join(h, &other, index)
			}
		})
	}
	now.complete(h)
	if !q.Since.IsZero() { // what ended in no gap of this answer, did in an earlier one
		h.Holders = slices.DeleteFunc(h.Holders, func(t wire.Tenure) bool {
			return t.State == wire.TenureUnknown && !missing(h.Gaps, t.Token)
		})
	}
	h.Refusals = slices.DeleteFunc(h.Refusals, func(e wire.Event) bool { return c.RefusalHidden(&e) })
	finish(h, q.Limit)
	for i := range h.Refusals {
		c.Redact(&h.Refusals[i])
	}
	return service.Result[*wire.History]{Meta: service.Meta{Index: now.index, Lag: info.Lag}, Value: h}, nil
}

// othersMayKnowMore says whether this node has missed something, or has forgotten whose token a refused one was.
func othersMayKnowMore(h *wire.History) bool {
	return slices.ContainsFunc(h.Gaps, func(g wire.Gap) bool { return g.Reason == wire.GapNotRecorded }) ||
		slices.ContainsFunc(h.Refusals, func(e wire.Event) bool { return e.Holder == "" && e.Reason != string(wire.CodeTokenNotIssued) })
}

func (q Query) path() string {
	v := url.Values{"consistency": {"stale"}, "limit": {strconv.Itoa(q.Limit)}}
	if !q.Since.IsZero() {
		v.Set("since", q.Since.UTC().Format(wire.TimeFormat))
	}
	if q.Name != "" {
		return HistoryPath + url.PathEscape(q.Name) + "?" + v.Encode()
	}
	v.Set("prefix", q.Prefix)
	return RefusalsPath + "?" + v.Encode()
}

// present is what the state says of a lease.
type present struct {
	index   uint64
	holders []*fsm.Holder
}

func presentOf(s *fsm.State, name string) present {
	p := present{index: s.Index()}
	if l, ok := s.Lease(name); ok {
		p.holders = l.Holders
	}
	return p
}

// complete says how the tenures without an end stand, and adds holders whose grant is not on record.
func (p present) complete(h *wire.History) {
	live := map[uint64]*fsm.Holder{}
	for _, holder := range p.holders {
		live[holder.Token] = holder
	}
	for i := range h.Holders {
		switch t := &h.Holders[i]; {
		case t.EndedIndex != 0:
		case live[t.Token] != nil || t.Token > p.index:
			t.State = wire.TenureHeld
		default:
			t.State = wire.TenureUnknown
		}
		delete(live, h.Holders[i].Token)
	}
	for _, holder := range live {
		h.Holders = append(h.Holders, wire.Tenure{Holder: holder.Holder, Token: holder.Token, State: wire.TenureHeld})
	}
}

// missing says whether the end of a tenure may have been missed after an entry.
func missing(gaps []wire.Gap, after uint64) bool {
	return slices.ContainsFunc(gaps, func(g wire.Gap) bool {
		return g.Missing != wire.MissingRefusals && g.ThroughIndex > after
	})
}

var gapReasons = map[any]string{cluster.HistoryNotRecorded: wire.GapNotRecorded, cluster.HistoryDropped: wire.GapDropped, cluster.HistoryLimited: wire.GapLimit}

func documentOf(name string, a cluster.HistoryAnswer, index uint64) *wire.History {
	h := &wire.History{Name: name, Holders: []wire.Tenure{}, Refusals: []wire.Event{}}
	for _, r := range a.Tenures.Records {
		state := service.ReasonOf(r.Reason)
		if r.Forced {
			state = wire.TenureForced
		}
		h.Holders = append(h.Holders, wire.Tenure{
			Holder: r.Holder, Token: r.Token, State: state, Granted: timeOf(r.GrantedMS), Ended: timeOf(r.AtMS), EndedIndex: r.Index,
		})
	}
	for _, r := range a.Refusals.Records {
		h.Refusals = append(h.Refusals, wire.Event{
			Index: r.Index, Kind: wire.EventRefused, Time: timeOf(r.AtMS), Key: r.Key, Holder: r.Holder, Token: r.Token, Lease: r.KeyLease, Watermark: r.Watermark,
			Reason: cmp.Or(service.ReasonOf(r.Reason), string(wire.CodeTokenNotIssued)), Principal: r.Principal,
			WriterLease: r.Lease, CurrentHolder: r.CurrentHolder, CurrentToken: r.CurrentToken,
		})
	}
	for what, gaps := range map[string][]cluster.HistoryGap{wire.MissingHolders: a.Tenures.Gaps, wire.MissingRefusals: a.Refusals.Gaps} {
		for _, g := range gaps {
			if g.UntilMS == 0 { // it is not over
				g.Through = min(g.Through, index)
			}
			h.Gaps = append(h.Gaps, wire.Gap{
				Missing: what, Reason: gapReasons[g.Why], AfterIndex: g.After, From: timeOf(g.FromMS), ThroughIndex: g.Through, Until: timeOf(g.UntilMS),
			})
		}
	}
	return h
}

func timeOf(ms int64) string {
	if ms == 0 {
		return ""
	}
	return time.UnixMilli(ms).UTC().Format(wire.TimeFormat)
}
