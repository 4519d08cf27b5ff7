// Package past answers queries for the history of leases: who held a lease, and which writes were refused.
//
// Each node records its own history, which may be incomplete. So the package reads this node's records, and asks the
// other nodes for what is missing. It uses two words of package wire:
//   - A tenure is the time during which one token held a lease. Its token is the index of the entry that began it, and
//     EndedIndex is that of the entry that ended it, or 0 if no end is known.
//   - A gap is a range of log indexes for which tenures, refused writes or both may be missing. The node did not
//     record that range, has dropped its records, or left them out because of the query's limit.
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

// The API paths of the two queries. A node also uses them to ask the other nodes.
const (
	HistoryPath  = "/v1/history/"
	RefusalsPath = "/v1/refusals"
)

// diskTimeout is how long a query waits for its turn to read the history from disk.
const diskTimeout = 5 * time.Second

// Node is a node that keeps a history.
type Node interface {
	Read(ctx context.Context, stale bool, visit func(*fsm.State)) (cluster.ReadInfo, error)
	History(ctx context.Context, query cluster.HistoryQuery) (cluster.HistoryAnswer, error)
}

// A Query asks for the history of the lease Name. If Name is "", it asks for the refused writes of all names that
// begin with Prefix.
type Query struct {
	Name, Prefix string
	Since        time.Time // how far back to go; zero means as far as is known
	Limit        int       // the most tenures, and the most refused writes, to return
	// AskPeers sends a GET for path to the other nodes. It calls visit with the body of each answer, and the log index
	// that the answer reflects. If AskPeers is nil, the other nodes are not asked.
	AskPeers func(ctx context.Context, path string, visit func(body []byte, index uint64))
}

// Read answers a query, as of the last entry that this node has applied.
func Read(ctx context.Context, node Node, c *service.Caller, query Query) (r service.Result[*wire.History], err error) {
	// The caller needs permission to read or watch the name or prefix.
	if err := c.MayLookBack(cmp.Or(query.Name, query.Prefix)); err != nil {
		return r, err
	}
	var current currentLease
	// Read the state before the history records, so that the records are at least as new as the state.
	info, err := node.Read(ctx, service.StaleRead, func(s *fsm.State) { current = readCurrentLease(s, query.Name) })
	if err != nil {
		return r, err
	}
	diskCtx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()
	// A zero Since is long before 1970, and becomes 0.
	own, err := node.History(diskCtx, cluster.HistoryQuery{Name: query.Name, Prefix: query.Prefix, SinceMS: max(query.Since.UnixMilli(), 0), Limit: query.Limit})
	if err != nil {
		return r, problem.New(wire.CodeOverloaded, "this node's disk is too busy to read the history")
	}
	h := documentOf(query.Name, own, current.index)
	if query.AskPeers != nil && othersMayKnowMore(h) {
		query.AskPeers(ctx, query.path(), func(body []byte, index uint64) {
			var other wire.History
			if json.Unmarshal(body, &other) == nil && other.Gaps != nil { // every history has a list of gaps, if only an empty one
				join(h, &other, index)
			}
		})
	}
	current.addTo(h)
	// A tenure with an unknown end has ended in some gap. If none of this answer's gaps comes after its grant, it
	// must have ended before Since, so drop it.
	if !query.Since.IsZero() {
		h.Holders = slices.DeleteFunc(h.Holders, func(t wire.Tenure) bool {
			return t.State == wire.TenureUnknown && !mayMissEnd(h.Gaps, t.Token)
		})
	}
	// Drop the refused writes that the caller may not see at all. finish then sorts the history and applies the limit,
	// and Redact clears the single fields that the caller may not see.
	h.Refusals = slices.DeleteFunc(h.Refusals, func(e wire.Event) bool { return c.RefusalHidden(&e) })
	finish(h, query.Limit)
	for i := range h.Refusals {
		c.Redact(&h.Refusals[i])
	}
	return service.Result[*wire.History]{Meta: service.Meta{Index: current.index, Lag: info.Lag}, Value: h}, nil
}

// othersMayKnowMore reports whether it is worth asking the other nodes: this node has not recorded part of the log, or
// does not know who held the token of a refused write.
// A token that was never issued had no holder, so it is no reason to ask.
func othersMayKnowMore(h *wire.History) bool {
	return slices.ContainsFunc(h.Gaps, func(g wire.Gap) bool { return g.Reason == wire.GapNotRecorded }) ||
		slices.ContainsFunc(h.Refusals, func(e wire.Event) bool { return e.Holder == "" && e.Reason != string(wire.CodeTokenNotIssued) })
}

// path returns the path and query string with which to send the same query to another node.
func (query Query) path() string {
	v := url.Values{"consistency": {"stale"}, "limit": {strconv.Itoa(query.Limit)}}
	if !query.Since.IsZero() {
		v.Set("since", query.Since.UTC().Format(wire.TimeFormat))
	}
	if query.Name != "" {
		return HistoryPath + url.PathEscape(query.Name) + "?" + v.Encode()
	}
	v.Set("prefix", query.Prefix)
	return RefusalsPath + "?" + v.Encode()
}

// currentLease is what the replicated state says about a lease now.
type currentLease struct {
	index   uint64 // the index of the last applied entry
	holders []*fsm.Holder
}

func readCurrentLease(s *fsm.State, name string) currentLease {
	current := currentLease{index: s.Index()}
	if l, ok := s.Lease(name); ok {
		current.holders = l.Holders
	}
	return current
}

// addTo brings a history up to date. A tenure without a recorded end is marked as held if its holder still has the
// lease, and as unknown otherwise. Holders whose grant is missing from the history are added.
func (current currentLease) addTo(h *wire.History) {
	holderByToken := map[uint64]*fsm.Holder{}
	for _, holder := range current.holders {
		holderByToken[holder.Token] = holder
	}
	for i := range h.Holders {
		switch t := &h.Holders[i]; {
		case t.EndedIndex != 0: // its end is recorded
		case holderByToken[t.Token] != nil || t.Token > current.index: // still held, or granted after the state was read
			t.State = wire.TenureHeld
		default:
			t.State = wire.TenureUnknown
		}
		delete(holderByToken, h.Holders[i].Token)
	}
	for _, holder := range holderByToken {
		h.Holders = append(h.Holders, wire.Tenure{Holder: holder.Holder, Token: holder.Token, State: wire.TenureHeld})
	}
}

// mayMissEnd reports whether the end of a tenure may be missing from the history, because there is a gap in the
// tenures after the given index.
func mayMissEnd(gaps []wire.Gap, after uint64) bool {
	return slices.ContainsFunc(gaps, func(g wire.Gap) bool {
		return g.Missing != wire.MissingRefusals && g.ThroughIndex > after
	})
}

// gapReasons maps the node's reasons for a gap to the API's.
var gapReasons = map[any]string{cluster.HistoryNotRecorded: wire.GapNotRecorded, cluster.HistoryDropped: wire.GapDropped, cluster.HistoryLimited: wire.GapLimit}

// documentOf converts this node's history records to the API's form. index is that of the last applied entry.
func documentOf(name string, a cluster.HistoryAnswer, index uint64) *wire.History {
	h := &wire.History{Name: name, Holders: []wire.Tenure{}, Refusals: []wire.Event{}}
	for _, r := range a.Tenures.Records {
		// The tenure's state says how it ended, such as "released" or "expired". Forced marks a forced release.
		state := service.ReasonOf(r.Reason)
		if r.Forced {
			state = wire.TenureForced
		}
		h.Holders = append(h.Holders, wire.Tenure{
			Holder: r.Holder, Token: r.Token, State: state, Granted: timeOf(r.GrantedMS), Ended: timeOf(r.AtMS), EndedIndex: r.Index,
		})
	}
	for _, r := range a.Refusals.Records {
		// Lease is the lease that owns the key, and WriterLease that of the refused token. A record without a reason is
		// about a token that was never issued.
		h.Refusals = append(h.Refusals, wire.Event{
			Index: r.Index, Kind: wire.EventRefused, Time: timeOf(r.AtMS), Key: r.Key, Holder: r.Holder, Token: r.Token, Lease: r.KeyLease, Watermark: r.Watermark,
			Reason: cmp.Or(service.ReasonOf(r.Reason), string(wire.CodeTokenNotIssued)), Principal: r.Principal,
			WriterLease: r.Lease, CurrentHolder: r.CurrentHolder, CurrentToken: r.CurrentToken,
		})
	}
	for what, gaps := range map[string][]cluster.HistoryGap{wire.MissingHolders: a.Tenures.Gaps, wire.MissingRefusals: a.Refusals.Gaps} {
		for _, g := range gaps {
			if g.UntilMS == 0 { // the gap has no end yet, so end it at the last applied entry
				g.Through = min(g.Through, index)
			}
			h.Gaps = append(h.Gaps, wire.Gap{
				Missing: what, Reason: gapReasons[g.Why], AfterIndex: g.After, From: timeOf(g.FromMS), ThroughIndex: g.Through, Until: timeOf(g.UntilMS),
			})
		}
	}
	return h
}

// timeOf formats a Unix time in milliseconds. It returns "" for 0, which means unknown.
func timeOf(ms int64) string {
	if ms == 0 {
		return ""
	}
	return time.UnixMilli(ms).UTC().Format(wire.TimeFormat)
}
